//! Batched renewals of leases in different hash slots.

use std::time::Duration;

use coordinator_core::{Acquisition, Backend, Claim, ClaimId, Instance, Key, Renewal};
use coordinator_harness::redis::Cluster;
use coordinator_redis::{RedisBackend, RedisConfig};
use futures_util::future::join_all;

use crate::redis_topologies::fixture::client;

/// D4.
#[tokio::test]
async fn renewals_are_batched_per_hash_slot() -> anyhow::Result<()> {
    let Some(cluster) = Cluster::without_failover(1, &[]).await? else {
        return Ok(());
    };
    let config = RedisConfig::new(cluster.url()).client(client());
    let backend = RedisBackend::connect(config.trust_empty_store(true)).await?;
    let locks = Backend::from(backend).locks.expect("locks");
    let mut grants = Vec::new();
    for number in 0..300 {
        let key = Key::from(format!("g{}/lock/{number}", number % 3).as_str());
        let (instance, ttl) = (Instance::from_bytes([1; 16]), Duration::from_secs(30));
        let claim = Claim::new(key, "m".into(), instance, ClaimId::new(1), ttl);
        let Acquisition::Granted(token) = locks.acquire(&claim).await? else {
            panic!("the lease should be free");
        };
        grants.push((claim, token));
    }
    let server = &cluster.nodes()[0];
    // The first round loads the script.
    for _ in 0..2 {
        server.ask(&["CONFIG", "RESETSTAT"]).await?;
        let renewals = grants.iter().map(|(claim, token)| locks.renew(claim, *token));
        for renewal in join_all(renewals).await {
            assert_eq!(renewal?, Renewal::Renewed);
        }
    }
    let stats = server.info("commandstats", "cmdstat_evalsha").await?;
    let calls = stats.trim_start_matches("calls=").split(',').next();
    assert!(calls.expect("a count").parse::<u64>()? <= 50, "{stats}");
    Ok(())
}
