//! The state of a held lease or shard, shared by its guard, views and driver.

mod held;
mod set;
mod shared_window;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{
    Backend, BoxError, Clock, FencingToken, Lease, Lost, LostCause, Moment, with_causes,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::runtime::clock::WatchedClock;
pub(crate) use held::{HeldLease, LeaseHandle};
use set::LeaseSet;
pub(crate) use shared_window::SharedWindow;

/// The state of one lease or shard.
///
/// Every access checks the trust deadline against the clock, so expiry is detected even if no timer
/// or task gets to run (T5). If the lease is lost for several reasons, only the first is recorded
/// (W6).
pub(crate) struct LeaseState {
    lease: Lease,
    /// If set, the parent's deadline applies instead of `until`. See [`Self::child`].
    parent: Option<Arc<Self>>,
    /// If set, this window's deadline applies instead of `until`.
    window: Option<Arc<SharedWindow>>,
    /// Set if the guard holds other leases too.
    set: OnceLock<Arc<LeaseSet>>,
    clock: Arc<WatchedClock>,
    stall_limit: Option<Duration>,
    /// The trust deadline, in nanoseconds since the clock's origin.
    until: AtomicU64,
    cause: OnceLock<LostCause>,
    lost: CancellationToken,
    /// Set while the store may have reassigned the lease. The work must not run until the lease is
    /// confirmed.
    paused: AtomicBool,
    /// Notified when the work pauses or resumes, or the lease is lost.
    pause_changed: Notify,
    draining: CancellationToken,
    /// When draining started. Time spent draining doesn't count toward the stall limit (W3).
    draining_since: OnceLock<Moment>,
    /// Set once the work has received the drain signal.
    drain_observed: AtomicBool,
    /// When progress was last reported, in nanoseconds since the clock's origin.
    progress: AtomicU64,
    /// The number of pending `until_drain` and `tick` calls. Work that is waiting for input isn't
    /// considered stalled.
    waiting: AtomicU32,
    next_tick: Mutex<Option<Moment>>,
    /// Keeps the liveness connections open until the driver ends the lease. A view that outlives
    /// the async runtime still relies on them (P16).
    backend: Mutex<Option<Arc<Backend>>>,
}

impl LeaseState {
    /// Creates the state for a lease with the trust deadline `until`.
    pub(crate) fn new(
        lease: Lease,
        clock: Arc<WatchedClock>,
        stall_limit: Option<Duration>,
        until: Moment,
    ) -> Self {
        let now = clock.now();
        Self {
            lease,
            parent: None,
            window: None,
            set: OnceLock::new(),
            clock,
            stall_limit,
            until: AtomicU64::new(nanos(until)),
            cause: OnceLock::new(),
            lost: CancellationToken::new(),
            paused: AtomicBool::new(false),
            pause_changed: Notify::new(),
            draining: CancellationToken::new(),
            draining_since: OnceLock::new(),
            drain_observed: AtomicBool::new(false),
            progress: AtomicU64::new(nanos(now)),
            waiting: AtomicU32::new(0),
            next_tick: Mutex::new(None),
            backend: Mutex::new(None),
        }
    }

    /// Keeps `backend` alive until [`Self::lose`] is called.
    pub(crate) fn keeping(self, backend: &Backend) -> Self {
        *self.backend.lock() = Some(Arc::new(backend.clone()));
        self
    }

    /// Creates a child state for one attempt at running a shard's or schedule's work. Draining,
    /// pausing or losing the parent also applies to the child, but the child can be ended
    /// independently. It has no stall limit.
    pub(crate) fn child(self: &Arc<Self>) -> Arc<Self> {
        self.child_drained_by(self.draining.child_token())
    }

    /// Like [`Self::child`], except that draining the parent doesn't drain the child.
    #[cfg(feature = "schedule")]
    pub(crate) fn child_with_own_drain(self: &Arc<Self>) -> Arc<Self> {
        self.child_drained_by(CancellationToken::new())
    }

    fn child_drained_by(self: &Arc<Self>, draining: CancellationToken) -> Arc<Self> {
        let until = Moment::since_origin(Duration::ZERO);
        Arc::new(Self {
            parent: Some(self.clone()),
            lost: self.lost.child_token(),
            draining,
            ..Self::new(self.lease.clone(), self.clock.clone(), None, until)
        })
    }

    // Methods used by the driver.

    /// Extends the trust deadline. Fails if the deadline has already passed, since a late renewal
    /// must not revive the lease (T2).
    pub(crate) fn extend(&self, until: Moment) -> Result<(), Lost> {
        self.trusted_until()?;
        self.until.fetch_max(nanos(until), Ordering::AcqRel);
        // A guard may have observed the old deadline expiring in the meantime.
        self.trusted_until().map(drop)
    }

    /// Returns the last trust deadline that was set on this state, even if it has passed.
    pub(crate) fn deadline(&self) -> Moment {
        Moment::since_origin(Duration::from_nanos(self.until.load(Ordering::Acquire)))
    }

    /// Marks the lease as lost, and returns the first recorded cause.
    pub(crate) fn lose(&self, cause: LostCause) -> LostCause {
        let first = self.end_trust(cause);
        let _backend = self.backend.lock().take();
        first
    }

    fn end_trust(&self, cause: LostCause) -> LostCause {
        if let Some(set) = self.set.get() {
            set.end(self.lost_by(cause));
        }
        self.end_own_trust(cause)
    }

    fn end_own_trust(&self, cause: LostCause) -> LostCause {
        let first = *self.cause.get_or_init(|| cause);
        self.lost.cancel();
        self.pause_changed.notify_waiters();
        self.count_signal();
        first
    }

    /// Pauses all work under the lease until [`Self::resume`].
    pub(crate) fn pause(&self) {
        self.set_paused(true);
    }

    /// Resumes the work after the store has confirmed the lease.
    pub(crate) fn resume(&self) {
        // Reset the stall timer, since the work couldn't report progress while it was paused.
        self.progress();
        self.set_paused(false);
    }

    fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Release);
        self.pause_changed.notify_waiters();
        for lease in self.linked() {
            lease.pause_changed.notify_waiters();
        }
    }

    /// Returns `true` if the work is paused and the lease has not been lost.
    pub(crate) fn is_paused(&self) -> bool {
        let root = self.root();
        root.is_unconfirmed() && root.cause.get().is_none()
    }

    fn is_unconfirmed(&self) -> bool {
        let paused = |lease: &Self| lease.paused.load(Ordering::Acquire);
        paused(self) || self.linked().any(|lease| paused(&lease))
    }

    /// Asks the work to drain.
    pub(crate) fn drain(&self) {
        self.drain_own();
        for lease in self.linked() {
            lease.drain_own();
        }
    }

    fn drain_own(&self) {
        self.draining_since.get_or_init(|| self.clock.now());
        self.draining.cancel();
        self.count_signal();
    }

    /// Returns when the work last made progress. Waiting for input or being paused counts as
    /// progress.
    pub(crate) fn last_progress(&self) -> Moment {
        if self.is_paused() {
            return self.clock.now();
        }
        self.linked().map(|lease| lease.own_progress()).fold(self.own_progress(), Moment::max)
    }

    fn own_progress(&self) -> Moment {
        if self.waiting.load(Ordering::Acquire) > 0 {
            return self.clock.now();
        }
        Moment::since_origin(Duration::from_nanos(self.progress.load(Ordering::Acquire)))
    }

    // Methods used by guards and views.

    pub(crate) fn lease(&self) -> Result<&Lease, Lost> {
        self.usable_until().map(|_| &self.lease)
    }

    /// Returns the lease without checking that it is still held.
    pub(crate) fn lease_info(&self) -> &Lease {
        &self.lease
    }

    pub(crate) fn token(&self) -> Result<FencingToken, Lost> {
        self.usable_until().map(|_| self.lease.token)
    }

    pub(crate) fn trust_left(&self) -> Duration {
        self.usable_until().map_or(Duration::ZERO, |until| until.since(self.clock.now()))
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.is_cancelled()
    }

    /// Counts as progress until the returned guard is dropped.
    pub(crate) fn waiting(&self) -> impl Drop {
        let tracker = self.progress_tracker();
        tracker.waiting.fetch_add(1, Ordering::AcqRel);
        Waiting(tracker)
    }

    pub(crate) fn progress(&self) {
        self.progress_tracker().progress.fetch_max(nanos(self.clock.now()), Ordering::AcqRel);
    }

    /// Waits until the lease is lost.
    pub(crate) async fn lost(&self) -> Lost {
        loop {
            let until = match self.trusted_until() {
                Ok(until) => until,
                Err(lost) => return lost,
            };
            let timer = pin!(self.clock.sleep_until(Some(until)));
            tokio::select! {
                biased;
                () = self.lost.cancelled() => {}
                () = self.unless_window_is_timed(timer) => {}
            }
        }
    }

    /// Waits until the lease is lost or the work is paused.
    pub(crate) async fn lost_or_unconfirmed(&self) -> Lost {
        loop {
            let changed = self.root().pause_changed.notified();
            if let Err(lost) = self.usable_until() {
                return lost;
            }
            tokio::select! {
                biased;
                lost = self.lost() => return lost,
                () = changed => {}
            }
        }
    }

    /// Waits until the work is asked to drain.
    pub(crate) async fn draining(&self) {
        self.drain_requested().await;
        self.drain_observed.store(true, Ordering::Release);
    }

    /// Like [`Self::draining`], for a supervisor. The work doesn't count as having seen the signal.
    pub(crate) async fn drain_requested(&self) {
        self.draining.cancelled().await;
    }

    #[cfg(feature = "schedule")]
    pub(crate) fn was_drain_observed(&self) -> bool {
        self.drain_observed.load(Ordering::Acquire)
    }

    /// Runs `f`, suspending it during a pause and canceling it if the lease is lost.
    pub(crate) async fn run<F: Future>(&self, f: F) -> Result<F::Output, Lost> {
        let f = pin!(f);
        tokio::select! {
            biased;
            lost = self.lost() => Err(lost),
            output = self.unless_paused(f) => Ok(output),
        }
    }

    /// Like [`Self::run`], but keeps the work running if it releases the lease voluntarily, and
    /// discards any result produced after the lease was lost.
    async fn run_until_lost<T>(
        &self,
        stopping: &CancellationToken,
        work: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<Result<T, BoxError>, Lost> {
        let ended = {
            let work = pin!(work);
            tokio::select! {
                biased;
                lost = self.lost_unless_released(stopping) => Err(lost),
                result = self.unless_paused(work) => Ok(result),
            }
        };
        self.pause_ended().await;
        match (ended, self.token()) {
            (Ok(result), Err(lost)) if lost.cause != LostCause::Released => {
                if let Err(error) = result {
                    // Assume that losing the lease caused the error.
                    debug!(key = %lost.key, cause = %lost.cause, %error, "work failed after losing its lease");
                } else {
                    // The work blocked its thread, so it couldn't be canceled in time.
                    warn!(
                        key = %lost.key, cause = %lost.cause,
                        "work outlived its lease, which another process may have acquired; \
                         move blocking or CPU-heavy code to `spawn_blocking`"
                    );
                }
                Err(lost)
            }
            (ended, _) => ended,
        }
    }

    /// Turns the result of work that stopped because of a pause into a loss (P17). Work on another
    /// thread can't be suspended, so it stops when its token fails, and can't be resumed.
    pub(crate) fn unless_stopped_by_pause(
        &self,
        result: Result<(), BoxError>,
    ) -> Result<Result<(), BoxError>, Lost> {
        let lost = self.lost_by(LostCause::Unconfirmed);
        // Compare the text, because `anyhow` and the bindings hide the error's type.
        let is_that_loss = |error: &BoxError| with_causes(&**error).contains(&lost.to_string());
        if self.is_unconfirmed() || result.as_ref().is_err_and(is_that_loss) {
            self.lose(lost.cause);
            debug!(key = %lost.key, ?result, "work stopped while its lease was unconfirmed");
            return Err(lost);
        }
        Ok(result)
    }

    /// Waits until the lease is lost. After a voluntary release, waits until the node stops
    /// instead.
    async fn lost_unless_released(&self, stopping: &CancellationToken) -> Lost {
        let lost = self.lost().await;
        if lost.cause == LostCause::Released {
            stopping.cancelled().await;
        }
        lost
    }

    /// Runs `f`, without polling it during a pause.
    async fn unless_paused<F: Future>(&self, mut f: Pin<&mut F>) -> F::Output {
        loop {
            self.pause_ended().await;
            let polled = poll_fn(|context| {
                if self.is_paused() {
                    return Poll::Ready(None);
                }
                // Another thread ended the lease after the caller checked it. Returning `Pending`
                // is safe because ending the lease wakes the caller, which then drops `f`.
                let cause = self.cause.get().or(self.root().cause.get());
                if matches!(cause, Some(cause) if *cause != LostCause::Released) {
                    return Poll::Pending;
                }
                f.as_mut().poll(context).map(Some)
            });
            if let Some(output) = polled.await {
                return output;
            }
        }
    }

    async fn pause_ended(&self) {
        loop {
            // Register before reading the flag, so a concurrent resume isn't missed.
            let changed = self.root().pause_changed.notified();
            if !self.is_paused() {
                return;
            }
            changed.await;
        }
    }

    /// Waits until `f` completes, the work is asked to drain, or the lease is lost. Never returns
    /// while the work is paused, because the caller's cleanup code also relies on the lease.
    pub(crate) async fn until_drain<F: Future>(&self, f: F) -> Option<F::Output> {
        let _waiting = self.waiting();
        let f = pin!(f);
        let wait = async {
            tokio::select! {
                biased;
                () = self.draining() => None,
                output = f => Some(output),
            }
        };
        self.run(wait).await.ok().flatten()
    }

    /// Returns `true` immediately and then once per `period`. Returns `false` if the work is asked
    /// to drain or the lease is lost.
    pub(crate) async fn tick(&self, period: Duration) -> bool {
        let due = *self.next_tick.lock();
        let due = due.unwrap_or_else(|| self.clock.now());
        if self.until_drain(self.clock.sleep_until(Some(due))).await.is_none() {
            return false;
        }
        // Don't let a tiny period starve other tasks.
        tokio::task::coop::consume_budget().await;
        // If the next tick has been missed too, restart the timer so that the two don't coincide.
        let now = self.clock.now();
        let next = due + period;
        *self.next_tick.lock() = Some(if next > now { next } else { now + period });
        true
    }

    /// Returns the trust deadline, or an error if the lease is lost or paused.
    fn usable_until(&self) -> Result<Moment, Lost> {
        let until = self.trusted_until()?;
        // Don't use `is_paused`, which returns `false` if another thread has just ended the lease
        // (P17).
        if self.root().is_unconfirmed() {
            return Err(self.lost_by(LostCause::Unconfirmed));
        }
        Ok(until)
    }

    /// Returns the trust deadline, or an error if the lease is lost. Ignores pauses.
    fn trusted_until(&self) -> Result<Moment, Lost> {
        match self.set.get() {
            Some(set) => set.trusted_until(self),
            None => self.own_trusted_until(),
        }
    }

    fn own_trusted_until(&self) -> Result<Moment, Lost> {
        if let Some(cause) = self.cause.get() {
            return Err(self.lost_by(*cause));
        }
        if let Some(parent) = &self.parent {
            return parent.trusted_until();
        }
        if let Some(window) = &self.window {
            return window
                .state
                .trusted_until()
                .map_err(|lost| self.lost_by(self.end_trust(lost.cause)));
        }
        let until = self.deadline();
        let now = self.clock.now();
        if now < until {
            return Ok(until);
        }
        let cause = if self.stalled(now) { LostCause::Stalled } else { LostCause::Expired };
        Err(self.lost_by(self.end_trust(cause)))
    }

    /// Returns the state that the driver updates.
    fn root(&self) -> &Self {
        self.parent.as_deref().unwrap_or(self)
    }

    /// Returns the state that records progress. A keyspace's driver watches the shard's state, not
    /// those of its attempts (N4).
    fn progress_tracker(&self) -> &Self {
        let root = self.root();
        if root.window.is_some() { root } else { self }
    }

    fn stalled(&self, now: Moment) -> bool {
        let now = self.draining_since.get().copied().unwrap_or(now);
        self.stall_limit.is_some_and(|limit| now.since(self.last_progress()) > limit)
    }

    fn lost_by(&self, cause: LostCause) -> Lost {
        Lost::new(self.lease.key.clone(), cause)
    }
}

impl std::fmt::Debug for LeaseState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseState")
            .field("lease", &self.lease)
            .field("parent", &self.parent)
            .field("lost", &self.cause.get())
            .field("paused", &self.is_paused())
            .field("draining", &self.is_draining())
            .finish_non_exhaustive()
    }
}

/// Tracks a call that is waiting for input, and reports progress on drop.
struct Waiting<'a>(&'a LeaseState);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.progress();
        self.0.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Converts `moment` to nanoseconds, saturating at about 584 years.
fn nanos(moment: Moment) -> u64 {
    u64::try_from(moment.as_duration().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
