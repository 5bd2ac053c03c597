//! The work on Postgres, as a user of the library writes it. The rest of the demo observes it or
//! injects faults.

use coordinator_examples::Scratch;
use coordinator_node::{Backend, OwnedShard, WorkResult};
use coordinator_postgres::{PostgresBackend, SaveIn};
use sqlx::PgPool;

use super::stored_data;
use crate::on_store::{self, Setup, Tools, take_effort};

/// The state that the workers of all shards share.
pub(crate) struct Projector {
    pool: PgPool,
    tools: Tools,
}

impl on_store::Projector for Projector {
    async fn open(setup: &Setup, name: &str, tools: Tools) -> anyhow::Result<(Self, Backend)> {
        let scratch = Scratch::named(&setup.url, setup.sandbox.as_str())?;
        let config = scratch
            .config()?
            .migrate(false)
            .application_name(format!("coordinator demo {name}"));
        let backend = PostgresBackend::connect(config).await?;
        let pool = scratch.pool().clone();
        Ok((Self { pool, tools }, backend.into()))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// One transaction writes the rows and the position, and the database rejects it from a former
    /// owner. So each event counts exactly once, whatever happens to the nodes.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let mut tx = self.pool.begin().await?;
        let mut place: usize = shard.load_in(&mut tx).await?.unwrap_or(0);
        tx.commit().await?;
        ownership.claimed(place);
        while let Some(batch) = shard
            .until_drain(self.tools.source.next_batch(index, place))
            .await
        {
            take_effort(batch, &ownership).await;
            let mut tx = self.pool.begin().await?;
            stored_data::enter(&mut tx, index, place, batch).await?;
            place += batch.len();
            shard.save_in(&mut tx, place).await?;
            tx.commit().await?;
            ownership.saved(place);
        }
        ownership.drained();
        Ok(())
    }
}
