//! U33: the consumer of Python and Node, which fetches in batches.

use std::future::pending;
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::__private::ReadAhead;
use coordinator_node::{Incoming, OwnedShard};
use futures_util::FutureExt as _;
use metrics_util::debugging::DebuggingRecorder;

use super::lag::assert_lag;
use super::save_every::stored;
use super::{ORDERS, durable, own, publish, remaining};
use crate::support::logs::Logs;
use crate::support::pass;

const INTERVAL: Duration = Duration::from_secs(10);

/// Opens a consumer, and fetches its first batch. Returns each message's checkpoint.
async fn open(shard: &OwnedShard, interval: Duration) -> (ReadAhead, Vec<String>) {
    let mut consumer = ReadAhead::open(shard, &ORDERS.untyped(), interval).await.unwrap();
    pass(0.1).await;
    let batch = consumer.fetch(shard, pending()).await.unwrap().unwrap();
    let checkpoints = batch.into_iter().map(|incoming| {
        let Incoming::Message(message) = incoming else { panic!("{incoming:?}") };
        format!("\"{}\"", message.cursor.unwrap())
    });
    (consumer, checkpoints.collect())
}

#[tokio::test(start_paused = true)]
async fn the_timer_saves_the_message_before_the_current_one() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2", "3", "4", "5"]).await;
    let (mut consumer, checkpoints) = open(&shard, INTERVAL).await;
    assert_eq!(checkpoints.len(), 5);
    for _ in 0..3 {
        assert!(consumer.advance(&shard));
    }
    pass(11.0).await;
    assert_eq!(stored(&store).await.unwrap(), checkpoints[1]);
    drop(consumer);
    assert_eq!(remaining(&shard).await, ["3", "4", "5"]);
}

#[tokio::test(start_paused = true)]
async fn no_message_starts_while_a_save_is_overdue() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2", "3"]).await;
    let (mut consumer, checkpoints) = open(&shard, Duration::from_secs(1)).await;
    assert!(consumer.advance(&shard) && consumer.advance(&shard));
    // The timer's task hasn't had a chance to run when this returns.
    tokio::time::advance(Duration::from_secs(1)).now_or_never();
    assert!(!consumer.advance(&shard));
    assert!(consumer.fetch(&shard, pending()).await.unwrap().unwrap().is_empty());
    assert_eq!(stored(&store).await.unwrap(), checkpoints[1]);
    assert!(consumer.advance(&shard));
    assert_eq!(consumer.unread(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_save_a_message_that_was_only_fetched() {
    let a = durable(&MemoryStore::new(), "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2", "3"]).await;
    let (mut consumer, _) = open(&shard, INTERVAL).await;
    assert!(consumer.advance(&shard));
    // Neither of these starts message 2.
    assert!(consumer.fetch(&shard, pending()).await.unwrap().is_some());
    assert!(consumer.fetch(&shard, async {}).await.unwrap().is_none());
    drop(consumer);
    assert_eq!(remaining(&shard).await, ["2", "3"]);
}

/// U26.
#[tokio::test(start_paused = true)]
async fn without_an_interval_a_batch_has_one_message() {
    let a = durable(&MemoryStore::new(), "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "2"]).await;
    assert_eq!(open(&shard, Duration::ZERO).await.1.len(), 1);
}

/// U31.
#[tokio::test(start_paused = true)]
async fn the_lag_is_the_age_of_the_current_message() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let a = durable(&MemoryStore::new(), "a").await;
    let (_shards, shard) = own(&a, 1).await;
    for text in ["1", "2", "3"] {
        publish(&a, &[text]).await;
        pass(100.0).await;
    }
    let (mut consumer, _) = open(&shard, INTERVAL).await;
    assert!(consumer.advance(&shard) && consumer.advance(&shard));
    pass(5.0).await;
    // A keyspace's first consumer takes a second to start.
    assert_lag(&recorder.snapshotter(), 206.1);
}

#[tokio::test(start_paused = true)]
async fn the_skip_command_names_the_current_message_which_is_saved_once_it_is_handled() {
    let logs = Logs::capture();
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1", "bad", "3"]).await;
    let (mut consumer, checkpoints) = open(&shard, INTERVAL).await;
    assert!(consumer.advance(&shard));
    for _ in 0..3 {
        assert!(consumer.advance(&shard));
        drop(consumer);
        consumer = open(&shard, INTERVAL).await.0;
    }
    let command = format!("--if-at '{}' --to '{}'", checkpoints[0], checkpoints[1]);
    assert_eq!(logs.count(&[&command]), 1);

    assert!(consumer.advance(&shard));
    assert!(!consumer.advance(&shard));
    consumer.fetch(&shard, pending()).await.unwrap();
    assert_eq!(stored(&store).await.unwrap(), checkpoints[1]);
}
