//! TTLs are limited by the store's `max_ttl` (I4), in virtual time.

use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, ElectionConfig, LockConfig, Node, Quorum, ShardConfig};

use crate::support::{Stopwatch, builder, node, within};

const LIMIT: Duration = Duration::from_secs(900);

fn store() -> MemoryStore {
    MemoryStore::builder().max_ttl(LIMIT).build()
}

#[tokio::test(start_paused = true)]
async fn leases_and_memberships_can_use_the_maximum_ttl() {
    let store = store();
    let a = builder(&store, "a").ttl(LIMIT).start().await.unwrap();
    let b = builder(&store, "b").ttl(LIMIT).start().await.unwrap();
    let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
    let shard = shards.next().await.unwrap();
    let term = a.election("e").campaign().await.unwrap();
    let held = a.lock("l").acquire().await.unwrap();
    for trust_left in [shard.trust_left(), term.trust_left(), held.trust_left()] {
        assert!(trust_left > Duration::from_secs(800), "{trust_left:?}");
    }
    store.link("a").cut();
    let watch = Stopwatch::start();
    let _next = within(1200.0, b.lock("l").acquire()).await.unwrap();
    assert!(watch.seconds() >= 900.0);
    assert!(held.token().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_ttl_above_the_store_limit_is_rejected() {
    let (store, above) = (store(), LIMIT + Duration::from_secs(1));
    let a = node(&store, "a").await;
    let lock = a.lock(LockConfig::new("l").ttl(above));
    let election = a.election(ElectionConfig::new("e").ttl(above));
    let start = builder(&store, "b").ttl(above).start();
    for error in [
        lock.acquire().await.unwrap_err().to_string(),
        election.campaign().await.unwrap_err().to_string(),
        start.await.unwrap_err().to_string(),
    ] {
        assert!(error.contains("200ms and 900s"), "{error}");
    }
}

/// The default limit still applies because earlier releases discard bus heartbeats with a longer
/// TTL and vote-based elections don't use the store's limit.
#[tokio::test(start_paused = true)]
async fn votes_and_heartbeats_on_the_bus_keep_the_default_limit() {
    let store = store();
    let by_vote = ElectionConfig::new("e").by_vote(Quorum::Live).ttl(LIMIT);
    let election = node(&store, "a").await.election(by_vote);
    let backend = Backend { members: None, ..store.connect("b") };
    let start = Node::builder("test").backend(backend).ttl(LIMIT).start();
    for error in
        [election.campaign().await.unwrap_err().to_string(), start.await.unwrap_err().to_string()]
    {
        assert!(error.contains("200ms and 30s"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn shards_are_rejected_if_the_planner_lease_would_exceed_the_limit() {
    let backend = Backend { locks: MemoryStore::new().connect("a").locks, ..store().connect("a") };
    let a = Node::builder("test").backend(backend).ttl(LIMIT).start();
    let error = a.await.unwrap().shards("orders").await.unwrap_err();
    assert!(error.to_string().contains("200ms and 30s"), "{error}");
}
