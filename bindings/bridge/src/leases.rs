//! The leases that the host holds.
//!
//! Unlike a Rust future, the host's work can't be dropped or suspended. Each guard therefore stays
//! here until the host reports that its work has stopped, and an unconfirmed lease counts as lost.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use coordinator_node::{
    Leadership, Lease, LeaseGuard as _, LeaseView, LockGuard, Lost, LostCause, OwnedItem,
    OwnedShard, Permit, ReleaseError, ScheduledRun, WorkResult,
};
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::error::{Error, Kind};
use crate::events::{Events, Notice};
use crate::table::{Handle, Table, lock, new_handle};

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
}

impl Leases {
    pub(crate) fn new(events: Arc<Events>) -> Self {
        Self {
            events,
            held: Table::default(),
            work: Table::default(),
        }
    }

    /// Keeps `guard` for the host, and returns `{handle, key, …}`. The lease also counts as lost
    /// once `canceled` fires.
    pub(crate) fn hold(&self, handle: Handle, guard: Guard, canceled: CancellationToken) -> Value {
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
            next_tick: Mutex::default(),
        });
        self.held.insert(handle, held.clone());
        tokio::spawn(async move {
            let lost = tokio::select! {
                biased;
                () = held.ended.cancelled() => return,
                lost = held.view.lost_or_unconfirmed() => lost,
                () = canceled.cancelled() => Lost::new(key, LostCause::Released),
            };
            held.lose(lost);
        });
        description
    }

    /// Asks the host to run a service's work, and waits for it to finish.
    pub(crate) async fn work(self: Arc<Self>, service: Handle, guard: Guard) -> WorkResult {
        let (handle, canceled) = (new_handle(), CancellationToken::new());
        let (sender, finished) = oneshot::channel();
        self.work.insert(handle, sender);
        let lease = self.hold(handle, guard, canceled.clone());
        let _cancel_on_drop = canceled.drop_guard();
        self.events.push(&Notice::Work { service, lease });
        let (result, _guard) = finished.await?;
        Ok(result?)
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
    next_tick: Mutex<Option<Instant>>,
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

    pub(crate) async fn tick(&self, period: Duration) -> Result<bool, Error> {
        let due = lock(&self.next_tick).unwrap_or_else(Instant::now);
        let ticked = self
            .while_held(self.view.until_drain(sleep_until(due)))
            .await?;
        *lock(&self.next_tick) = Some((due + period).max(Instant::now()));
        Ok(ticked.is_some())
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
