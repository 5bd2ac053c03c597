//! The observer's access to ledgers that are stored in checkpoints.

use anyhow::Context;
use coordinator_node::core::{Checkpoint, Load, NUMBER_LIMIT, Save};
use coordinator_node::{Backend, FencingToken, Group, Keyspace, Position, ShardId};

use crate::fleet::{GROUP, KEYSPACE};
use crate::ledger::Ledger;
use crate::observer::{LateWrite, WriteOutcome};
use crate::watch::{Store, shard_id};

/// Reads and writes checkpoints over a fault-free connection.
pub(crate) struct Checkpoints {
    backend: Backend,
    group: Group,
    keyspace: Keyspace,
}

impl Checkpoints {
    pub(crate) fn new(backend: Backend) -> Self {
        Self { backend, group: GROUP.into(), keyspace: KEYSPACE.into() }
    }

    async fn ledger(&self, shard: ShardId) -> anyhow::Result<Ledger> {
        let store = self
            .backend
            .checkpoints
            .as_ref()
            .context("the backend does not support checkpoints")?;
        // Claim with the highest possible token to fence out any further writes.
        let token = FencingToken::new(NUMBER_LIMIT - 1);
        match store.load(&self.group, &self.keyspace, shard, token).await? {
            Load::Loaded(None) => Ok(Ledger::new()),
            Load::Loaded(Some(position)) => Ok(position.as_str().parse()?),
            Load::Fenced { by } => anyhow::bail!("shard {shard} is fenced by {by}"),
        }
    }
}

impl Store for Checkpoints {
    fn backend(&self) -> &Backend {
        &self.backend
    }

    async fn write_late(&self, late_write: &LateWrite) -> anyhow::Result<WriteOutcome> {
        let store = self
            .backend
            .checkpoints
            .as_ref()
            .context("the backend does not support checkpoints")?;
        let checkpoint = Checkpoint::new(
            self.group.clone(),
            self.keyspace.clone(),
            shard_id(late_write.shard)?,
            late_write.token,
            Position::new(Ledger::new().to_string()),
        );
        // Use the highest save number, so that only the stale token can cause a rejection.
        match store.save(&checkpoint.number(NUMBER_LIMIT - 1)).await? {
            Save::Fenced { by: Some(by) } if by > late_write.token => Ok(WriteOutcome::Rejected),
            Save::Fenced { .. } | Save::Saved | Save::Superseded => Ok(WriteOutcome::Accepted),
        }
    }

    async fn ledgers(&self, shards: usize) -> anyhow::Result<Vec<Ledger>> {
        let mut ledgers = Vec::with_capacity(shards);
        for shard in 0..shards {
            ledgers.push(self.ledger(shard_id(shard)?).await?);
        }
        Ok(ledgers)
    }
}
