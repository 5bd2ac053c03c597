//! Monitors the planner and the shard assignment, and simulates late writes from stopped members.

use std::time::Duration;

use anyhow::Context;
use coordinator_node::core::{Document, Slot, StoredDocument};
use coordinator_node::{Backend, Group, Key, Keyspace, ShardId};
use tokio::time::sleep;

use crate::fleet::{GROUP, KEYSPACE};
use crate::ledger::Ledger;
use crate::observer::{LateWrite, WriteOutcome};
use crate::state::{Planner, Tone, counted};
use crate::world::World;

/// The fallback polling interval for state that has change notifications.
const FALLBACK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The store that the fleet writes to.
pub(crate) trait Store: Send + Sync + 'static {
    /// Returns the observer's own connection.
    fn backend(&self) -> &Backend;

    /// Simulates a delayed write from a stopped member. The store must reject it.
    fn write_late(
        &self,
        late_write: &LateWrite,
    ) -> impl Future<Output = anyhow::Result<WriteOutcome>> + Send;

    /// Reads each shard's final ledger and fences out any further writes.
    fn ledgers(&self, shards: usize) -> impl Future<Output = anyhow::Result<Vec<Ledger>>> + Send;
}

/// Monitors the store.
pub(crate) struct Watch<S> {
    world: World,
    store: S,
    /// The polling interval for state that has no change notification.
    interval: Duration,
    group: Group,
    keyspace: Keyspace,
}

impl<S: Store> Watch<S> {
    pub(crate) fn new(world: World, store: S, interval: Duration) -> Self {
        Self { world, store, interval, group: GROUP.into(), keyspace: KEYSPACE.into() }
    }

    /// Runs until it is canceled or fails.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        tokio::try_join!(self.follow_documents(), self.poll_store())?;
        Ok(())
    }

    async fn poll_store(&self) -> anyhow::Result<()> {
        loop {
            self.record_planner().await?;
            self.send_late_writes().await?;
            sleep(self.interval).await;
        }
    }

    /// Follows the assignment, reloading it on every change notification.
    async fn follow_documents(&self) -> anyhow::Result<()> {
        let store = self
            .store
            .backend()
            .assignments
            .as_ref()
            .context("the backend does not support assignments")?;
        let mut epoch = None;
        loop {
            if let Some(stored) = store.load(&self.group, &self.keyspace).await?
                && epoch != Some(stored.epoch)
            {
                epoch = Some(stored.epoch);
                self.record_document(&stored)?;
            }
            tokio::select! {
                biased;
                changed = store.changed(&self.group, &self.keyspace, epoch) => changed?,
                () = sleep(FALLBACK_POLL_INTERVAL) => {}
            }
        }
    }

    fn record_document(&self, stored: &StoredDocument) -> anyhow::Result<()> {
        let document = Document::decode(stored.epoch, &stored.document)?;
        let mut record = self.world.record();
        let before = record.moves.moved();
        record.moves.observe(&document);
        let moved = record.moves.moved() - before;
        record.draining =
            document.slots.iter().map(|slot| matches!(slot, Slot::Revoking { .. })).collect();
        drop(record);
        if moved > 0 {
            self.world.log(Tone::Plain, format!("new plan: {} to move", counted(moved, "shard")));
        }
        Ok(())
    }

    async fn record_planner(&self) -> anyhow::Result<()> {
        let Some(locks) = &self.store.backend().locks else {
            return Ok(());
        };
        let key = Key::scoped(&self.group, "planner", KEYSPACE);
        let planner = locks
            .holder(&key)
            .await?
            .map(|holder| Planner { name: holder.owner.to_string(), token: holder.token.get() });

        let mut record = self.world.record();
        if record.planner == planner {
            return Ok(());
        }
        record.planner.clone_from(&planner);
        let Some(Planner { name, .. }) = planner else {
            return Ok(());
        };
        record.terms.push(name.clone());
        drop(record);
        self.world.log(Tone::Plain, format!("{name} became planner"));
        Ok(())
    }

    /// Attempts delayed writes from stopped members. Each carries a stale token and would overwrite
    /// newer progress if accepted.
    async fn send_late_writes(&self) -> anyhow::Result<()> {
        let late_writes = self.world.record().observer.late_writes();
        for late_write in late_writes {
            let outcome = self.store.write_late(&late_write).await?;
            self.world.record().observer.record_late_write(&late_write, outcome);
        }
        Ok(())
    }

    /// Reads the final ledger of each shard from the store.
    pub(crate) async fn ledgers(&self) -> anyhow::Result<Vec<Ledger>> {
        let shards = self.world.record().draining.len();
        self.store.ledgers(shards).await
    }
}

pub(crate) fn shard_id(shard: usize) -> anyhow::Result<ShardId> {
    Ok(ShardId::new(u16::try_from(shard)?))
}
