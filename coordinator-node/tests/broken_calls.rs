//! Tests that a node recovers when a single call to the store hangs or panics.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    AssignmentError, AssignmentStore, Checkpoint, CheckpointError, CheckpointStore, Eviction,
    Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave, Load, MembershipError,
    MembershipStore, PlannerFence, Save, ShardId, Snapshot, StoreId, StoredCheckpoint,
    StoredDocument, Swap, Swapped, Versions, async_trait,
};
use coordinator_node::{
    Backend, Epoch, FencingToken, Group, Keyspace, MemberId, Node, ShardConfig,
};

use crate::support::fleet::{Log, serve, until};
use crate::support::{builder, node, pass, within};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Hangs,
    Panics,
}

struct Broken {
    members: Arc<dyn MembershipStore>,
    assignments: Arc<dyn AssignmentStore>,
    checkpoints: Arc<dyn CheckpointStore>,
    calls: AtomicU32,
    faulty_call: u32,
    fault: Fault,
}

impl Broken {
    fn new(backend: &Backend, faulty_call: u32, fault: Fault) -> Arc<Self> {
        Arc::new(Self {
            members: backend.members.clone().unwrap(),
            assignments: backend.assignments.clone().unwrap(),
            checkpoints: backend.checkpoints.clone().unwrap(),
            calls: AtomicU32::new(0),
            faulty_call,
            fault,
        })
    }

    async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        if self.calls.fetch_add(1, Ordering::Relaxed) != self.faulty_call {
            return call.await;
        }
        match self.fault {
            Fault::Hangs => pending().await,
            Fault::Panics => panic!("the store's client is broken"),
        }
    }
}

#[async_trait]
impl MembershipStore for Broken {
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError> {
        self.call(self.members.join(join)).await
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError> {
        self.call(self.members.heartbeat(heartbeat)).await
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError> {
        self.call(self.members.leave(group, id, incarnation)).await
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, MembershipError> {
        self.call(self.members.evict(group, id, incarnation)).await
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, MembershipError> {
        self.call(self.members.snapshot(group)).await
    }

    async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError> {
        self.call(self.members.changed(group, known)).await
    }

    fn store(&self) -> StoreId {
        self.members.store()
    }
}

#[async_trait]
impl AssignmentStore for Broken {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        self.call(self.assignments.load(group, keyspace)).await
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, AssignmentError> {
        let lead = self.assignments.lead(group, keyspace, token);
        self.call(lead).await
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, AssignmentError> {
        self.call(self.assignments.swap(swap)).await
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), AssignmentError> {
        let changed = self.assignments.changed(group, keyspace, known);
        self.call(changed).await
    }

    fn store(&self) -> StoreId {
        self.assignments.store()
    }
}

#[async_trait]
impl CheckpointStore for Broken {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, CheckpointError> {
        let load = self.checkpoints.load(group, keyspace, shard, token);
        self.call(load).await
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError> {
        self.call(self.checkpoints.save(checkpoint)).await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<BTreeMap<ShardId, StoredCheckpoint>, CheckpointError> {
        self.call(self.checkpoints.list(group, keyspace)).await
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<bool, CheckpointError> {
        let replace = self.checkpoints.replace(group, keyspace, shard, new);
        self.call(replace).await
    }

    fn store(&self) -> StoreId {
        self.checkpoints.store()
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_checkpoint_save_is_retried() {
    let store = MemoryStore::new();
    let mut backend = store.connect("a");
    backend.checkpoints = Some(Broken::new(&backend, 1, Fault::Hangs));
    let a = Node::builder("test")
        .backend(backend)
        .start()
        .await
        .unwrap();
    let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
    let shard = within(30.0, shards.next()).await.unwrap();
    assert_eq!(shard.load::<u64>().await.unwrap(), None);
    within(70.0, shard.save(7)).await.unwrap();
    assert_eq!(shard.load::<u64>().await.unwrap(), Some(7));
}

mod extended {
    use super::*;

    /// No matter which call fails, the node still acquires shards, hands off half of them, routes
    /// keys and records history.
    #[tokio::test(start_paused = true)]
    async fn one_call_that_hangs_or_panics_costs_only_time() {
        for fault in [Fault::Hangs, Fault::Panics] {
            // Skip call 0, the initial join, because `start` fails without it.
            for faulty_call in 1..50 {
                println!("call {faulty_call}: {fault:?}");
                let (store, log) = (MemoryStore::new(), Log::default());
                let mut backend = store.connect("a");
                let broken = Broken::new(&backend, faulty_call, fault);
                backend.members = Some(broken.clone());
                backend.assignments = Some(broken.clone());
                backend.checkpoints = Some(broken.clone());
                let a = Node::builder("test").member("a").backend(backend);
                let a = within(60.0, a.keep_history().start()).await.unwrap();
                let router = a.router("orders");
                let orders = || ShardConfig::new("orders", 6);
                drop(serve(&a, &log, orders(), Duration::ZERO));
                within(60.0, until(|| log.held_by("a").len() == 6)).await;
                let b = node(&store, "b").await;
                drop(serve(&b, &log, orders(), Duration::ZERO));
                pass(60.0).await;

                assert!(broken.calls.load(Ordering::Relaxed) > faulty_call);
                assert_eq!((log.held_by("a").len(), log.held_by("b").len()), (3, 3));
                let routed_to_b = |key: u32| router.owner_of(key.to_string()) == Some("b".into());
                assert!((0..100).any(routed_to_b));
                log.check_one_owner();
                for node in [a, b] {
                    within(30.0, node.shutdown()).await.unwrap();
                }
                let operator = builder(&store, "operator").operator().await.unwrap();
                let history = operator.history().await.unwrap();
                assert!(
                    history.iter().any(|entry| entry.name == "orders"),
                    "{history:?}"
                );
            }
        }
    }
}
