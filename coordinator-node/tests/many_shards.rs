//! S13: idle shards cost nothing, and moving many of them doesn't hold up other tasks.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::core::{Executor, Task};
use coordinator_node::{Node, OwnedShard, ShardConfig};

use crate::support::fleet::until;
use crate::support::{node, pass};

/// Counts the polls of a node's tasks, and the most tasks that one poll spawned.
#[derive(Default)]
struct Counts {
    polls: AtomicUsize,
    spawned_in_poll: AtomicUsize,
    most_spawned: AtomicUsize,
    running: AtomicUsize,
}

struct Counting(Arc<Counts>);

impl Executor for Counting {
    fn spawn(&self, mut task: Task) {
        let counts = self.0.clone();
        counts.spawned_in_poll.fetch_add(1, Relaxed);
        tokio::spawn(poll_fn(move |context| {
            counts.polls.fetch_add(1, Relaxed);
            counts.spawned_in_poll.store(0, Relaxed);
            let polled = task.as_mut().poll(context);
            counts.most_spawned.fetch_max(counts.spawned_in_poll.load(Relaxed), Relaxed);
            polled
        }));
    }
}

/// Serves `shards` shards, which finish draining at different times within one second.
fn serve(node: &Node, shards: u16, counts: &Arc<Counts>) {
    let counts = counts.clone();
    let work = async move |shard: OwnedShard| {
        counts.running.fetch_add(1, Relaxed);
        assert!(shard.until_drain(pending::<()>()).await.is_none());
        tokio::time::sleep(Duration::from_millis(u64::from(shard.id().get() % 1_000))).await;
        counts.running.fetch_sub(1, Relaxed);
        Ok(())
    };
    tokio::spawn(node.sharding(ShardConfig::new("k", shards)).run(work));
}

async fn owner_of(store: &MemoryStore, shards: u16) -> (Node, Arc<Counts>) {
    let counts = Arc::new(Counts::default());
    let mut backend = store.connect("a");
    backend.executor = Some(Arc::new(Counting(counts.clone())));
    let node = Node::builder("test").member("a").backend(backend).start().await.unwrap();
    serve(&node, shards, &counts);
    until(|| counts.running.load(Relaxed) == usize::from(shards)).await;
    pass(5.0).await;
    counts.polls.store(0, Relaxed);
    (node, counts)
}

/// S13.
#[tokio::test(start_paused = true)]
async fn idle_shards_are_never_polled() {
    let mut polls = Vec::new();
    for shards in [512, 2_048] {
        let (node, counts) = owner_of(&MemoryStore::new(), shards).await;
        pass(60.0).await;
        polls.push(counts.polls.load(Relaxed));
        node.shutdown().await.unwrap();
    }
    println!("polls in an idle minute with 512 and 2,048 shards: {polls:?}");
    assert!(polls[1] <= polls[0] + 50, "{polls:?}");
}

/// S13.
#[tokio::test(start_paused = true)]
async fn shards_start_in_slices_and_their_acks_are_batched() {
    let store = MemoryStore::new();
    let (_a, counts) = owner_of(&store, 4_096).await;
    assert!(counts.most_spawned.load(Relaxed) <= 130);
    let (b, taken) = (node(&store, "b").await, Arc::default());
    serve(&b, 4_096, &taken);
    until(|| taken.running.load(Relaxed) == 2_048).await;
    // Each revoked shard is polled twice. Every other poll may visit all the shards.
    let others = counts.polls.load(Relaxed).saturating_sub(2 * 2_048);
    println!("other polls while 2,048 shards move: {others}");
    assert!(others <= 1_000, "{others}");
}
