//! Records side effects in a hash using fenced writes.

use std::collections::BTreeMap;

use coordinator_integration::effects::{EVENTS, Effect, key};
use coordinator_servers::RedisConnection;

use super::{SHARDS, Sandbox, Tested};
use crate::redis_faults::on_servers::effects::Effects;

/// The hash that holds the effects.
pub(crate) struct Projection {
    server: String,
    hash: String,
}

impl Effects for Projection {
    const EVENTS: u64 = EVENTS * SHARDS as u64;

    /// Application writes also go through the proxy, so those sent before a partition arrive after
    /// it heals.
    fn command(sandbox: &Sandbox, url: &str) -> String {
        let hash = hash(sandbox);
        format!("effects k {SHARDS} to={hash} store={url} drain=1000")
    }

    async fn set_up(sandbox: &Sandbox) -> Tested<Self> {
        let (server, hash) = (sandbox.server().to_owned(), hash(sandbox));
        Ok(Self { server, hash })
    }

    async fn count(&self) -> Tested<u64> {
        Ok(self.stored()?.values().map(|effect| effect.count).sum())
    }

    async fn progress(&self) -> Tested<String> {
        Ok(format!("only {}", self.count().await?))
    }

    async fn assert_exact(&self) -> Tested {
        assert_eq!(self.stored()?, expected());
        Ok(())
    }
}

impl Projection {
    fn stored(&self) -> Tested<BTreeMap<String, Effect>> {
        let found = RedisConnection::to(&self.server)?.ask(&["HGETALL", &self.hash])?;
        let pairs = found.list().as_chunks::<2>().0.iter();
        let read = pairs.map(|pair| {
            let effect = pair[1].text().parse().map_err(anyhow::Error::msg)?;
            Ok((pair[0].text(), effect))
        });
        read.collect()
    }
}

fn hash(sandbox: &Sandbox) -> String {
    format!("{}:effects", sandbox.name())
}

/// Returns the effects that a single process would have produced.
fn expected() -> BTreeMap<String, Effect> {
    let mut effects = BTreeMap::<_, Effect>::new();
    for shard in 0..u16::try_from(SHARDS).unwrap() {
        for number in 1..=EVENTS {
            let effect = effects.entry(key(shard, number)).or_default();
            *effect = effect.and(number);
        }
    }
    effects
}
