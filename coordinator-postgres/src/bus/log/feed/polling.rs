//! Schedules the polls, and detects a watermark that does not advance (U16).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::Instant;

use super::POLL_INTERVAL;
use crate::bus::log::Log;

/// The pauses between polls while there are rows that may not be delivered yet.
const WAITING_PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// Publishers number their rows at once. Only after this delay do readers number them (U12).
const NUMBERING_DELAY: Duration = Duration::from_millis(50);
/// The pauses after errors.
const ERROR_PAUSES: Backoff = Backoff::new(Duration::from_millis(50), POLL_INTERVAL);
/// How long the watermark may stand still before a warning (U16).
const STALL_WARNING_AFTER: Duration = Duration::from_secs(5);

/// Schedules the next poll of the log.
#[derive(Debug)]
pub(super) struct PollSchedule {
    next_poll: Instant,
    waiting_pauses: Backoff,
    error_pauses: Backoff,
    numbers_first: bool,
}

impl PollSchedule {
    pub(super) fn starting_now() -> Self {
        Self {
            next_poll: Instant::now(),
            waiting_pauses: WAITING_PAUSES,
            error_pauses: ERROR_PAUSES,
            numbers_first: false,
        }
    }

    pub(super) fn next_poll(&self) -> Instant {
        self.next_poll
    }

    /// Whether the next poll has to number rows first.
    pub(super) fn numbers_first(&mut self) -> bool {
        std::mem::take(&mut self.numbers_first)
    }

    pub(super) fn poll_now(&mut self) {
        self.next_poll = Instant::now();
    }

    pub(super) fn failed(&mut self) {
        self.next_poll = Instant::now() + self.error_pauses.next_without_jitter();
    }

    /// Schedules the next poll after all deliverable rows were read. `waiting`: there are rows that
    /// may not be delivered yet.
    pub(super) fn polled(&mut self, waiting: bool, uses_counter: bool, moved: bool) {
        self.error_pauses.reset();
        if !waiting || moved {
            self.waiting_pauses.reset();
        }
        let pause = match (waiting, uses_counter) {
            (false, _) => POLL_INTERVAL,
            (true, true) => {
                self.numbers_first = true;
                NUMBERING_DELAY
            }
            (true, false) => self.waiting_pauses.next_without_jitter(),
        };
        self.next_poll = Instant::now() + pause;
    }
}

/// Measures how long the watermark has stood still while rows wait.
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
        // There may have been no waiting rows when the watermark reached this value.
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= STALL_WARNING_AFTER && !self.warned {
            self.warned = true;
            log.runtime.spawn(warn_of_stall(log.clone()));
        }
    }
}

async fn warn_of_stall(log: Arc<Log>) {
    let blocker = match log.blocker().await {
        Ok(blocker) => blocker,
        Err(error) => format!("unknown: {error}"),
    };
    tracing::warn!(
        blocker,
        "a transaction that was not ended keeps durable messages from being delivered"
    );
}
