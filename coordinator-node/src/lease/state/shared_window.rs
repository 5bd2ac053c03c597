//! One trust window and one timer for all the shards that a member owns in a keyspace (S13).

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Backend, Lease, Lost, LostCause, Moment};
use tokio::runtime::{Handle, Id};

use super::LeaseState;
use crate::runtime::context::Context;

tokio::task_local! {
    /// The window whose timer runs on the same executor as the current task.
    static TIMED: Arc<SharedWindow>;
}

/// A trust window shared by many leases. Extending it takes constant time and wakes no task.
pub(crate) struct SharedWindow {
    pub(super) state: LeaseState,
    /// Increases after one of the leases is asked to drain or is lost.
    signals: Arc<AtomicU64>,
    /// The runtime that runs the timer.
    runtime: Option<Id>,
}

impl SharedWindow {
    /// Opens a window that ends at `until`, and starts its timer. Call this from one of the node's
    /// tasks. `lease` only names the window in debug output.
    pub(crate) fn open(
        context: &Context,
        lease: Lease,
        until: Moment,
        signals: Arc<AtomicU64>,
    ) -> Arc<Self> {
        let window = Arc::new(Self {
            state: LeaseState::new(lease, context.clock.clone(), None, until),
            signals,
            runtime: current_runtime(),
        });
        // The timer has its own task, so that expiry cancels the work even if the keyspace's driver
        // is blocked, for example while logging. The task exits when the window ends.
        let timed = window.clone();
        drop(context.tasks.spawn(async move { timed.state.lost().await }));
        window
    }

    /// Creates the state for a lease that ends with this window. It keeps `backend` alive until
    /// [`LeaseState::lose`] is called.
    pub(crate) fn lease(self: &Arc<Self>, lease: Lease, backend: Arc<Backend>) -> LeaseState {
        let unused = Moment::since_origin(std::time::Duration::ZERO);
        LeaseState {
            window: Some(self.clone()),
            lost: self.state.lost.child_token(),
            backend: Mutex::new(Some(backend)),
            ..LeaseState::new(lease, self.state.clock.clone(), None, unused)
        }
    }

    /// Extends every lease. Fails if the window has already ended.
    pub(crate) fn extend(&self, until: Moment) -> Result<(), Lost> {
        self.state.extend(until)
    }

    /// Ends every lease that is still held, and stops the timer.
    pub(crate) fn close(&self, cause: LostCause) {
        self.state.lose(cause);
    }

    /// Wraps the future of one of the node's tasks, so that it relies on this window's timer
    /// instead of starting its own. Any other task keeps its own timer, because it may still be
    /// running when the node's executor is blocked or gone (T5).
    pub(crate) fn timing<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        TIMED.scope(self, task)
    }

    fn times_current_task(self: &Arc<Self>) -> bool {
        // A task can enter another runtime with `block_in_place`.
        TIMED.try_with(|timed| Arc::ptr_eq(timed, self)) == Ok(true)
            && current_runtime() == self.runtime
    }
}

fn current_runtime() -> Option<Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

impl LeaseState {
    /// Returns the shared window's signal count, if the lease has such a window.
    pub(crate) fn signals(&self) -> Option<u64> {
        let window = self.root().window.as_ref()?;
        Some(window.signals.load(Ordering::Acquire))
    }

    pub(super) fn count_signal(&self) {
        if let Some(window) = &self.root().window {
            window.signals.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Awaits `timer`, unless the shared window's timer will wake this task. This is decided on
    /// every poll, because a future can move between tasks.
    pub(super) fn unless_window_is_timed(
        &self,
        mut timer: Pin<&mut impl Future<Output = ()>>,
    ) -> impl Future<Output = ()> {
        poll_fn(move |context| match &self.root().window {
            // Check the clock on every poll. After a pause, this task may run before the timer's
            // task does, and the work must not be polled in between (T5).
            Some(window) if window.state.trusted_until().is_err() => Poll::Ready(()),
            Some(window) if window.times_current_task() => Poll::Pending,
            Some(_) | None => timer.as_mut().poll(context),
        })
    }
}
