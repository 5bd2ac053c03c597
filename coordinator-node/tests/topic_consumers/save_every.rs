//! U33: a consumer that saves at most once per interval.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::core::{Group, Keyspace, ShardId};
use coordinator_node::{Incoming, OwnedShard, ShardConfig, TopicConsumer};
use tokio::time::{Instant, timeout};

use super::{ORDERS, durable, next, own, publish, remaining, remaining_for_successor};
use crate::support::fleet::until;
use crate::support::pass;

const HOUR: Duration = Duration::from_hours(1);

async fn consume(shard: &OwnedShard, interval: Duration) -> TopicConsumer<'_, String> {
    shard.consume(&ORDERS).await.unwrap().save_every(interval)
}

/// Reads the checkpoint without the shard, whose `load` would save it first.
pub(super) async fn stored(store: &MemoryStore) -> Option<String> {
    let checkpoints = store.connect("observer").checkpoints.unwrap();
    let (group, keyspace) = (Group::new("test"), Keyspace::new("shipping"));
    let stored = checkpoints.peek(&group, &keyspace, ShardId::new(0)).await.unwrap();
    stored?.position.map(|position| position.as_str().to_owned())
}

/// The start position precedes message number 1 (U37).
fn is_start(position: Option<String>) -> bool {
    position.is_some_and(|position| position.ends_with("-0"))
}

async fn next_cursor(consumer: &mut TopicConsumer<'_, String>) -> Option<String> {
    let Some(Incoming::Message(message)) = consumer.next().await.unwrap() else { panic!() };
    message.cursor.map(|cursor| cursor.to_string())
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_saved_once_per_interval() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["order"; 100]).await;
    let mut consumer = consume(&shard, Duration::from_secs(10)).await;
    let mut positions = Vec::new();
    for _ in 0..100 {
        next(&mut consumer).await.unwrap();
        pass(0.35).await;
        positions.extend(stored(&store).await);
    }
    positions.dedup();
    assert_eq!(positions.len(), 1 + 3, "the start position and three saves: {positions:?}");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_interval_saves_while_the_handler_is_busy_or_the_loop_waits() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2"]).await;
    let mut consumer = consume(&shard, Duration::from_secs(10)).await;
    let first = next_cursor(&mut consumer).await;
    let second = next_cursor(&mut consumer).await;
    pass(9.0).await;
    assert!(is_start(stored(&store).await));
    pass(100.0).await;
    assert_eq!(stored(&store).await, first);
    timeout(Duration::from_secs(11), consumer.next()).await.unwrap_err();
    assert_eq!(stored(&store).await, second);
}

/// U33.
#[tokio::test(start_paused = true)]
async fn the_next_loop_starts_with_the_unfinished_message() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2", "3", "4", "5"]).await;
    let mut left_open = consume(&shard, Duration::MAX).await;
    next(&mut left_open).await;
    assert_eq!(next(&mut left_open).await.unwrap(), "2");

    let mut consumer = consume(&shard, HOUR).await;
    assert_eq!(next(&mut consumer).await.unwrap(), "2");
    let third = next_cursor(&mut consumer).await;
    consumer.save().await.unwrap();
    assert_eq!(stored(&store).await, third);

    let fourth = next_cursor(&mut consumer).await;
    next(&mut consumer).await;
    drop(consumer);
    pass(1.0).await;
    assert_eq!(stored(&store).await, fourth);
    assert_eq!(remaining(&shard).await, ["5"]);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_handoff_repeats_no_handled_message() {
    for (asks_again, expected) in [(true, &["3"][..]), (false, &["2", "3"])] {
        let store = MemoryStore::new();
        let a = durable(&store, "a").await;
        publish(&a, &["1", "2", "3"]).await;
        let sharding = a.sharding(ShardConfig::new("shipping", 1));
        tokio::spawn(sharding.run(async move |shard| {
            let mut consumer = consume(&shard, HOUR).await;
            consumer.next().await?;
            consumer.next().await?;
            shard.draining().await;
            if asks_again {
                assert!(consumer.next().await?.is_none());
            }
            Ok(())
        }));
        pass(60.0).await;
        assert!(is_start(stored(&store).await));
        a.shutdown().await.unwrap();
        assert_eq!(remaining_for_successor(&store).await, expected);
    }
}

/// U33.
#[tokio::test(start_paused = true)]
async fn giving_up_the_shard_waits_for_the_save() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2"]).await;
    let mut consumer = consume(&shard, HOUR).await;
    next(&mut consumer).await;
    next(&mut consumer).await;
    drop(consumer);
    drop((shard, shards));
    assert_eq!(remaining_for_successor(&store).await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_save_holds_back_the_next_message() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2", "3"]).await;
    let mut consumer = consume(&shard, Duration::from_millis(500)).await;
    next(&mut consumer).await;
    next(&mut consumer).await;
    store.link("a").cut();
    pass(0.6).await;
    timeout(Duration::from_millis(500), consumer.next()).await.unwrap_err();
    store.link("a").heal();
    assert_eq!(next(&mut consumer).await.unwrap(), "3");
}

/// N6.
#[tokio::test(start_paused = true)]
async fn failures_skip_nothing_and_do_not_back_off_while_the_position_moves() {
    for interval in [Duration::ZERO, HOUR] {
        let a = durable(&MemoryStore::new(), "a").await;
        let texts: Vec<_> = (0..100).map(|number| number.to_string()).collect();
        publish(&a, &texts.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let seen = attempts.clone();
        let sharded = a.bus().sharded(&ORDERS, |_| "key");
        let started = Instant::now();
        tokio::spawn(a.sharding(ShardConfig::new("shipping", 2)).run(async move |shard| {
            let mut orders = shard.consume_sharded(&sharded).await?.save_every(interval);
            while let Some(Incoming::Message(order)) = orders.next().await? {
                let mut seen = seen.lock().unwrap();
                let fails = order.payload.ends_with('5') && !seen.contains(&order.payload);
                seen.push(order.payload);
                if fails {
                    return Err("a timeout".into());
                }
            }
            Ok(())
        }));
        until(|| attempts.lock().unwrap().last() == texts.last()).await;
        assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
        let mut attempts = attempts.lock().unwrap().clone();
        assert_eq!(attempts.len(), 110);
        attempts.dedup();
        assert_eq!(attempts, texts);
    }
}
