//! A member whose store responds again just after its trust window has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    Group, Heartbeat, HeartbeatOutcome, Incarnation, Leave, MemberId, MembershipError,
    MembershipStore, async_trait,
};
use coordinator_node::{Node, ShardConfig};
use tokio::time::{Instant, sleep_until};

use crate::support::{pass, within};

/// Queues the heartbeats that are sent during a stall, and fails the first few leave requests.
struct Stall {
    start: Instant,
    failing_leaves: AtomicU32,
}

#[async_trait]
impl Interceptor for Stall {
    async fn heartbeat(
        &self,
        store: &dyn MembershipStore,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatOutcome, MembershipError> {
        // The last heartbeat was sent just before the stall, so this ends within the safety margin.
        if Instant::now() >= self.start {
            sleep_until(self.start + Duration::from_millis(9_300)).await;
        }
        store.heartbeat(heartbeat).await
    }

    async fn leave(
        &self,
        store: &dyn MembershipStore,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError> {
        if self.failing_leaves.load(Ordering::Relaxed) > 0 {
            self.failing_leaves.fetch_sub(1, Ordering::Relaxed);
            return Err(MembershipError::unavailable("leave", group, "connection reset"));
        }
        store.leave(group, id, incarnation).await
    }
}

/// Starts a member whose heartbeats stall after 20 s, and returns when the stall ends.
async fn stalled_member(store: &MemoryStore, failing_leaves: u32) -> (Node, Instant) {
    let start = Instant::now() + Duration::from_millis(20_100);
    let stall = Stall { start, failing_leaves: failing_leaves.into() };
    let backend = intercept_with(store.connect("a"), Arc::new(stall));
    let node = Node::builder("test").backend(backend).start().await.unwrap();
    (node, start + Duration::from_millis(9_300))
}

/// G1.
#[tokio::test(start_paused = true)]
async fn shards_resume_soon_after_a_queued_heartbeat_renews_an_abandoned_incarnation() {
    for failing_leaves in [0, 2] {
        let (a, stall_end) = stalled_member(&MemoryStore::new(), failing_leaves).await;
        let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
        let shard = shards.next().await.unwrap();
        within(40.0, shard.lost()).await;
        drop(shard);
        let _shard = within(40.0, shards.next()).await.unwrap();
        let idle = stall_end.elapsed();
        assert!(idle < Duration::from_secs(3), "{idle:?}");
    }
}

/// G1.
#[tokio::test(start_paused = true)]
async fn an_abandoned_incarnation_only_leaves_once_its_work_is_gone() {
    let store = MemoryStore::new();
    let members = store.connect("operator").members.unwrap();
    let incarnations = async || -> Vec<_> {
        let snapshot = members.snapshot(&"test".into()).await.unwrap();
        snapshot.live().map(|member| member.incarnation).collect()
    };
    let (a, _) = stalled_member(&store, 0).await;
    let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
    let shard = shards.next().await.unwrap();
    let abandoned = incarnations().await;
    within(40.0, shard.lost()).await;
    pass(5.0).await;
    assert_eq!(incarnations().await, abandoned);
    drop(shard);
    pass(0.1).await;
    assert!(incarnations().await > abandoned);
}
