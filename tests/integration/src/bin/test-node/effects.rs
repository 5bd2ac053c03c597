//! The `effects` command, which writes event effects and the shard's position to Redis in one
//! fenced, atomic step.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_integration::effects::{EVENTS, Effect, key};
use coordinator_node::{BoxError, Node, OwnedShard};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_servers::RedisConnection;

use crate::command::Command;
use crate::{print_line, shards};

/// Runs this node's shards, applying their events in small batches.
///
/// Settings: `to` (the target hash), `store` (the application's Redis URL) and `drain`.
pub(crate) async fn run(node: Node, command: Command) -> Result<(), BoxError> {
    let store = command.text("store").ok_or("`effects` requires `store=URL`")?;
    let target = Target {
        url: store.to_owned(),
        hash: command.text("to").ok_or("`effects` requires `to=HASH`")?.to_owned(),
        backend: RedisBackend::connect(RedisConfig::from_url(store)?).await?,
    };
    let config = shards::config(&command)?.restart_at_most(Duration::from_millis(500));
    node.sharding(config).run(move |shard| apply(shard, target.clone())).await?;
    Ok(())
}

/// The hash that stores the effects.
#[derive(Debug, Clone)]
struct Target {
    url: String,
    hash: String,
    backend: RedisBackend,
}

async fn apply(shard: OwnedShard, target: Target) -> Result<(), BoxError> {
    let number = shard.id().get();
    print_line(format_args!("applies {number}"));
    // Loading the checkpoint fences out previous owners, so they can't modify the effects that we
    // read next.
    let mut reached: u64 = shard.load().await?.unwrap_or(0);
    let mut effects = target.read().await?;
    while reached < EVENTS && shard.tick(Duration::from_millis(15)).await {
        let upto = (reached + 3).min(EVENTS);
        let mut changed = BTreeMap::new();
        for event in reached + 1..=upto {
            let key = key(number, event);
            let effect = effects.entry(key.clone()).or_default();
            *effect = effect.and(event);
            changed.insert(key, effect.to_string());
        }
        shard.token()?;
        let writes = target.backend.fenced_with_position(&shard, upto);
        writes.hset(&target.hash, changed).apply().await?;
        reached = upto;
    }
    shard.draining().await;
    Ok(())
}

impl Target {
    /// Reads all effects.
    async fn read(&self) -> Result<BTreeMap<String, Effect>, BoxError> {
        let (url, hash) = (self.url.clone(), self.hash.clone());
        let read = move || RedisConnection::to(&url)?.ask(&["HGETALL", &hash]);
        let found = tokio::task::spawn_blocking(read).await??;
        let pairs = found.list().as_chunks::<2>().0.iter();
        let read = pairs.map(|pair| Ok((pair[0].text(), pair[1].text().parse()?)));
        read.collect()
    }
}
