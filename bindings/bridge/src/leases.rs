//! The leases that the host holds.
//!
//! Unlike a Rust future, the host's work can't be dropped or suspended. Each guard therefore stays
//! here until the host reports that its work has stopped, and an unconfirmed lease counts as lost.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use coordinator_node::core::Key;
use coordinator_node::{
    Leadership, Lease, LeaseGuard as _, LeaseView, LockGuard, Lost, LostCause, OwnedItem,
    OwnedShard, Permit, ReleaseError, ScheduledRun, WorkResult,
};
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::error::{Error, Kind};
use crate::events::{Events, Notice};
use crate::table::{Handle, Table, lock, new_handle};

const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) enum Guard {
    Lock(LockGuard),
    Permit(Permit),
    Term(Leadership),
    Run(ScheduledRun),
    Shard(OwnedShard),
    Item(OwnedItem),
}

impl Guard {
    /// Returns a view of the lease, and the fields that describe it to the host.
    fn describe(&self) -> (LeaseView, Value) {
        match self {
            Self::Lock(guard) => (guard.view(), json!({})),
            Self::Permit(permit) => (permit.view(), json!({"slot": permit.slot()})),
            Self::Term(term) => (term.view(), json!({})),
            Self::Run(run) => {
                let due = run.due.as_millisecond();
                let fields = json!({"due": due, "attempt": run.attempt, "manual": run.manual});
                (run.lease.clone(), fields)
            }
            Self::Shard(shard) => (
                shard.view(),
                json!({"id": shard.id().get(), "count": shard.count()}),
            ),
            Self::Item(item) => (item.view(), json!({"name": item.name()})),
        }
    }
}

/// The result of a service's work. The guard goes with it so that the two arrive together.
type Finished = (Result<(), String>, Option<Arc<Guard>>);

pub(crate) struct Leases {
    events: Arc<Events>,
    held: Table<Arc<HeldLease>>,
    work: Table<oneshot::Sender<Finished>>,
    drain_timeout: Mutex<Duration>,
    idle_services: Mutex<BTreeSet<Handle>>,
}

impl Leases {
    pub(crate) fn new(events: Arc<Events>) -> Self {
        Self {
            events,
            held: Table::default(),
            work: Table::default(),
            drain_timeout: Mutex::new(DEFAULT_DRAIN_TIMEOUT),
            idle_services: Mutex::default(),
        }
    }

    /// Returns the node's drain timeout.
    pub(crate) fn drain_timeout(&self) -> Duration {
        *lock(&self.drain_timeout)
    }

    pub(crate) fn set_drain_timeout(&self, timeout: Duration) {
        *lock(&self.drain_timeout) = timeout;
    }

    /// Keeps `guard` for the host, and returns `{handle, key, …}`. The lease also counts as lost
    /// once `canceled` fires, after which the work has `drain_timeout` to stop.
    pub(crate) fn hold(
        self: &Arc<Self>,
        handle: Handle,
        guard: Guard,
        canceled: CancellationToken,
        drain_timeout: Duration,
    ) -> Value {
        let (view, mut description) = guard.describe();
        let key = view
            .lease()
            .map_or_else(|lost| lost.key, |it| it.key.clone());
        description["handle"] = handle.into();
        description["key"] = key.as_str().into();
        let held = Arc::new(HeldLease {
            handle,
            view,
            events: self.events.clone(),
            guard: Mutex::new(Some(Arc::new(guard))),
            error: OnceLock::new(),
            ended: CancellationToken::new(),
            acquired: Instant::now(),
        });
        self.held.insert(handle, held.clone());
        tokio::spawn(self.clone().supervise(held, key, canceled, drain_timeout));
        description
    }

    /// Reports the lease's loss. A canceled or briefly unconfirmed lease is still being renewed, so
    /// this also releases it if the host never does.
    async fn supervise(
        self: Arc<Self>,
        held: Arc<HeldLease>,
        key: Key,
        canceled: CancellationToken,
        drain_timeout: Duration,
    ) {
        let view = &held.view;
        tokio::select! {
            biased;
            () = held.ended.cancelled() => {}
            lost = view.lost_or_unconfirmed() => drop(held.lose(lost)),
            () = canceled.cancelled() => drop(held.lose(Lost::new(key.clone(), LostCause::Released))),
        }
        let is_held = || self.held.get(held.handle).is_some();
        // As in a drain that overruns, the work gets the drain timeout and then the trust window.
        let overrun = async {
            sleep(drain_timeout).await;
            sleep(view.trust_left()).await;
        };
        if is_held() && view.run(overrun).await.is_ok() && is_held() {
            warn!("work on `{key}` did not stop after losing its lease; releasing it anyway");
            self.finish(held.handle, None);
        }
    }

    /// Asks the host to run a service's work, and waits for it to finish.
    pub(crate) async fn work(
        self: Arc<Self>,
        service: Handle,
        guard: Guard,
        drain_timeout: Duration,
    ) -> WorkResult {
        let (handle, canceled) = (new_handle(), CancellationToken::new());
        let (sender, finished) = oneshot::channel();
        self.work.insert(handle, sender);
        let lease = self.hold(handle, guard, canceled.clone(), drain_timeout);
        let _cancel_on_drop = canceled.drop_guard();
        self.events.push(&Notice::Work { service, lease });
        let (result, guard) = finished.await?;
        if let (Ok(()), Some(guard)) = (&result, &guard) {
            self.warn_if_idle(service, guard);
        }
        Ok(result?)
    }

    /// Warns once per service about a shard or item whose work returned without being asked to.
    fn warn_if_idle(&self, service: Handle, guard: &Guard) {
        let view = match guard {
            Guard::Shard(shard) => shard.view(),
            Guard::Item(item) => item.view(),
            _ => return,
        };
        if let Ok(Lease { key, .. }) = view.lease()
            && view.draining().now_or_never().is_none()
            && lock(&self.idle_services).insert(service)
        {
            warn!(
                "work on `{key}` returned and won't run again until it is reassigned; loop on \
                 `every` to keep it running"
            );
        }
    }

    /// Returns the lease if it is still valid.
    pub(crate) fn get(&self, handle: Handle) -> Result<Arc<HeldLease>, Error> {
        let held = self.held.get(handle).ok_or_else(Error::released)?;
        held.lease()?;
        Ok(held)
    }

    pub(crate) fn finish(&self, handle: Handle, error: Option<String>) {
        let Some(held) = self.held.remove(handle) else {
            return;
        };
        let (lost, guard) = held.end();
        if let (Some(_), Some(Guard::Run(run))) = (&lost, guard.as_deref()) {
            run.mark_interrupted();
        }
        if let Some(work) = self.work.remove(handle) {
            let error = lost.map(|lost| lost.message).or(error);
            // The service has stopped waiting if it canceled the work.
            work.send((error.map_or(Ok(()), Err), guard)).ok();
        }
    }

    /// Releases every lease, because the host's work has been cut short.
    pub(crate) fn interrupt_all(&self) {
        for held in self.held.take_all() {
            if let Some(Guard::Run(run)) = held.end().1.as_deref() {
                run.mark_interrupted();
            }
        }
        for work in self.work.take_all() {
            work.send((Ok(()), None)).ok();
        }
    }

    pub(crate) async fn release(&self, handle: Handle) -> Result<(), Error> {
        let (lost, guard) = self.held.remove(handle).ok_or_else(Error::released)?.end();
        let released = match (lost, guard.and_then(Arc::into_inner)) {
            (Some(lost), _) => return Err(lost),
            (None, Some(Guard::Lock(guard))) => guard.release().await,
            (None, Some(Guard::Permit(permit))) => permit.release().await,
            (None, _) => Ok(()),
        };
        match released {
            Err(ReleaseError::Lost(lost)) => return Err(lost.into()),
            // The work completed under the lease, so an exception would be misleading.
            Err(error) => warn!("{error}"),
            Ok(()) => {}
        }
        Ok(())
    }
}

pub(crate) struct HeldLease {
    handle: Handle,
    pub(crate) view: LeaseView,
    events: Arc<Events>,
    guard: Mutex<Option<Arc<Guard>>>,
    /// Why the lease ended.
    error: OnceLock<Error>,
    ended: CancellationToken,
    acquired: Instant,
}

impl HeldLease {
    /// Checks the lease against the clock.
    pub(crate) fn lease(&self) -> Result<&Lease, Error> {
        match self.error.get() {
            Some(error) => Err(error.clone()),
            None => self.view.lease().map_err(|lost| self.lose(lost)),
        }
    }

    /// Ends the lease, and notifies the host the first time.
    pub(crate) fn lose(&self, lost: Lost) -> Error {
        let error = Error::from(lost);
        if self.error.set(error.clone()).is_ok() {
            self.events.push(&Notice::Lost {
                lease: self.handle,
                error: error.clone(),
            });
            self.ended.cancel();
        }
        error
    }

    /// Ends the lease at the host's request. Returns the error if it had been lost, and the guard.
    fn end(&self) -> (Option<Error>, Option<Arc<Guard>>) {
        let lost = self.lease().err();
        self.error.get_or_init(Error::released);
        self.ended.cancel();
        (lost, lock(&self.guard).take())
    }

    /// Waits until `due`, and returns when the next tick is due. Both count from the acquisition.
    pub(crate) async fn tick(
        &self,
        due: Option<Duration>,
        period: Duration,
    ) -> Result<Option<f64>, Error> {
        let due = due.unwrap_or_else(|| self.acquired.elapsed());
        let wait = self.view.until_drain(sleep_until(self.acquired + due));
        let ticked = self.while_held(wait).await?;
        // A tick that is more than a period late restarts the timer, so that two never coincide.
        let (now, next) = (self.acquired.elapsed(), due + period);
        let next = if next > now { next } else { now + period };
        Ok(ticked.map(|()| next.as_secs_f64()))
    }

    pub(crate) async fn draining(&self) -> Result<(), Error> {
        self.while_held(self.view.draining()).await
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.view.draining().now_or_never().is_some()
    }

    pub(crate) fn owns(&self, key: &str) -> Result<bool, Error> {
        match &*self.guard()? {
            Guard::Shard(shard) => Ok(shard.owns(key)),
            _ => Err(not_a_shard()),
        }
    }

    pub(crate) async fn load(&self) -> Result<Option<String>, Error> {
        match &*self.guard()? {
            Guard::Shard(shard) => Ok(self.while_held(shard.load()).await??),
            Guard::Item(item) => Ok(self.while_held(item.load()).await??),
            _ => Err(not_a_shard()),
        }
    }

    pub(crate) async fn save(&self, position: String) -> Result<(), Error> {
        match &*self.guard()? {
            Guard::Shard(shard) => Ok(self.while_held(shard.save(position)).await??),
            Guard::Item(item) => Ok(self.while_held(item.save(position)).await??),
            _ => Err(not_a_shard()),
        }
    }

    fn guard(&self) -> Result<Arc<Guard>, Error> {
        lock(&self.guard).clone().ok_or_else(Error::released)
    }

    async fn while_held<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        let output = self.ended.run_until_cancelled(future).await;
        self.lease()?;
        output.ok_or_else(Error::released)
    }
}

fn not_a_shard() -> Error {
    Error::new(Kind::Invalid, "this operation requires a shard")
}
