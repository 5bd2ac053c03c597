//! The work on Redis, as a user of the library writes it. The rest of the demo observes it or
//! injects faults.

use coordinator_examples::Space;
use coordinator_node::{Backend, OwnedShard, WorkResult};
use coordinator_redis::RedisBackend;

use super::stored_data::Keys;
use crate::on_store::{self, Setup, Tools, take_effort};

/// The state that the workers of all shards share.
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
        let projector = Self {
            redis,
            client,
            tools,
        };
        Ok((projector, backend))
    }

    fn tools(&self) -> &Tools {
        &self.tools
    }

    /// The server writes the data and the position atomically, and rejects the write from a former
    /// owner. So each event counts exactly once, whatever happens to the nodes.
    async fn project(&self, shard: OwnedShard) -> WorkResult {
        let ownership = self.tools.begin(&shard)?;
        let index = usize::from(shard.id().get());
        let keys = Keys::of(&self.redis, index);
        // Loading claims the shard, so no former owner can change the data that is read afterwards.
        let mut place: usize = shard.load().await?.unwrap_or(0);
        let mut totals = keys.totals(&self.client).await?;
        ownership.claimed(place);
        while let Some(batch) = shard
            .until_drain(self.tools.source.next_batch(index, place))
            .await
        {
            take_effort(batch, &ownership).await;
            let upto = place + batch.len();
            let writes = self.redis.fenced_with_position(&shard, upto);
            keys.enter(writes, &mut totals, batch).apply().await?;
            place = upto;
            ownership.saved(place);
        }
        ownership.drained();
        Ok(())
    }
}
