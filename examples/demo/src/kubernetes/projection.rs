//! The application code for Kubernetes. The rest of the demo observes it and injects faults.

use std::time::Duration;

use coordinator_node::kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_node::{Backend, OwnedShard, WorkResult};
use tokio::time::{Instant, timeout_at};

use crate::ledger::Ledger;
use crate::on_store::{self, Setup, Tools, simulate_work};

/// Every save is a write to the cluster's etcd, so save much less often than on a database.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// State shared by all shard workers.
pub(crate) struct Projector {
    tools: Tools,
}

impl on_store::Projector for Projector {
    async fn open(setup: &Setup, _: &str, tools: Tools) -> anyhow::Result<(Self, Backend)> {
        let config = KubernetesConfig::from_url(&setup.url)?.prefix(&setup.sandbox).migrate(false);
        let backend = KubernetesBackend::connect(config).await?;
        Ok((Self { tools }, backend.into()))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// Saves the totals and the position as one fenced checkpoint, so each event is counted exactly
    /// once even if nodes fail.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let mut ledger = shard.load().await?.unwrap_or_else(Ledger::new);
        ownership.claimed(ledger.folded);
        let next_batch =
            |position| shard.until_drain(self.tools.source.next_batch(index, position));
        while let Some(mut batch) = next_batch(ledger.folded).await {
            let save_at = Instant::now() + SAVE_INTERVAL;
            loop {
                simulate_work(batch, &ownership).await;
                for timed in batch {
                    ledger.fold(&timed.event);
                }
                match timeout_at(save_at, next_batch(ledger.folded)).await {
                    Ok(Some(next)) if Instant::now() < save_at => batch = next,
                    Ok(_) | Err(_) => break,
                }
            }
            shard.save(&ledger).await?;
            ownership.saved(ledger.folded);
        }
        ownership.drained();
        Ok(())
    }
}
