//! Schedules the polls, and detects a watermark that does not advance (U16).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::POLL_INTERVAL;
use crate::bus::log::Log;

/// The pauses between polls while there are rows that may not be delivered yet.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Publishers number their rows at once. Only after this delay do readers number them (U12).
const NUMBERING_DELAY: Duration = Duration::from_millis(50);
/// The first pause after an error. It grows up to `POLL_INTERVAL`.
const MIN_ERROR_PAUSE: Duration = Duration::from_millis(50);
/// How long the watermark may stand still before a warning (U16).
const STALL_WARNING_AFTER: Duration = Duration::from_secs(5);

/// Schedules the next poll of the log.
#[derive(Debug)]
pub(super) struct PollSchedule {
    next_poll: Instant,
    pause: Duration,
    numbers_first: bool,
}

impl PollSchedule {
    pub(super) fn starting_now() -> Self {
        Self {
            next_poll: Instant::now(),
            pause: MIN_PAUSE,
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
        self.pause = (self.pause * 2).clamp(MIN_ERROR_PAUSE, POLL_INTERVAL);
        self.next_poll = Instant::now() + self.pause;
    }

    /// Schedules the next poll after all deliverable rows were read. `waiting`: there are rows that
    /// may not be delivered yet.
    pub(super) fn polled(&mut self, waiting: bool, uses_counter: bool, moved: bool) {
        let pause = match (waiting, uses_counter) {
            (false, _) => {
                self.pause = MIN_PAUSE;
                POLL_INTERVAL
            }
            (true, true) => {
                self.numbers_first = true;
                NUMBERING_DELAY
            }
            (true, false) => {
                let pause = if moved { MIN_PAUSE } else { self.pause };
                self.pause = (pause * 2).min(MAX_PAUSE);
                pause
            }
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
            tokio::spawn(warn_of_stall(log.clone()));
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
