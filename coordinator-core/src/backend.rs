//! The set of backend components that a node runs on.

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

/// Runs a node's tasks. All tasks go through one executor so that tests can pause an entire member.
pub trait Executor: Send + Sync + 'static {
    /// Spawns the task. Implementations must not poll it during this call.
    fn spawn(&self, task: Task);
}

/// The components that a node runs on.
///
/// To combine several stores, use struct update syntax: `Backend { bus: redis.bus, ..postgres }`.
#[derive(Clone, Default)]
pub struct Backend {
    /// Delivers messages. Required for `bus`, leadership transfers and vote-based elections. If
    /// `members` is `None`, nodes also discover each other through heartbeats on the bus.
    pub bus: Option<Arc<dyn ClusterBus>>,
    /// Grants leases. Required for locks, shards and lease-based elections.
    pub locks: Option<Arc<dyn LockBackend>>,
    /// Stores group membership. Required for store-backed membership and for shards.
    pub members: Option<Arc<dyn MembershipStore>>,
    /// Stores shard assignments. Required for shards, and must use the same store as `members`.
    pub assignments: Option<Arc<dyn AssignmentStore>>,
    /// Stores checkpoints. Required for a shard's `load` and `save` methods.
    pub checkpoints: Option<Arc<dyn CheckpointStore>>,
    /// The clock used to measure trust windows. Defaults to the system clock.
    pub clock: Option<Arc<dyn Clock>>,
    /// Runs the node's tasks. Defaults to tokio.
    pub executor: Option<Arc<dyn Executor>>,
    /// Seeds the node's random number generator, for reproducible runs. Defaults to a random seed.
    pub seed: Option<u64>,
}

impl Backend {
    /// Creates a backend that has only a bus.
    pub fn from_bus(bus: impl ClusterBus) -> Self {
        Self { bus: Some(Arc::new(bus)), ..Self::default() }
    }

    /// Creates a backend that uses one store for everything except the bus, which is left unset.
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

    /// Sets the bus.
    pub fn with_bus(mut self, bus: impl ClusterBus) -> Self {
        self.bus = Some(Arc::new(bus));
        self
    }

    /// Creates a backend that supports only leases.
    pub fn from_locks(locks: impl LockBackend) -> Self {
        Self { locks: Some(Arc::new(locks)), ..Self::default() }
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backend")
            .field("bus", &self.bus.is_some())
            .field("locks", &self.locks.as_ref().map(|part| part.store()))
            .field("members", &self.members.as_ref().map(|part| part.store()))
            .field("assignments", &self.assignments.as_ref().map(|part| part.store()))
            .field("checkpoints", &self.checkpoints.as_ref().map(|part| part.store()))
            .field("clock", &self.clock.is_some())
            .field("executor", &self.executor.is_some())
            .field("seed", &self.seed)
            .finish()
    }
}
