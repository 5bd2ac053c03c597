//! The application code for Redis. The rest of the demo observes it and injects faults.

use coordinator_examples::Space;
use coordinator_node::{Backend, OwnedShard, WorkResult};
use coordinator_redis::RedisBackend;

use super::stored_data::Keys;
use crate::on_store::{self, Setup, Tools, simulate_work};

/// State shared by all shard workers.
pub(crate) struct Projector {
    redis: RedisBackend,
    client: redis::Client,
    tools: Tools,
}

impl on_store::Projector for Projector {
    async fn open(setup: &Setup, _: &str, tools: Tools) -> anyhow::Result<(Self, Backend)> {
        let space = Space::named(&setup.url, setup.sandbox.as_str())?;
        let redis = RedisBackend::connect(space.config()?).await?;
        let client = space.client().clone();
        let backend = redis.clone().into();
        Ok((Self { redis, client, tools }, backend))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// Updates the data and the position in one fenced write, so each event is counted exactly once
    /// even if nodes fail.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let keys = Keys::of(&self.redis, index);
        // Load the checkpoint first so that former owners are fenced out before we read the totals.
        let mut position: usize = shard.load().await?.unwrap_or(0);
        let mut totals = keys.totals(&self.client).await?;
        ownership.claimed(position);

        while let Some(batch) =
            shard.until_drain(self.tools.source.next_batch(index, position)).await
        {
            simulate_work(batch, &ownership).await;
            let next_position = position + batch.len();
            let writes = self.redis.fenced_with_position(&shard, next_position);
            keys.write_batch(writes, &mut totals, batch).apply().await?;
            position = next_position;
            ownership.saved(position);
        }
        ownership.drained();
        Ok(())
    }
}
