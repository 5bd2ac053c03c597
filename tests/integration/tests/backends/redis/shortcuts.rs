//! Situations in which a store looks safe to use, but isn't. In each one, the process that knows
//! better is cut off or gone, so only the default quarantine prevents an overlap or a second run.

use std::time::Duration;

use coordinator_core::{LockError, StoreChange};
use coordinator_harness::Redis;
use coordinator_redis::RedisConfig;
use tokio::time::Instant;

use crate::redis::fixture::{Locks, PERSISTENT, backend, claim, grant, locks, until};

const MAX_TTL: Duration = Duration::from_secs(1);

fn config(server: &Redis) -> RedisConfig {
    RedisConfig::new(server.url()).max_ttl(MAX_TTL)
}

/// Waits until the server has been running for longer than `max_ttl`.
async fn until_old(server: &Redis) {
    let uptime = async || server.info("server", "uptime_in_seconds").await.expect("a reply");
    let is_old =
        async || uptime().await.parse().is_ok_and(|seconds: u64| seconds > MAX_TTL.as_secs());
    until("the server is old", is_old).await;
}

/// Acquires `x` and disconnects. Returns a time until which the holder may rely on the lease.
async fn hold_and_disappear(server: &Redis) -> Instant {
    let (holder, requested_at) = (locks(config(server)).await, Instant::now());
    grant(&holder, &claim("x", 1, MAX_TTL)).await;
    requested_at + MAX_TTL
}

async fn initialize(server: &Redis) -> Locks {
    locks(config(server).trust_empty_store(true)).await
}

/// Asserts that a new process with default settings can't acquire `x` before `trusted_until`.
async fn assert_no_overlap(server: &Redis, trusted_until: Instant) {
    let rival = locks(config(server)).await;
    until("the lease is granted", async || match rival.acquire(&claim("x", 2, MAX_TTL)).await {
        Err(LockError::Quarantined { .. }) => false,
        outcome => outcome.map(|_| true).expect("a reply"),
    })
    .await;
    assert!(Instant::now() >= trusted_until, "two holders");
}

/// I2, I5: a long uptime doesn't prove that an empty store is new, and neither does the promise.
#[tokio::test]
async fn an_old_server_is_quarantined_after_a_flush() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    initialize(&server).await.change_store(StoreChange::Lossless(true)).await?;
    until_old(&server).await;
    let trusted_until = hold_and_disappear(&server).await;
    server.ask(&["FLUSHALL"]).await?;
    assert_no_overlap(&server, trusted_until).await;
    Ok(())
}

/// I2, I7: the copy has been running for longer than `max_ttl`, and has no lease on record. Neither
/// shortens the quarantine.
#[tokio::test]
async fn a_quarantine_starts_when_a_long_running_copy_is_first_used() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let copy = Redis::replica_of(&server, server.port(), &[]).await?;
    initialize(&server).await;
    copy.until_caught_up(&server).await?;
    copy.promote().await?;
    until_old(&copy).await;
    let trusted_until = hold_and_disappear(&server).await;
    assert_no_overlap(&copy, trusted_until).await;
    Ok(())
}

/// I2, J3: the server loads a stale append-only file, and still reports `appendfsync always`. A
/// schedule treats everything that was due before `intact_since` as unknown.
#[tokio::test]
async fn a_durable_server_that_restarts_from_a_backup_is_not_intact() -> anyhow::Result<()> {
    let Some(server) = Redis::start(PERSISTENT).await? else {
        return Ok(());
    };
    initialize(&server).await;
    // The file stops here, like a backup that is restored later.
    server.ask(&["CONFIG", "SET", "appendonly", "no"]).await?;
    let trusted_until = hold_and_disappear(&server).await;
    let time = async || {
        let checkpoints = backend(config(&server)).await.checkpoints;
        let time = checkpoints.expect("checkpoints").store_time(&"g".into()).await;
        time.expect("a reply").expect("a time")
    };
    let last_run = time().await;
    server.restart().await?;
    assert_eq!(server.ask(&["DBSIZE"]).await?.text(), "1", "only the identity");
    assert_no_overlap(&server, trusted_until).await;
    assert!(time().await.intact_since >= Some(last_run.unix_millis));
    Ok(())
}
