//! Tests the case where an abandoned join request reaches the store after a later one has
//! succeeded.

use std::sync::Arc;

use crate::support::{node, within};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    Join, Joined, MembershipError, MembershipStore, Profile, async_trait,
};
use coordinator_node::{MemberId, Node};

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
