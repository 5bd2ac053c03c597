//! Hosts that accept connections but never reply. The client timeouts exceed the test timeout, so
//! waiting for such a host fails the test.

use std::future::pending;
use std::sync::Arc;

use coordinator_core::{Backend, LockBackend};
use coordinator_harness::Redis;
use coordinator_harness::redis::{Cluster, SENTINEL_NAME, Sentinels};
use coordinator_redis::{RedisBackend, RedisConfig};
use tokio::time::timeout;

use crate::redis_faults::kit::{Fake, LONG, Sandbox, Tested, ms, until_answer, wanted_client};

async fn dead_host() -> Tested<Fake> {
    let silent = Fake::serve(async |client| {
        let _open = client;
        pending().await
    });
    Ok(silent.await?)
}

async fn connect(server: &Redis, url: &str) -> Tested<Arc<dyn LockBackend>> {
    let config = RedisConfig::from_url(&Sandbox::on(wanted_client(), server).at(url))?;
    let config = config.connect_timeout(LONG * 100).response_timeout(LONG * 100);
    let config = config.accept_split_brain(true);
    let backend = Backend::from(timeout(LONG, RedisBackend::connect(config)).await??);
    Ok(backend.locks.expect("locks"))
}

/// Waits for the new primary to respond. Each attempt has a timeout, like a renewal, because
/// requests to the suspended server never complete.
async fn until_served(locks: &Arc<dyn LockBackend>) -> Tested {
    until_answer(true, "the new primary replies", async || {
        let read = timeout(ms(200), locks.holder(&"g/lock/x".into())).await;
        Ok(matches!(read, Ok(Ok(_))))
    })
    .await
}

#[tokio::test]
async fn a_dead_host_delays_neither_the_start_nor_a_failover() -> Tested {
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let (replica, dead) =
        (Redis::replica_of(&primary, primary.port(), &[]).await?, dead_host().await?);
    let hosts = format!("@{},{},", dead.address(), primary.address());
    let locks = connect(&primary, &replica.url().replace('@', &hosts)).await?;
    primary.freeze().await?;
    replica.promote().await?;
    until_served(&locks).await
}

#[tokio::test]
async fn neither_a_dead_sentinel_nor_the_frozen_primary_hides_a_failover() -> Tested {
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let (replica, dead) =
        (Redis::replica_of(&primary, primary.port(), &[]).await?, dead_host().await?);
    let sentinels = Sentinels::of(&primary, 1, LONG * 100).await?;
    let url = sentinels.url(&primary).replace('@', &format!("@{},", dead.address()));
    let locks = connect(&primary, &url).await?;
    primary.freeze().await?;
    until_answer(true, "the Sentinel starts a failover", async || {
        Ok(sentinels.all()[0].ask(&["SENTINEL", "FAILOVER", SENTINEL_NAME]).await.is_ok())
    })
    .await?;
    sentinels.until_primary(replica.port()).await?;
    until_served(&locks).await
}

/// A topology refresh queries only five nodes, so it must find the live seed even if most seeds are
/// unresponsive.
#[tokio::test]
async fn one_live_seed_among_many_is_enough() -> Tested {
    let Some(cluster) = Cluster::start(1, &[]).await? else {
        return Ok(());
    };
    let mut dead = Vec::new();
    for _ in 0..20 {
        dead.push(dead_host().await?);
    }
    let hosts: Vec<_> = dead.iter().map(|host| host.address().to_string()).collect();
    let url = cluster.url().replace('@', &format!("@{},", hosts.join(",")));
    until_served(&connect(&cluster.nodes()[0], &url).await?).await
}
