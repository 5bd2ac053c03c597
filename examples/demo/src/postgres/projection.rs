//! The application code for Postgres. The rest of the demo observes it and injects faults.

use coordinator_examples::Scratch;
use coordinator_node::{Backend, OwnedShard, WorkResult};
use coordinator_postgres::{PostgresBackend, SaveIn};
use sqlx::PgPool;

use super::stored_data;
use crate::on_store::{self, Setup, Tools, simulate_work};

/// State shared by all shard workers.
pub(crate) struct Projector {
    pool: PgPool,
    tools: Tools,
}

impl on_store::Projector for Projector {
    async fn open(setup: &Setup, name: &str, tools: Tools) -> anyhow::Result<(Self, Backend)> {
        let scratch = Scratch::named(&setup.url, setup.sandbox.as_str())?;
        let config =
            scratch.config()?.migrate(false).application_name(format!("coordinator demo {name}"));
        let backend = PostgresBackend::connect(config).await?;
        let pool = scratch.pool().clone();
        Ok((Self { pool, tools }, backend.into()))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// Writes the rows and the position in one fenced transaction, so each event is counted exactly
    /// once even if nodes fail.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let mut tx = self.pool.begin().await?;
        let mut position: usize = shard.load_in(&mut tx).await?.unwrap_or(0);
        tx.commit().await?;
        ownership.claimed(position);

        while let Some(batch) =
            shard.until_drain(self.tools.source.next_batch(index, position)).await
        {
            simulate_work(batch, &ownership).await;
            let mut tx = self.pool.begin().await?;
            stored_data::write_batch(&mut tx, index, batch).await?;
            position += batch.len();
            shard.save_in(&mut tx, position).await?;
            tx.commit().await?;
            ownership.saved(position);
        }
        ownership.drained();
        Ok(())
    }
}
