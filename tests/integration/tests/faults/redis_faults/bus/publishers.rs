//! Concurrent starts and repeated reconnects.

use std::time::Instant;

use coordinator_harness::Proxy;
use coordinator_node::connect;
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::redis_faults::kit::{
    LONG, Member, Sandbox, Store as _, Tested, got, ms, rise, until_live,
};

/// B14, I4: 24 clients connect to a new namespace concurrently and agree on its identity.
#[tokio::test]
async fn b14_concurrent_first_connections_agree_on_the_store_id() -> Tested {
    for sandbox in Sandbox::each() {
        let url = sandbox.url();
        let connects = (0..24).map(|_| connect(&url));
        let backends = timeout(LONG * 2, try_join_all(connects)).await??;
        let stores: Vec<_> = backends
            .iter()
            .filter_map(|backend| backend.locks.as_ref().map(|locks| locks.store()))
            .collect();
        assert_eq!(stores.len(), 24);
        assert!(stores.iter().all(|store| *store == stores[0]), "{stores:?}");
    }
    Ok(())
}

/// B13: 100 reconnects don't leak connections or duplicate messages.
#[tokio::test]
async fn b13_reconnects_cause_no_leaks_or_duplicates() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let proxy = Proxy::before(sandbox.server()).await?;
        let mut publisher = Member::start("p", &sandbox.url(), LONG, &[])?;
        publisher.until("ready").await?;
        let mut subscriber = Member::start("s", &sandbox.through(&proxy), LONG, &["subscribe t"])?;
        subscriber.until("subscribed").await?;
        let connected = async || -> Tested<usize> {
            Ok(server.info("clients", "connected_clients").await?.parse()?)
        };
        let before = connected().await?;
        for round in 0..100_u64 {
            proxy.reset_all().await;
            publisher.send(&format!("publish t 1 from={round}"))?;
            publisher.until("published t all").await?;
        }
        // Check that the subscription is live again and all old connections are closed.
        until_live(&mut publisher, &mut subscriber, 100).await?;
        let numbers = got(&mut subscriber, "t").await;
        rise(&numbers);
        let deadline = Instant::now() + LONG;
        while connected().await? > before {
            anyhow::ensure!(
                Instant::now() < deadline,
                "{} connections, up from {before}",
                connected().await?
            );
            tokio::time::sleep(ms(20)).await;
        }
    }
    Ok(())
}
