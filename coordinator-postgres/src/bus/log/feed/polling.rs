//! Schedules polls and detects a stalled watermark (U16).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::Instant;

use super::POLL_INTERVAL;
use crate::bus::log::Log;
use crate::polling::poll_delay;

/// The backoff while some rows are not deliverable yet.
const HELD_BACK_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// Publishers normally number their rows immediately. If rows are still unnumbered after this
/// delay, readers number them instead (U12).
const NUMBERING_DELAY: Duration = Duration::from_millis(50);
/// The shortest delay without a listener. Reading the log costs more than the poller's statement.
const SHORTEST_POOLED_DELAY: Duration = Duration::from_millis(100);
const ERROR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), POLL_INTERVAL);
/// How long the watermark can stall before a warning is logged (U16).
const STALL_WARNING_AFTER: Duration = Duration::from_secs(5);

/// Whether a read left rows that aren't deliverable yet, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingRows {
    None,
    /// An older transaction is still open, which holds back the watermark (U16).
    HeldBack,
    /// The rows haven't been numbered yet (U12).
    Unnumbered,
}

/// Schedules the next poll of the log.
#[derive(Debug)]
pub(super) struct PollSchedule {
    next_poll: Instant,
    held_back_backoff: Backoff,
    error_backoff: Backoff,
    needs_numbering: bool,
    has_listener: bool,
    /// When the feed started, or last read a row.
    advanced_at: Instant,
}

impl PollSchedule {
    pub(super) fn starting_now(has_listener: bool) -> Self {
        Self {
            next_poll: Instant::now(),
            held_back_backoff: HELD_BACK_BACKOFF,
            error_backoff: ERROR_BACKOFF,
            needs_numbering: false,
            has_listener,
            advanced_at: Instant::now(),
        }
    }

    pub(super) fn next_poll(&self) -> Instant {
        self.next_poll
    }

    /// Returns whether the next poll must number rows first, and clears the flag.
    pub(super) fn take_needs_numbering(&mut self) -> bool {
        std::mem::take(&mut self.needs_numbering)
    }

    pub(super) fn poll_now(&mut self) {
        self.next_poll = Instant::now();
    }

    pub(super) fn failed(&mut self) {
        self.next_poll = Instant::now() + self.error_backoff.next_without_jitter();
    }

    /// Schedules the next poll once all deliverable rows have been read.
    pub(super) fn polled(&mut self, pending: PendingRows, has_advanced: bool) {
        self.error_backoff.reset();
        if pending == PendingRows::None || has_advanced {
            self.held_back_backoff.reset();
        }
        if has_advanced {
            self.advanced_at = Instant::now();
        }
        let delay = match pending {
            PendingRows::None if self.has_listener => POLL_INTERVAL,
            PendingRows::None => poll_delay(self.advanced_at.elapsed(), SHORTEST_POOLED_DELAY),
            PendingRows::Unnumbered => {
                self.needs_numbering = true;
                NUMBERING_DELAY
            }
            PendingRows::HeldBack => self.held_back_backoff.next_without_jitter(),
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
    pub(super) fn observe(&mut self, log: &Arc<Log>, watermark: u64, is_held_back: bool) {
        if !is_held_back || watermark != self.watermark {
            self.watermark = watermark;
            self.since = is_held_back.then(Instant::now);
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
