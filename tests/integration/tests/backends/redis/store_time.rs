//! The clock that schedules use, and the time of the last data loss (I7).

use std::time::Duration;

use coordinator_core::{Backend, StoreTime};
use coordinator_harness::Redis;
use coordinator_harness::redis::Cluster;
use coordinator_redis::RedisConfig;

use crate::redis::fixture::{backend, until};

/// Reads the store's time, waiting for the backend to reconnect if necessary.
async fn time(backend: &Backend) -> StoreTime {
    let checkpoints = backend.checkpoints.as_ref().expect("checkpoints");
    let read = async || checkpoints.store_time(&"g".into()).await;
    until("the store responds", async || read().await.is_ok()).await;
    read().await.expect("a reply").expect("a time")
}

/// The backend holds no leases, so it must detect the restart when it reads the time.
#[tokio::test]
async fn loading_a_snapshot_moves_intact_since_and_polling_writes_nothing() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let backend = backend(RedisConfig::new(server.url()).cleanup(false)).await;
    server.ask(&["SAVE"]).await?;
    let before = time(&backend).await;
    server.crash().await?;
    server.start_again().await?;
    let after = time(&backend).await;
    assert!(after.intact_since > Some(before.unix_millis));

    // There are no replicas, so this makes every write fail.
    server.ask(&["CONFIG", "SET", "min-replicas-to-write", "1"]).await?;
    assert_eq!(time(&backend).await.intact_since, after.intact_since);
    let checkpoints = backend.checkpoints.expect("checkpoints");
    checkpoints.list(&"g".into(), &"k".into()).await?;
    Ok(())
}

/// Group `g` has no members or leases, as if they were in another store.
#[tokio::test]
async fn a_cluster_keeps_an_identity_for_a_week_after_it_was_last_read() -> anyhow::Result<()> {
    const IDENTITY: &str = "{coordinator:g}:identity:";
    let Some(cluster) = Cluster::start(1, &[]).await? else {
        return Ok(());
    };
    let node = &cluster.nodes()[0];
    let ask = async |command: &[&str]| node.ask(command).await.expect("a reply").text();
    let config = RedisConfig::new(cluster.url()).trust_empty_store(true);
    time(&backend(config.clone().cleanup(false)).await).await;
    let (tags, tag) = ("{coordinator:}:tags:", "{coordinator:g}");
    let janitor = backend(config.clean_every(Duration::ZERO)).await;
    // The janitor claims the tag for the second time only after it has finished the first cleanup.
    for _ in 0..2 {
        ask(&["ZADD", tags, "0", tag]).await;
        let is_claimed = async || ask(&["ZSCORE", tags, tag]).await != "0";
        until("the tag is claimed", is_claimed).await;
    }
    assert_eq!(ask(&["HEXISTS", IDENTITY, "read_at"]).await, "1");
    assert_eq!(time(&janitor).await.intact_since, None);

    let eight_days_back = format!("-{}", Duration::from_hours(8 * 24).as_micros());
    ask(&["HINCRBY", IDENTITY, "read_at", &eight_days_back]).await;
    let is_deleted = async || ask(&["EXISTS", IDENTITY]).await == "0";
    until("the identity is deleted", is_deleted).await;
    Ok(())
}
