//! How `reshard_interval` protects a dense fleet from a process that keeps restarting (S6).

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{Node, ShardConfig};

use crate::support::{node, pass};

/// A member that handles 10 batches a second, and takes a second to stop.
struct Worker {
    node: Node,
    batches: Arc<AtomicU32>,
    /// The size of the latest split that included it.
    count: Arc<AtomicU16>,
}

impl Worker {
    async fn start(store: &MemoryStore, name: &str) -> Self {
        Self::with_grace(store, name, Duration::ZERO).await
    }

    async fn with_grace(store: &MemoryStore, name: &str, grace_period: Duration) -> Self {
        let node = node(store, name).await;
        let worker = Self { node, batches: Arc::default(), count: Arc::default() };
        let (batches, count) = (worker.batches.clone(), worker.count.clone());
        let config = ShardConfig::from("mail").reshard_interval(Duration::from_mins(1));
        let config = config.grace_period(grace_period);
        let work = worker.node.sharding(config).run_dense(async move |shard| {
            count.store(shard.count().get(), Ordering::Relaxed);
            while shard.tick(Duration::from_millis(100)).await {
                batches.fetch_add(1, Ordering::Relaxed);
            }
            pass(1.0).await;
            Ok(())
        });
        let link = store.link(name);
        tokio::spawn(async move { link.run(Box::pin(work)).await });
        worker
    }

    fn count(&self) -> u16 {
        self.count.load(Ordering::Relaxed)
    }
}

async fn settled_pair(store: &MemoryStore) -> [Worker; 2] {
    let pair = [Worker::start(store, "a").await, Worker::start(store, "b").await];
    pass(130.0).await;
    assert_eq!(pair[0].count(), 2);
    pair
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_leaves_the_other_members_most_of_every_interval() {
    for is_killed in [true, false] {
        let store = MemoryStore::new();
        let [healthy, _other] = settled_pair(&store).await;
        let looping = store.clone();
        let crash_loop = tokio::spawn(async move {
            for life in 0..=u32::MAX {
                let name = format!("looping-{life}");
                let worker = Worker::start(&looping, &name).await;
                pass(2.0).await;
                if is_killed {
                    looping.link(name.as_str()).crash();
                } else {
                    worker.node.shutdown().await.unwrap();
                }
            }
        });
        for interval in 0..5 {
            healthy.batches.store(0, Ordering::Relaxed);
            pass(60.0).await;
            let batches = healthy.batches.load(Ordering::Relaxed);
            assert!(batches > 450, "{batches} of 600 in interval {interval}, killed: {is_killed}");
        }
        assert!(!crash_loop.is_finished());
        crash_loop.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_waits_at_most_one_interval_after_a_short_lived_one() {
    let store = MemoryStore::new();
    let [healthy, _other] = settled_pair(&store).await;
    let short_lived = Worker::start(&store, "c").await;
    pass(5.0).await;
    let waiting = Worker::start(&store, "d").await;
    pass(25.0).await;
    short_lived.node.shutdown().await.unwrap();
    pass(5.0).await;
    assert_eq!((healthy.count(), waiting.count()), (2, 0));
    pass(30.0).await;
    assert_eq!((healthy.count(), waiting.count()), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_static_member_that_keeps_restarting_does_not_keep_a_new_one_waiting() {
    let store = MemoryStore::new();
    let grace_period = Duration::from_secs(30);
    let _healthy = Worker::with_grace(&store, "a", grace_period).await;
    pass(130.0).await;
    let looping = store.clone();
    let restart_loop = tokio::spawn(async move {
        loop {
            let worker = Worker::with_grace(&looping, "looping", grace_period).await;
            pass(6.0).await;
            worker.node.shutdown().await.unwrap();
        }
    });
    pass(15.0).await;
    let waiting = Worker::with_grace(&store, "b", grace_period).await;
    pass(60.0).await;
    assert_eq!(waiting.count(), 3);
    assert!(!restart_loop.is_finished());
    restart_loop.abort();
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_does_not_wait_for_the_interval() {
    let store = MemoryStore::new();
    let mut replacements = Vec::new();
    for (old, name) in settled_pair(&store).await.into_iter().zip(["c", "d"]) {
        replacements.push(Worker::start(&store, name).await);
        pass(5.0).await;
        old.node.shutdown().await.unwrap();
        pass(5.0).await;
        assert!(replacements.iter().all(|worker| worker.count() == 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_member_takes_over_from_the_last_owner() {
    let store = MemoryStore::new();
    let first = Worker::start(&store, "a").await;
    pass(130.0).await;
    let second = Worker::start(&store, "b").await;
    pass(5.0).await;
    first.node.shutdown().await.unwrap();
    pass(5.0).await;
    let third = Worker::start(&store, "c").await;
    pass(5.0).await;
    second.node.shutdown().await.unwrap();
    pass(5.0).await;
    assert_eq!(third.count(), 1);
}
