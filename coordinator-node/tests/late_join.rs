//! Tests the case where an abandoned join request reaches the store after a later one has
//! succeeded.

use std::sync::Arc;
use std::time::Duration;

use crate::support::fleet::{Log, serve};
use crate::support::{node, pass, within};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    Incarnation, Join, Joined, MembershipError, MembershipStore, Profile, async_trait,
};
use coordinator_node::{MemberId, Node, ShardConfig};

/// Replays each join with an empty profile, simulating a delayed request from the same process.
struct LateJoins;

#[async_trait]
impl Interceptor for LateJoins {
    async fn join(
        &self,
        store: &dyn MembershipStore,
        join: &Join,
    ) -> Result<Joined, MembershipError> {
        let response = store.join(join).await;
        let mut late = join.clone();
        late.profile = Profile::new();
        drop(store.join(&late).await);
        response
    }
}

/// G3: an overwritten profile must be resent. Otherwise, the member would never be assigned shards
/// in the keyspaces it serves.
#[tokio::test(start_paused = true)]
async fn a_profile_that_a_late_join_overwrote_is_announced_again() {
    let store = MemoryStore::new();
    let b = node(&store, "b").await;
    let backend = intercept_with(store.connect("a"), Arc::new(LateJoins));
    let a = Node::builder("test").member("a").backend(backend);
    let _a = a.metadata("port", "8080").start().await.expect("node should start");
    let mut members = b.members();
    within(15.0, async {
        loop {
            let current = members.current();
            let a = current.iter().find(|it| it.id == MemberId::from("a"));
            if a.is_some_and(|it| it.profile.metadata.contains_key("port")) {
                return;
            }
            assert!(members.changed().await, "the node shut down unexpectedly");
        }
    })
    .await;
}

/// K1, G7: a planner saw the incarnation of a late join, and recreates it after the store has lost
/// it. The store's clock was behind in the meantime, so the member is using a lower one.
#[tokio::test(start_paused = true)]
async fn a_member_gets_shards_although_a_higher_incarnation_of_it_comes_back() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let lost = Incarnation::new(a.members().current()[0].incarnation.get() + 1_000);
    let members = store.connect("planner").members.unwrap();
    members.evict(&"test".into(), a.id(), lost).await.unwrap();

    let log = Log::default();
    serve(&a, &log, ShardConfig::new("orders", 2), Duration::ZERO);
    pass(45.0).await;
    assert_eq!(log.held_by("a"), [0, 1]);
    assert!(a.members().current()[0].incarnation > lost);
}
