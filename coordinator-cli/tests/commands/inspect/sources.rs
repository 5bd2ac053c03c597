//! The commands that clear the record of what a keyspace consumes (C10).

use coordinator_core::{FencingToken, Position, Routing, ShardId, StoredCheckpoint};
use coordinator_node::ShardConfig;
use serde_json::json;

use crate::inspect::fixture::{Fleet, GROUP, with_timeout};

/// Writes the record as a consumer of the topic `news` does. SQLite has no durable bus to consume.
async fn record(fleet: &Fleet, keyspace: &str) {
    let store = coordinator_node::connect(&fleet.url).await.unwrap().checkpoints.unwrap();
    let name = format!("coordinator:source:{:016x}", Routing::Xxh3.hash(keyspace.as_bytes()));
    let (group, name, shard) = (GROUP.into(), name.into(), ShardId::new(0));
    let old = store.peek(&group, &name, shard).await.unwrap().unwrap_or_default();
    let new = StoredCheckpoint {
        fence: FencingToken::new(old.fence.get() + 1),
        position: Some(Position::new(format!("{keyspace}\ttopic\tnews\n"))),
    };
    assert!(store.replace(&group, &name, shard, &new).await.unwrap());
}

#[tokio::test]
async fn forget_source_keeps_the_positions() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    record(&fleet, "orders").await;
    fleet
        .assert_outputs(&[
            ("checkpoint forget-source order", 1, "orders"),
            ("checkpoint forget-source orders", 0, "forgot that `orders` consumes topic `news`"),
            ("checkpoint forget-source orders", 0, "has no recorded source"),
        ])
        .await;
    record(&fleet, "orders").await;
    fleet.until_positions(&["a"; 4]).await;
    assert_eq!(
        fleet.json("checkpoint forget-source orders").await,
        json!({"keyspace": "orders", "previous": "topic `news`"})
    );
}

#[tokio::test]
async fn only_replacing_every_position_forgets_the_source() {
    let fleet = Fleet::new();
    let a = fleet.worker("a").await;
    let mut single = a.shards(ShardConfig::new("single", 1)).await.unwrap();
    drop(with_timeout(single.next()).await);
    drop(single);
    a.shutdown().await.unwrap();
    let placement = fleet.builder("admin").operator().await.unwrap().placement();
    for (keyspace, line, forgets) in [
        ("orders", "checkpoint reset orders/1 --to 5", false),
        ("orders", "checkpoint reset --all orders --to 5", true),
        ("orders", "resize orders --count 8 --inherit-positions", false),
        ("orders", "resize orders --count 2 --keep-positions", false),
        ("orders", "resize orders --count 3 --from 5", true),
        ("single", "checkpoint reset single/0 --to 5", true),
        ("single", "checkpoint reset single/0 --if-at 5 --to 6", false),
        ("new", "checkpoint reset new/0 --to 5 --new-shards 2", false),
        ("new", "checkpoint reset --all new --to 5 --new-shards 2", true),
    ] {
        record(&fleet, keyspace).await;
        fleet.assert_output(line, 0, "").await;
        assert_eq!(placement.forget_source(keyspace).await.unwrap().is_none(), forgets, "{line}");
    }
}
