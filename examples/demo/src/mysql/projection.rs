//! The application code for MySQL. The rest of the demo observes it and injects faults.

use coordinator_node::mysql::{MySqlBackend, MySqlConfig, SaveIn};
use coordinator_node::{Backend, OwnedShard, WorkResult};

use super::stored_data::Commits;
use crate::on_store::{self, Setup, Tools, simulate_work};

/// State shared by all shard workers.
pub(crate) struct Projector {
    commits: Commits,
    tools: Tools,
}

impl on_store::Projector for Projector {
    async fn open(setup: &Setup, _: &str, tools: Tools) -> anyhow::Result<(Self, Backend)> {
        let config = MySqlConfig::from_url(&setup.url)?.prefix(&setup.sandbox).migrate(false);
        let backend = MySqlBackend::connect(config).await?;
        let commits = Commits::new(&setup.url, &setup.sandbox)?;
        Ok((Self { commits, tools }, backend.into()))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// Writes the rows and the position in one fenced transaction, so each event is counted exactly
    /// once even if nodes fail.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let mut tx = self.commits.pool.begin().await?;
        let mut position: usize = shard.load_in(&mut tx).await?.unwrap_or(0);
        tx.commit().await?;
        ownership.claimed(position);

        while let Some(batch) =
            shard.until_drain(self.tools.source.next_batch(index, position)).await
        {
            simulate_work(batch, &ownership).await;
            let mut tx = self.commits.pool.begin().await?;
            let events = batch.iter().map(|timed| &timed.event).collect();
            self.commits.insert(&mut tx, index, events).await?;
            position += batch.len();
            shard.save_in(&mut tx, position).await?;
            tx.commit().await?;
            ownership.saved(position);
        }
        ownership.drained();
        Ok(())
    }
}
