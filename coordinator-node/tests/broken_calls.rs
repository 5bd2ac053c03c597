//! A store of members and assignments of which one call hangs or panics.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    AssignmentError, AssignmentStore, Eviction, Heartbeat, HeartbeatOutcome, Incarnation, Join,
    Joined, Leave, MembershipError, MembershipStore, PlannerFence, Snapshot, StoreId,
    StoredDocument, Swap, Swapped, Versions, async_trait,
};
use coordinator_node::{
    Backend, Epoch, FencingToken, Group, Keyspace, MemberId, Node, ShardConfig,
};

use crate::fleet::{Log, serve, until};
use crate::support::{node, pass, within};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Hangs,
    Panics,
}

struct Broken {
    members: Arc<dyn MembershipStore>,
    assignments: Arc<dyn AssignmentStore>,
    calls: AtomicU32,
    broken_call: u32,
    fault: Fault,
}

impl Broken {
    async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        if self.calls.fetch_add(1, Ordering::Relaxed) != self.broken_call {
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

/// Whichever call it is, the node gets its shards, hands half of them over, and routes.
#[tokio::test(start_paused = true)]
async fn one_call_that_hangs_or_panics_costs_only_time() {
    for fault in [Fault::Hangs, Fault::Panics] {
        for broken_call in 0..40 {
            println!("call {broken_call}: {fault:?}");
            let (store, log) = (MemoryStore::new(), Log::default());
            let mut backend: Backend = store.connect("a");
            let broken = Arc::new(Broken {
                members: backend.members.take().unwrap(),
                assignments: backend.assignments.take().unwrap(),
                calls: AtomicU32::new(0),
                broken_call,
                fault,
            });
            backend.members = Some(broken.clone());
            backend.assignments = Some(broken.clone());
            let a = Node::builder("test").member("a").backend(backend);
            let a = within(60.0, a.start()).await.unwrap();
            let router = a.router("orders");
            let orders = || ShardConfig::new("orders", 6);
            drop(serve(&a, &log, orders(), Duration::ZERO));
            within(60.0, until(|| log.held_by("a").len() == 6)).await;
            let b = node(&store, "b").await;
            drop(serve(&b, &log, orders(), Duration::ZERO));
            pass(60.0).await;

            assert!(broken.calls.load(Ordering::Relaxed) > broken_call);
            assert_eq!((log.held_by("a").len(), log.held_by("b").len()), (3, 3));
            let routed_to_b = |key: u32| router.owner_of(key.to_string()) == Some("b".into());
            assert!((0..100).any(routed_to_b));
            log.check_one_owner();
        }
    }
}
