//! Reports a schedule set that can't start any run, because stuck runs fill its `concurrency`.

use std::convert::Infallible;
use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::error;

use crate::leases::HeldLease;
use crate::registry::Entry;
use crate::table::lock;

const BLOCKED: &str = "stuck runs hold every slot of this schedule set, so none of its other \
    schedules can run on this member; restart the process, or set abandon_after to free such slots";

/// Counts the stuck runs of one set on this member.
pub(super) struct Slots {
    set: Arc<Entry>,
    limit: NonZeroUsize,
    stuck: AtomicUsize,
}

impl Slots {
    pub(super) fn new(set: Arc<Entry>, limit: NonZeroUsize) -> Self {
        Self { set, limit, stuck: AtomicUsize::new(0) }
    }

    /// Counts the run once it is stuck. Drop this future when the run gives up its slot.
    pub(super) async fn watch(&self, run: &HeldLease) -> Infallible {
        run.until_stuck().await;
        let stuck = self.stuck.fetch_add(1, Ordering::Relaxed) + 1;
        let _stuck_run = StuckRun(self);
        if stuck == self.limit.get() {
            *lock(&self.set.failure) = Some(BLOCKED);
            error!(name = self.set.label, concurrency = stuck, "{BLOCKED}");
        }
        pending().await
    }
}

/// Counts as stuck until it is dropped.
struct StuckRun<'a>(&'a Slots);

impl Drop for StuckRun<'_> {
    fn drop(&mut self) {
        self.0.stuck.fetch_sub(1, Ordering::Relaxed);
        *lock(&self.0.set.failure) = None;
    }
}
