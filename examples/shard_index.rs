//! Gives each process an index and a count, as in "worker 2 of 3", while processes join, leave and
//! crash. Every process stops using the old numbering before any starts using the new one.
//!
//! `cargo run --example shard_index`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use coordinator_memory::MemoryStore;
use coordinator_node::{DenseShard, Node, OnError, RunError, ShardConfig, WorkResult};
use tokio::task::JoinHandle;
use tokio::time::sleep;

type Numbering = BTreeMap<&'static str, (u16, u16)>;

/// Returns the index and count of each running worker. This is only used to verify the example.
fn running() -> MutexGuard<'static, Numbering> {
    static RUNNING: Mutex<Numbering> = Mutex::new(BTreeMap::new());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs on every process, and restarts whenever the numbering changes.
async fn work(name: &'static str, shard: DenseShard) -> WorkResult {
    let index = shard.index();
    let count = shard.count().get();
    let conflicts = running()
        .values()
        .any(|&(other_index, other_count)| other_index == index || other_count != count);
    if conflicts {
        return Err(format!("{name} is {index} of {count}, beside {:?}", running()).into());
    }
    running().insert(name, (index, count));
    while shard.tick(Duration::from_secs(1)).await {
        // Process the rows where `id % count == index`, or the keys for which `shard.owns(key)`.
    }
    sleep(Duration::from_secs(2)).await; // simulates finishing the last batch
    running().remove(name);
    Ok(())
}

async fn start(
    store: &MemoryStore,
    name: &'static str,
) -> anyhow::Result<(Node, JoinHandle<Result<(), RunError>>)> {
    let node = Node::builder("shop").member(name).backend(store.connect(name)).start().await?;
    // Stop the example if a worker fails, instead of retrying.
    let config = ShardConfig::from("workers").on_error(OnError::Stop);
    let worker = tokio::spawn(node.sharding(config).run_dense(move |shard| work(name, shard)));
    Ok((node, worker))
}

/// Lets the fleet settle, and checks that its workers have the indexes `0..count`.
async fn expect_workers(count: u16, when: &str) -> anyhow::Result<()> {
    sleep(Duration::from_mins(1)).await;
    println!("{when}: {:?}", running());
    let mut numbers: Vec<_> = running().values().copied().collect();
    numbers.sort_unstable();
    let expected: Vec<_> = (0..count).map(|index| (index, count)).collect();
    ensure!(numbers == expected, "expected {expected:?}");
    Ok(())
}

// Time is virtual here, so sleeps take no real time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let (a, a_worker) = start(&store, "a").await?;
    let (b, b_worker) = start(&store, "b").await?;
    expect_workers(2, "a and b started").await?;

    let (c, c_worker) = start(&store, "c").await?;
    expect_workers(3, "c joined").await?;

    store.link("a").crash();
    a_worker.abort();
    drop(a);
    running().remove("a");
    expect_workers(2, "a crashed").await?;

    b.shutdown().await?;
    b_worker.await??;
    expect_workers(1, "b left").await?;

    c.shutdown().await?;
    c_worker.await??;
    Ok(())
}
