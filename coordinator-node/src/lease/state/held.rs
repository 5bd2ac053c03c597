//! Ownership of a held lease: running work under it, releasing it and asking it to drain.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::lease::Outcome;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{BoxError, Lease, Lost, MemberId};
use tokio::sync::mpsc;
use tokio_util::sync::DropGuard;
use tracing::{Instrument as _, Span};

use super::LeaseState;
use crate::errors::ReleaseError;
use crate::runtime::context::Context;
use crate::runtime::failures::PanicReporter;
use crate::runtime::watch;

/// A held lease. Dropping it signals that the work has stopped, and releases the lease.
pub(crate) struct HeldLease {
    pub(crate) state: Arc<LeaseState>,
    pub(crate) handle: LeaseHandle,
    /// Notifies the driver on drop that the work has stopped, even during a panic (W5).
    /// [`Self::run`] may keep it alive longer than the guard.
    pub(in crate::lease) work_stopped: Arc<DropGuard>,
    /// The other leases of the same guard. See [`Self::join`].
    pub(in crate::lease) parts: Option<Arc<Vec<Self>>>,
    pub(in crate::lease) ttl: Duration,
    /// Keeps the backend's connections open, since the store uses them to detect that this process
    /// is alive. Work that outlives the async runtime still relies on them.
    pub(in crate::lease) context: Arc<Context>,
    pub(in crate::lease) _panic_reporter: PanicReporter,
}

impl HeldLease {
    /// Runs `work` with this lease, canceling it if the lease is lost. The work is not polled while
    /// the lease is unconfirmed.
    ///
    /// # Errors
    /// Fails if the lease is lost, or if the work releases the lease early and is still running
    /// when the node stops. In either case, the work is canceled or its result is discarded.
    pub(crate) async fn run<T, Fut>(
        self,
        span: fn(&Lease) -> Span,
        work: impl FnOnce(Self) -> Fut,
    ) -> Result<Result<T, BoxError>, Lost>
    where
        Fut: Future<Output = Result<T, BoxError>>,
    {
        let state = self.state.clone();
        let context = self.context.clone();
        let work_stopped = self.work_stopped.clone();
        let parts = self.parts.clone();
        let span = span(&state.lease);
        let work = span.in_scope(|| work(self)).instrument(span);
        // A closure like `|_| async { … }` drops the guard before its future starts. In that case,
        // hold the lease here until the future is dropped (W5).
        let _in_place_of_guard = Arc::into_inner(work_stopped);
        let _parts = parts.and_then(Arc::into_inner);
        state.run_until_lost(&context.stopping, work).await
    }

    /// Releases the lease and waits for the store to confirm.
    pub(crate) async fn release(self) -> Result<(), ReleaseError> {
        let trusted = self.state.trusted_until();
        // Cancel explicitly because `run` may hold another reference to the drop guard.
        for lease in self.each() {
            lease.work_stopped.token().cancel();
        }
        let mut result = trusted.map(drop).map_err(ReleaseError::from);
        for lease in self.each() {
            result = result.and(lease.released().await);
        }
        result
    }

    async fn released(&self) -> Result<(), ReleaseError> {
        let ends_within = match self.handle.clone().finished().await {
            Some(Outcome::Unconfirmed { by }) => by.since(self.context.now()),
            None => LeaseTiming::with_drift(self.ttl),
            Some(_) => return Ok(()),
        };
        Err(ReleaseError::Unconfirmed { key: self.state.lease.key.clone(), ends_within })
    }
}

/// A handle for ending a term without access to its guard.
#[derive(Clone)]
pub(crate) struct LeaseHandle {
    /// Drain requests, each with an optional successor.
    pub(in crate::lease) drain: mpsc::Sender<Option<MemberId>>,
    pub(in crate::lease) finished: watch::Receiver<Option<Outcome>>,
}

impl LeaseHandle {
    /// Asks the work to drain. Once released, the lease is reserved for `next`.
    pub(crate) fn drain(&self, next: Option<MemberId>) {
        // This only fails if a request is already pending or the term has ended.
        drop(self.drain.try_send(next));
    }

    /// Returns `true` once the store has confirmed the release or the driver has given up.
    pub(crate) fn is_finished(&self) -> bool {
        self.finished.borrow().is_some()
    }

    /// Waits until the store confirms the release or the driver gives up. Returns `None` if the
    /// driver was dropped first.
    pub(crate) async fn finished(&mut self) -> Option<Outcome> {
        self.finished.wait_for(Option::is_some).await.ok()?.clone()
    }
}
