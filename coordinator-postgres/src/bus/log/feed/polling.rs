//! Schedules a feed's next read. A feed retries for a moment itself, and then leaves the wait to the
//! process's poller.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::{Instant, sleep_until};

use crate::bus::log::Log;
use crate::bus::log::poller::{HELD_BACK_DELAY, POLL_INTERVAL, Urgency, Watch};
use crate::bus::log::read_state::ReadState;

/// The backoff while some rows are not deliverable yet.
const HELD_BACK_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), HELD_BACK_DELAY);
/// Publishers normally number their rows immediately. If rows are still unnumbered after this
/// delay, readers number them instead (U12).
const NUMBERING_DELAY: Duration = Duration::from_millis(50);
const ERROR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), POLL_INTERVAL);

/// Whether a read left rows that aren't deliverable yet, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingRows {
    None,
    /// An older transaction is still open, which holds back the watermark (U16).
    HeldBack,
    /// The rows haven't been numbered yet (U12).
    Unnumbered,
}

/// When a feed reads next, unless it is notified first.
#[derive(Debug)]
enum NextRead {
    Now,
    At(Instant),
    WhenWoken(Watch),
}

/// Schedules the next read of the log.
#[derive(Debug)]
pub(super) struct PollSchedule {
    log: Arc<Log>,
    next_read: NextRead,
    held_back_backoff: Backoff,
    error_backoff: Backoff,
    needs_numbering: bool,
    /// The feed's urgency while none of its rows are held back.
    urgency: Urgency,
}

impl PollSchedule {
    pub(super) fn starting_now(log: Arc<Log>, has_listener: bool) -> Self {
        let unnotified = Urgency::Unnotified { active_at: Instant::now() };
        Self {
            log,
            next_read: NextRead::Now,
            held_back_backoff: HELD_BACK_BACKOFF,
            error_backoff: ERROR_BACKOFF,
            needs_numbering: false,
            urgency: if has_listener { Urgency::Backup } else { unnotified },
        }
    }

    /// Waits until the next read is due. This method is cancel safe.
    pub(super) async fn until_due(&self) {
        match &self.next_read {
            NextRead::Now => {}
            NextRead::At(due) => sleep_until(*due).await,
            NextRead::WhenWoken(watch) => watch.woken().await,
        }
    }

    /// Ends the wait, and returns whether the read must number rows first.
    pub(super) fn begin_read(&mut self) -> bool {
        self.next_read = NextRead::Now;
        std::mem::take(&mut self.needs_numbering)
    }

    pub(super) fn failed(&mut self, state: &ReadState) {
        self.next_read = match self.error_backoff.next_without_jitter() {
            delay if delay < POLL_INTERVAL => NextRead::At(Instant::now() + delay),
            _ => NextRead::WhenWoken(self.log.watch(state, Urgency::Backup)),
        };
    }

    /// Records that a read returned rows, whether or not the feed has caught up (P31).
    pub(super) fn advanced(&mut self) {
        self.held_back_backoff.reset();
        if let Urgency::Unnotified { active_at } = &mut self.urgency {
            *active_at = Instant::now();
        }
    }

    /// Schedules the next read once all deliverable rows have been read.
    pub(super) fn caught_up(&mut self, state: &ReadState, pending: PendingRows) {
        self.error_backoff.reset();
        if pending == PendingRows::None {
            self.held_back_backoff.reset();
        }
        self.next_read = match pending {
            PendingRows::None => NextRead::WhenWoken(self.log.watch(state, self.urgency)),
            PendingRows::Unnumbered => {
                self.needs_numbering = true;
                NextRead::At(Instant::now() + NUMBERING_DELAY)
            }
            PendingRows::HeldBack => match self.held_back_backoff.next_without_jitter() {
                delay if delay < HELD_BACK_DELAY => NextRead::At(Instant::now() + delay),
                _ => NextRead::WhenWoken(self.log.watch(state, Urgency::HeldBack)),
            },
        };
    }
}
