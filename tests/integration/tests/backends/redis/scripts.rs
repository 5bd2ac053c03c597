//! Loading scripts that the server hasn't cached.

use coordinator_core::{FencingToken, ShardId};
use coordinator_harness::Redis;
use coordinator_redis::RedisConfig;
use futures_util::future::join_all;

use crate::redis::fixture::backend;

/// Unlimited retries can starve the request that would load the script.
#[tokio::test]
async fn each_request_in_a_burst_misses_the_script_cache_at_most_once() -> anyhow::Result<()> {
    const ROUNDS: u16 = 100;
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let backend = backend(RedisConfig::new(server.url()).cleanup(false)).await;
    let store = backend.checkpoints.expect("checkpoints");
    server.ask(&["CONFIG", "RESETSTAT"]).await?;
    let (group, keyspace) = ("g".into(), "k".into());
    let three_scripts = async |shard| {
        tokio::try_join!(
            store.store_time(&group),
            store.list(&group, &keyspace),
            store.load(&group, &keyspace, ShardId::new(shard), FencingToken::new(1)),
        )
    };
    for replies in join_all((0..ROUNDS).map(three_scripts)).await {
        replies?;
    }
    let misses = server.info("errorstats", "errorstat_NOSCRIPT").await?;
    let misses: u64 = misses.trim_start_matches("count=").parse()?;
    assert!(misses <= 3 * u64::from(ROUNDS), "{misses} misses");
    Ok(())
}
