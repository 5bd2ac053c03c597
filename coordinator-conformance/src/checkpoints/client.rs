//! A checkpoint store client that turns every error into a check failure.

use std::sync::Arc;

use coordinator_core::{
    Checkpoint, CheckpointStore, FencingToken, Group, Keyspace, Load, Position, Save, ShardId,
};

use crate::lab::Lab;
use crate::report::{Stop, Verdict, require_eq};

pub(crate) type Checkpoints = Lab<dyn CheckpointStore>;

/// A store connection scoped to one shard.
pub(crate) struct Worker<'a> {
    pub(crate) lab: &'a Checkpoints,
    pub(crate) store: Arc<dyn CheckpointStore>,
    pub(crate) group: Group,
    pub(crate) keyspace: Keyspace,
    pub(crate) shard: ShardId,
}

#[derive(Clone, Copy)]
pub(crate) struct SaveRequest<'a> {
    pub(crate) token: u64,
    pub(crate) number: u64,
    pub(crate) position: &'a str,
}

impl Checkpoints {
    pub(crate) async fn worker(&self) -> Result<Worker<'_>, Stop> {
        Ok(self.worker_on(self.connect().await?))
    }

    pub(crate) fn worker_on(&self, store: Arc<dyn CheckpointStore>) -> Worker<'_> {
        Worker {
            lab: self,
            store,
            group: "fleet".into(),
            keyspace: "orders".into(),
            shard: ShardId::new(7),
        }
    }
}

/// Builds a successful `load` result.
pub(crate) fn loaded(position: Option<&str>) -> Load {
    Load::Loaded(position.map(Position::new))
}

/// Builds the `load` result for a shard claimed by a higher token.
pub(crate) fn load_fenced(by: u64) -> Load {
    Load::Fenced { by: FencingToken::new(by) }
}

/// Builds a fenced `save` result.
pub(crate) fn save_fenced(by: Option<u64>) -> Save {
    Save::Fenced { by: by.map(FencingToken::new) }
}

impl Worker<'_> {
    /// Describes a request for a failure message.
    fn describe(&self, method: &str) -> String {
        format!(
            "`{method}` for shard {} in keyspace {}, group {}",
            self.shard, self.keyspace, self.group
        )
    }

    pub(crate) fn checkpoint(&self, token: u64, number: u64, position: &str) -> Checkpoint {
        Checkpoint::new(
            self.group.clone(),
            self.keyspace.clone(),
            self.shard,
            FencingToken::new(token),
            Position::new(position),
        )
        .number(number)
    }

    pub(crate) async fn load(&self, token: u64) -> Result<Load, Stop> {
        let token = FencingToken::new(token);
        let call = self.store.load(&self.group, &self.keyspace, self.shard, token);
        self.lab.succeeds(&self.describe("load"), call).await
    }

    /// Requires that `load` returns `wanted`.
    pub(crate) async fn load_is(&self, token: u64, wanted: Load, why: &str) -> Verdict {
        let response = self.load(token).await?;
        require_eq(
            &format!("{} with token {token} ({why})", self.describe("load")),
            &response,
            &wanted,
        )
    }

    pub(crate) async fn save(&self, token: u64, number: u64, position: &str) -> Result<Save, Stop> {
        let checkpoint = self.checkpoint(token, number, position);
        self.lab.succeeds(&self.describe("save"), self.store.save(&checkpoint)).await
    }

    /// Requires that `save` returns `wanted`.
    pub(crate) async fn save_is(
        &self,
        SaveRequest { token, number, position }: SaveRequest<'_>,
        wanted: Save,
        why: &str,
    ) -> Verdict {
        let response = self.save(token, number, position).await?;
        let what =
            format!("{} with number {number} and token {token} ({why})", self.describe("save"));
        require_eq(&what, &response, &wanted)
    }

    /// Requires that `save` returns `Saved`.
    pub(crate) async fn saved(&self, token: u64, number: u64, position: &str) -> Verdict {
        let save = SaveRequest { token, number, position };
        self.save_is(save, Save::Saved, "no higher token has claimed the shard").await
    }
}
