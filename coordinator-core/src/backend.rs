//! The parts that a node runs on, from one store or from several.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::assignment::AssignmentStore;
use crate::bus::ClusterBus;
use crate::checkpoint::CheckpointStore;
use crate::lock::LockBackend;
use crate::member::MembershipStore;
use crate::time::Clock;

/// A task for an [`Executor`].
pub type Task = Pin<Box<dyn Future<Output = ()> + Send + 'static>>;

/// Runs tasks. A node spawns all its tasks through one executor, so that a test can pause a whole
/// member.
pub trait Executor: Send + Sync + 'static {
    /// Starts the task. Must not poll it inside this call.
    fn spawn(&self, task: Task);
}

/// The parts that a node runs on. Combine parts of several stores by functional update:
/// `Backend { bus: redis.bus, ..postgres }`.
#[derive(Clone, Default)]
pub struct Backend {
    /// Carries messages. Needed by `bus`, transfers and elections by vote. Without `members` it
    /// also carries heartbeats, from which each node knows the others.
    pub bus: Option<Arc<dyn ClusterBus>>,
    /// Grants leases. Needed by elections by lease, locks and shards.
    pub locks: Option<Arc<dyn LockBackend>>,
    /// Keeps the members. Needed by members and shards.
    pub members: Option<Arc<dyn MembershipStore>>,
    /// Keeps assignments. Needed by shards. Must be in the same store as `members`.
    pub assignments: Option<Arc<dyn AssignmentStore>>,
    /// Keeps checkpoints. Needed by `load` and `save` of shards.
    pub checkpoints: Option<Arc<dyn CheckpointStore>>,
    /// The clock that decides how long leases are trusted. By default the machine's.
    pub clock: Option<Arc<dyn Clock>>,
    /// Runs the node's tasks. By default tokio does.
    pub executor: Option<Arc<dyn Executor>>,
    /// Makes the node's random choices repeatable. By default they are truly random.
    pub seed: Option<u64>,
}

impl Backend {
    /// A backend with a bus and nothing else.
    pub fn from_bus(bus: impl ClusterBus) -> Self {
        Self {
            bus: Some(Arc::new(bus)),
            ..Self::default()
        }
    }

    /// A backend with the four parts of one store, and no bus.
    pub fn from_store(
        store: impl LockBackend + MembershipStore + AssignmentStore + CheckpointStore,
    ) -> Self {
        let store = Arc::new(store);
        Self {
            locks: Some(store.clone()),
            members: Some(store.clone()),
            assignments: Some(store.clone()),
            checkpoints: Some(store),
            ..Self::default()
        }
    }

    /// The same backend, with this bus.
    pub fn with_bus(mut self, bus: impl ClusterBus) -> Self {
        self.bus = Some(Arc::new(bus));
        self
    }

    /// A backend with locks and nothing else.
    pub fn from_locks(locks: impl LockBackend) -> Self {
        Self {
            locks: Some(Arc::new(locks)),
            ..Self::default()
        }
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backend")
            .field("bus", &self.bus.is_some())
            .field("locks", &self.locks.as_ref().map(|part| part.store()))
            .field("members", &self.members.as_ref().map(|part| part.store()))
            .field(
                "assignments",
                &self.assignments.as_ref().map(|part| part.store()),
            )
            .field(
                "checkpoints",
                &self.checkpoints.as_ref().map(|part| part.store()),
            )
            .field("clock", &self.clock.is_some())
            .field("executor", &self.executor.is_some())
            .field("seed", &self.seed)
            .finish()
    }
}
