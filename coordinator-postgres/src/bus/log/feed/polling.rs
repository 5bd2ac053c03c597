//! Schedules polls and detects a stalled watermark (U16).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::Instant;

use super::POLL_INTERVAL;
use crate::bus::log::Log;
use crate::polling::poll_delay;

/// The backoff while some rows are not deliverable yet.
const WAITING_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// Publishers normally number their rows immediately. If rows are still unnumbered after this
/// delay, readers number them instead (U12).
const NUMBERING_DELAY: Duration = Duration::from_millis(50);
/// The shortest delay without a listener. Reading the log costs more than the poller's statement.
const SHORTEST_POOLED_DELAY: Duration = Duration::from_millis(100);
const ERROR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), POLL_INTERVAL);
/// How long the watermark can stall before a warning is logged (U16).
const STALL_WARNING_AFTER: Duration = Duration::from_secs(5);

/// Schedules the next poll of the log.
#[derive(Debug)]
pub(super) struct PollSchedule {
    next_poll: Instant,
    waiting_backoff: Backoff,
    error_backoff: Backoff,
    numbers_first: bool,
    has_listener: bool,
    /// When the feed started, or last read a row.
    moved_at: Instant,
}

impl PollSchedule {
    pub(super) fn starting_now(has_listener: bool) -> Self {
        Self {
            next_poll: Instant::now(),
            waiting_backoff: WAITING_BACKOFF,
            error_backoff: ERROR_BACKOFF,
            numbers_first: false,
            has_listener,
            moved_at: Instant::now(),
        }
    }

    pub(super) fn next_poll(&self) -> Instant {
        self.next_poll
    }

    /// Returns whether the next poll must number rows first, and clears the flag.
    pub(super) fn numbers_first(&mut self) -> bool {
        std::mem::take(&mut self.numbers_first)
    }

    pub(super) fn poll_now(&mut self) {
        self.next_poll = Instant::now();
    }

    pub(super) fn failed(&mut self) {
        self.next_poll = Instant::now() + self.error_backoff.next_without_jitter();
    }

    /// Schedules the next poll once all deliverable rows have been read. `waiting` is true if more
    /// rows are being held back.
    pub(super) fn polled(&mut self, waiting: bool, uses_counter: bool, moved: bool) {
        self.error_backoff.reset();
        if !waiting || moved {
            self.waiting_backoff.reset();
        }
        if moved {
            self.moved_at = Instant::now();
        }
        let delay = match (waiting, uses_counter) {
            (false, _) if self.has_listener => POLL_INTERVAL,
            (false, _) => poll_delay(self.moved_at.elapsed(), SHORTEST_POOLED_DELAY),
            (true, true) => {
                self.numbers_first = true;
                NUMBERING_DELAY
            }
            (true, false) => self.waiting_backoff.next_without_jitter(),
        };
        self.next_poll = Instant::now() + delay;
    }
}

/// Tracks how long the watermark has been holding back rows.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    watermark: u64,
    since: Option<Instant>,
    warned: bool,
}

impl StallDetector {
    pub(super) fn observe(&mut self, log: &Arc<Log>, watermark: u64, waiting: bool) {
        if !waiting || watermark != self.watermark {
            self.watermark = watermark;
            self.since = waiting.then(Instant::now);
            self.warned = false;
            return;
        }
        // Measure the stall from when rows were first held back, which may be after the watermark
        // stopped advancing.
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= STALL_WARNING_AFTER && !self.warned {
            self.warned = true;
            log.runtime.spawn(warn_about_stall(log.clone()));
        }
    }
}

async fn warn_about_stall(log: Arc<Log>) {
    let blocker = match log.blocker().await {
        Ok(blocker) => blocker,
        Err(error) => format!("unknown: {error}"),
    };
    tracing::warn!(blocker, "a long-running transaction is blocking delivery of durable messages");
}
