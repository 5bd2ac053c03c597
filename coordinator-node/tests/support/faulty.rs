//! A backend that rejects or quarantines chosen requests until it is repaired.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use coordinator_core::{
    Backend, CheckpointStore, Claim, ClaimId, Feed, FeedEvent, LockBackend, LockError, NextChange,
    QuarantineCause, QuarantineStatus, StoreStatus, async_trait,
};
use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::Node;

/// The length of a full quarantine, which the test ends early.
const QUARANTINE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Fault {
    /// Why requests are rejected.
    pub(crate) rejection: Option<String>,
    /// If set, only these operations are rejected. See [`operation`] for their names.
    pub(crate) only: Option<&'static [&'static str]>,
    pub(crate) is_quarantined: bool,
    /// Whether this claim has been released, so that it is never granted again.
    pub(crate) released: Option<ClaimId>,
    pub(crate) ttl_limit: Option<Duration>,
    /// The latest claim that tried to acquire a lease.
    pub(crate) last_claim: Option<Claim>,
    pub(crate) rejected_requests: usize,
}

/// A store whose faults affect every node.
#[derive(Clone)]
pub(crate) struct FaultyStore {
    pub(crate) store: MemoryStore,
    fault: Arc<Mutex<Fault>>,
}

impl FaultyStore {
    pub(crate) fn new() -> Self {
        Self::of(MemoryStore::new())
    }

    pub(crate) fn of(store: MemoryStore) -> Self {
        let fault = Arc::default();
        Self { store, fault }
    }

    pub(crate) fn fault(&self) -> MutexGuard<'_, Fault> {
        self.fault.lock().unwrap()
    }

    pub(crate) fn reject(&self, why: &str) {
        self.fault().rejection = Some(why.to_owned());
    }

    pub(crate) fn reject_only(&self, operations: &'static [&'static str], why: &str) {
        self.fault().only = Some(operations);
        self.reject(why);
    }

    /// Connects with faults in the leases and checkpoints only.
    pub(crate) fn connect_for_schedules(&self, name: &str) -> Backend {
        let inner = self.store.connect(name);
        let faulty = intercept_with(inner.clone(), Arc::new(self.clone()));
        Backend { locks: faulty.locks, checkpoints: faulty.checkpoints, ..inner }
    }

    pub(crate) fn repair(&self) {
        *self.fault() = Fault::default();
    }

    pub(crate) async fn node(&self, name: &str) -> Node {
        let backend = intercept_with(self.store.connect(name), Arc::new(self.clone()));
        let builder = Node::builder("test").member(name).backend(backend);
        builder.keep_history().start().await.unwrap()
    }
}

#[async_trait]
impl Interceptor for FaultyStore {
    fn before(&self, call: Call<'_>) -> Action {
        let mut fault = self.fault();
        if let Call::Acquire(claim) = call {
            fault.last_claim = Some(claim.clone());
            if fault.released == Some(claim.id) {
                return Action::rejected("released");
            }
        }
        if let Some(why) = fault.rejection.clone()
            && let Some(operation) = operation(call)
            && fault.only.is_none_or(|only| only.contains(&operation))
        {
            fault.rejected_requests += 1;
            return Action::rejected(why);
        }
        match call {
            Call::Acquire(_) | Call::Vacate(_) | Call::Join(_) | Call::Swap(_)
                if fault.is_quarantined =>
            {
                Action::quarantined(QUARANTINE)
            }
            Call::WaitTurn(_) if fault.is_quarantined => Action::Hang,
            // Send no hints about members, like a store whose listener is still reconnecting.
            Call::MembersChanged(_) => Action::Hang,
            _ => Action::Forward,
        }
    }

    async fn store_status(&self, store: &dyn LockBackend) -> Result<StoreStatus, LockError> {
        let mut status = store.store_status().await?;
        if self.fault().is_quarantined {
            let cause = QuarantineCause::ServerChanged;
            status.quarantine = Some(QuarantineStatus::new(cause, QUARANTINE));
        }
        Ok(status)
    }

    fn lock_ttl_limit(&self, store: &dyn LockBackend) -> Duration {
        self.fault().ttl_limit.unwrap_or(store.ttl_limit())
    }

    /// The memory store lets schedules skip polls until it changes, but it can't see these faults.
    /// Real stores are always polled.
    fn next_change(&self, _: &dyn CheckpointStore) -> Option<NextChange> {
        None
    }

    /// Closes the feed on a disconnect, so that the node has to subscribe again.
    async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
        let event = feed.next().await;
        event.filter(|event| !matches!(event, FeedEvent::Disconnected))
    }
}

/// Returns the name that selects a call in [`Fault::only`], or `None` if it is never rejected.
fn operation(call: Call<'_>) -> Option<&'static str> {
    Some(match call {
        Call::Acquire(_) | Call::Vacate(_) => "acquire",
        Call::Renew(_) => "renew",
        Call::Release(_) => "release",
        Call::Holder(_) | Call::HoldersOf(_) | Call::Snapshot(_) => "read",
        Call::WaitTurn(_) => "wait for",
        Call::LockChanged(_) | Call::AnyLockChanged(_) | Call::AssignmentChanged(_) => "watch",
        Call::ChangeStore => "change",
        Call::Join(_) => "join",
        Call::Heartbeat(_) => "update",
        Call::Leave(_) => "leave",
        Call::Evict(_) => "evict",
        Call::LoadAssignment(_) | Call::LoadCheckpoint(_) => "load",
        Call::Lead(_) => "lead",
        Call::Swap(_) => "swap",
        Call::Save(_) => "save",
        Call::Holders(_)
        | Call::Keyspaces(_)
        | Call::List(_)
        | Call::Peek(_)
        | Call::CheckpointKeyspaces(_)
        | Call::StoredTopics => "list",
        Call::Replace(_) => "replace",
        Call::Delete(_) => "delete",
        Call::StoreTime(_) => "store_time",
        Call::Subscribe(_) => "subscribe to",
        Call::Alarm(_) | Call::StoreStatus | Call::MembersChanged(_) | Call::Publish(_) => {
            return None;
        }
    })
}
