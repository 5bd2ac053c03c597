//! Checks that clients don't bypass the proxies, for example by following a redirect.

use std::time::Instant;

use anyhow::{Result, ensure};
use coordinator_node::ShardConfig;

use super::shards::next;
use crate::fleet::Fleet;

/// Far more than the discovery traffic, which passes the proxies even if requests don't.
const CHECKPOINT_BYTES: u16 = 60_000;

pub(crate) async fn requests_are_delayed(fleet: &Fleet) -> Result<()> {
    let node = fleet.start(fleet.builder("a")).await?;
    let mut shards = node.shards(ShardConfig::new("orders", 1)).await?;
    let shard = next(&mut shards).await?;
    let (before, began) = (fleet.server.proxied_bytes(), Instant::now());
    shard.save("x".repeat(CHECKPOINT_BYTES.into())).await?;
    let (proxied, elapsed) = (fleet.server.proxied_bytes() - before, began.elapsed());
    ensure!(proxied >= CHECKPOINT_BYTES.into(), "only {proxied} bytes passed the proxies");
    ensure!(elapsed >= fleet.round_trip, "a save took only {elapsed:?}");
    Ok(())
}
