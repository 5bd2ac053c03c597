//! Schedules on a third-party store that implements only the required methods.

use std::sync::Arc;

use coordinator_core::{
    Checkpoint, CheckpointError, CheckpointStore, FencingToken, Group, Keyspace, Load, Save,
    ShardId, StoreId, async_trait,
};
use coordinator_node::Node;

use super::fleet::{BOTH_MODES, Fleet, MIDNIGHT, succeed};

/// Omits the optional methods on purpose, to test their fallbacks.
struct Minimal(Arc<dyn CheckpointStore>);

#[async_trait]
impl CheckpointStore for Minimal {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, CheckpointError> {
        self.0.load(group, keyspace, shard, token).await
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError> {
        self.0.save(checkpoint).await
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }
}

#[tokio::test(start_paused = true)]
async fn schedules_run_without_listing_or_a_store_clock() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        let mut backend = fleet.store.connect("a");
        backend.checkpoints = Some(Arc::new(Minimal(backend.checkpoints.unwrap())));
        let node = Node::builder("g").backend(backend).start().await.unwrap();
        tokio::spawn(mode(&node).run(succeed));
        fleet.until(130.0).await;
        assert_eq!(fleet.history().await, ["1 succeeded", "2 succeeded"]);
    }
}
