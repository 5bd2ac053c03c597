//! Reports a schedule set that can't start any run, because stuck runs fill its `concurrency`.

use std::convert::Infallible;
use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::error;

use crate::leases::HeldLease;

/// Counts the stuck runs of one set on this member.
pub(super) struct Slots {
    set: String,
    limit: NonZeroUsize,
    stuck: AtomicUsize,
}

impl Slots {
    pub(super) fn new(set: String, limit: NonZeroUsize) -> Self {
        Self { set, limit, stuck: AtomicUsize::new(0) }
    }

    /// Counts the run once it is stuck. Drop this future when the run gives up its slot.
    pub(super) async fn watch(&self, run: &HeldLease) -> Infallible {
        run.until_stuck().await;
        let stuck = self.stuck.fetch_add(1, Ordering::Relaxed) + 1;
        let _counted = Counted(&self.stuck);
        if stuck == self.limit.get() {
            error!(
                "stuck runs hold every slot of schedule set `{}` (concurrency is {stuck}), so none of \
                 its other schedules can run on this member; restart the process, or set \
                 abandon_after to free such slots",
                self.set
            );
        }
        pending().await
    }
}

struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
