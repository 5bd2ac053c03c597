//! A lease that is held, and the handle that can end its term from outside.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::lease::Outcome;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{LockBackend, MemberId};
use tokio::sync::mpsc;
use tokio_util::sync::DropGuard;

use super::LeaseState;
use crate::context::Context;
use crate::errors::ReleaseError;
use crate::watch;

/// A lease that is held. Dropping it says that the work has stopped, and releases the lease.
pub(crate) struct HeldLease {
    pub(super) state: Arc<LeaseState>,
    pub(super) handle: LeaseHandle,
    /// Dropped with the guard, also in a panic, unless [`start_work`] keeps it: this tells the driver
    /// that the work has stopped (W5).
    pub(super) work_stopped: Arc<DropGuard>,
    pub(super) ttl: Duration,
    /// Keeps the backend, and with it the connections that prove to the store that this process is
    /// alive. Work that outlives the async runtime still trusts its lease, so the proof must last
    /// as long.
    pub(super) _backend: Arc<dyn LockBackend>,
}

impl HeldLease {
    pub(crate) fn state(&self) -> &Arc<LeaseState> {
        &self.state
    }

    /// A handle that can end the term from outside, and wait for its end.
    pub(crate) fn handle(&self) -> LeaseHandle {
        self.handle.clone()
    }

    /// Releases the lease, and waits until the store has confirmed it.
    pub(crate) async fn release(self, context: &Context) -> Result<(), ReleaseError> {
        let lost = self.state.loss();
        let mut handle = self.handle();
        // Not by a drop: `start_work` may have a share of the signal.
        self.work_stopped.token().cancel();
        let outcome = handle.finished().await;
        if let Some(lost) = lost {
            return Err(lost.into());
        }
        let ends_within = match outcome {
            Some(Outcome::Unconfirmed { by }) => by.since(context.now()),
            None => LeaseTiming::with_drift(self.ttl),
            Some(_) => return Ok(()),
        };
        Err(ReleaseError::Unconfirmed {
            key: self.state.lease_info().key.clone(),
            ends_within,
        })
    }
}

/// Makes the future of the work, by calling `work` with the guard.
///
/// A closure such as `|_| async { … }` drops the guard before its future has begun, and that must
/// not release the lease (W5). In that case the second value holds the lease in place of the guard:
/// drop it after the future.
pub(crate) fn start_work<G, Fut>(
    guard: G,
    held: impl FnOnce(&G) -> &HeldLease,
    work: impl FnOnce(G) -> Fut,
) -> (Fut, Option<DropGuard>) {
    let work_stopped = held(&guard).work_stopped.clone();
    let future = work(guard);
    (future, Arc::into_inner(work_stopped))
}

/// Ends a term from outside its guard.
#[derive(Clone)]
pub(crate) struct LeaseHandle {
    /// Requests to drain, each with the successor, if there is one.
    pub(super) drain: mpsc::Sender<Option<MemberId>>,
    pub(super) finished: watch::Receiver<Option<Outcome>>,
}

impl LeaseHandle {
    /// Asks the work to finish. The released lease is then kept for `next`.
    pub(crate) fn drain(&self, next: Option<MemberId>) {
        // An error means that a request is pending already, or that the term has ended.
        drop(self.drain.try_send(next));
    }

    /// Whether the term has ended and the store has confirmed it, or the driver has given up
    /// trying.
    pub(crate) fn is_finished(&self) -> bool {
        self.finished.borrow().is_some()
    }

    /// Waits until the store has confirmed the end, or the driver has given up trying. `None`: the
    /// driver was stopped before that.
    pub(crate) async fn finished(&mut self) -> Option<Outcome> {
        self.finished.wait_for(Option::is_some).await.ok()?.clone()
    }
}
