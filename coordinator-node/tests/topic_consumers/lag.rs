//! U31: the gauge and the warning for a consumer that is behind.

use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::ShardConfig;
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

use super::{ORDERS, durable, next, own, publish, remaining};
use crate::support::logs::Logs;
use crate::support::{node, pass};

/// Asserts the gauge, which is updated every second. A snapshot resets it, so a value that isn't
/// zero can only be read once.
#[track_caller]
pub(super) fn assert_lag(snapshotter: &Snapshotter, seconds: f64) {
    let mut metrics = snapshotter.snapshot().into_vec().into_iter();
    let found = metrics.find(|(key, ..)| key.key().name() == "coordinator_topic_lag_seconds");
    let Some((key, .., DebugValue::Gauge(lag))) = found else { panic!("no gauge") };
    let labels: Vec<_> = key.key().labels().map(|it| (it.key(), it.value())).collect();
    assert_eq!(labels, [("keyspace", "shipping")]);
    assert!((seconds - 1.1..=seconds + 0.1).contains(&lag.0), "{lag} instead of {seconds}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_handler_is_shown_and_logged_each_minute_and_a_quiet_topic_is_not() {
    let logs = Logs::capture();
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let a = durable(&MemoryStore::new(), "a").await;
    let (_shards, shard) = own(&a, 1).await;
    let mut orders = shard.consume(&ORDERS).await.unwrap();
    pass(100.0).await;
    assert_lag(&recorder.snapshotter(), 0.0);

    publish(&a, &["1"]).await;
    next(&mut orders).await.unwrap();
    pass(160.0).await;
    assert_lag(&recorder.snapshotter(), 160.0);
    let warning = ["topic consumer is behind", "keyspace=shipping", "topic=orders"];
    assert_eq!(logs.count(&warning), 3);

    pass(2.0).await;
    assert_eq!(next(&mut orders).await, None);
    pass(100.0).await;
    assert_lag(&recorder.snapshotter(), 0.0);
    assert_eq!(logs.count(&warning), 3);
}

/// U31.
#[tokio::test(start_paused = true)]
async fn a_backlog_counts_from_publication_whatever_the_stores_date() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let store = MemoryStore::new();
    store.skip_ahead(Duration::from_hours(5));
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["order"; 200]).await;
    pass(500.0).await;
    let mut orders = shard.consume(&ORDERS).await.unwrap();
    for _ in 0..100 {
        next(&mut orders).await.unwrap();
        pass(0.3).await;
    }
    assert_lag(&recorder.snapshotter(), 530.0);
}

/// U31.
#[tokio::test(start_paused = true)]
async fn the_lag_rises_through_restarts_and_ends_with_ownership() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let a = durable(&MemoryStore::new(), "a").await;
    publish(&a, &["bad"]).await;
    let sharded = a.bus().sharded(&ORDERS, String::clone);
    let work = tokio::spawn(a.sharding(ShardConfig::new("shipping", 4)).run(async move |shard| {
        shard.consume_sharded(&sharded).await?.next().await?;
        Err("a bug".into())
    }));
    for seconds in (10..=50).step_by(10) {
        pass(10.0).await;
        assert_lag(&recorder.snapshotter(), seconds.into());
    }
    pass(2.0).await;
    work.abort();
    pass(5.0).await;
    assert_lag(&recorder.snapshotter(), 0.0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_message_that_cannot_come_again_stops_counting() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    let mut orders = shard.consume(&ORDERS).await.unwrap();
    super::forget_mark(&store).await;
    publish(&node(&store, "script").await, &["not stored"]).await;
    next(&mut orders).await.unwrap();
    drop(orders);
    pass(10.0).await;
    assert_lag(&recorder.snapshotter(), 10.0);
    assert!(remaining(&shard).await.is_empty());
    pass(2.0).await;
    assert_lag(&recorder.snapshotter(), 0.0);
}
