//! Reads the checkpoints of a keyspace's shards without claiming them, one request at a time.
//!
//! Most stores read the whole keyspace to answer a `peek`, so shards that ask together share a `list`.

use std::collections::BTreeMap;

use coordinator_backend_kit::Mutex;
use coordinator_core::{CheckpointStore, Group, Keyspace, ShardId, StoredCheckpoint};
use tokio::sync::oneshot;

#[derive(Default)]
pub(crate) struct CheckpointReads {
    waiting: Mutex<Vec<(ShardId, oneshot::Sender<StoredCheckpoint>)>>,
    /// Held by the caller that reads for everyone who was waiting.
    turn: tokio::sync::Mutex<()>,
}

impl CheckpointReads {
    /// Returns the shard's checkpoint as of some time after this call, or `None` if the shared read
    /// failed or its caller was canceled.
    pub(crate) async fn read(
        &self,
        store: &dyn CheckpointStore,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
    ) -> Option<StoredCheckpoint> {
        let (sender, mut answer) = oneshot::channel();
        self.waiting.lock().push((shard, sender));
        let _turn = tokio::select! {
            biased;
            stored = &mut answer => return stored.ok(),
            turn = self.turn.lock() => turn,
        };

        let waiting = std::mem::take(&mut *self.waiting.lock());
        let stored = match waiting[..] {
            [] => BTreeMap::new(),
            [(shard, _)] => {
                let stored = store.peek(group, keyspace, shard).await.ok()?;
                stored.map(|stored| (shard, stored)).into_iter().collect()
            }
            _ => store.list(group, keyspace).await.ok()?,
        };
        for (shard, sender) in waiting {
            drop(sender.send(stored.get(&shard).cloned().unwrap_or_default()));
        }
        answer.await.ok()
    }
}
