//! Three nodes share 16 shards. One node crashes, and the others resume each of its shards from the
//! last checkpoint.
//!
//! `cargo run --example sharded_workers`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, OnError, OwnedShard, ShardConfig, WorkResult};
use tokio::time::sleep;

const SHARDS: u16 = 16;

/// The owner and position of each shard. This is only used to verify the example, so you don't need
/// it in your own code.
type Progress = Arc<Mutex<BTreeMap<u16, (String, u64)>>>;

/// Resumes a shard from its last checkpoint and processes it for as long as this node is the owner.
async fn count(shard: OwnedShard, node: String, progress: Progress) -> WorkResult {
    let mut position: u64 = shard.load().await?.unwrap_or(0);
    while shard.tick(Duration::from_millis(100)).await {
        position += 1;
        // The store rejects this if another node now owns the shard.
        shard.save(position).await?;
        let mut progress = progress.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, previous) = progress.get(&shard.id().get()).cloned().unwrap_or_default();
        if position != previous + 1 {
            return Err(format!("shard {} went from {previous} to {position}", shard.id()).into());
        }
        progress.insert(shard.id().get(), (node.clone(), position));
    }
    Ok(())
}

fn show(when: &str, progress: &Progress) -> BTreeMap<String, Vec<u16>> {
    let mut shards: BTreeMap<String, Vec<u16>> = BTreeMap::new();
    for (shard, (node, _)) in &*progress.lock().unwrap_or_else(PoisonError::into_inner) {
        shards.entry(node.clone()).or_default().push(*shard);
    }
    println!("{when}:");
    for (node, shards) in &shards {
        println!("  {node} {shards:?}");
    }
    shards
}

// Time is virtual here, so sleeps take no real time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let progress = Progress::default();
    let mut nodes = Vec::new();
    let mut workers = Vec::new();
    for name in ["a", "b", "c"] {
        let node = Node::builder("shop").member(name).backend(store.connect(name)).start().await?;
        // Stop the example if a worker fails, instead of retrying.
        let config = ShardConfig::new("orders", SHARDS).on_error(OnError::Stop);
        let progress = progress.clone();
        let worker =
            node.sharding(config).run(move |shard| count(shard, name.to_owned(), progress));
        workers.push(tokio::spawn(worker));
        nodes.push(node);
    }

    sleep(Duration::from_secs(10)).await;
    let shards = show("after 10 s", &progress);
    ensure!(
        shards.values().all(|own| (5..=6).contains(&own.len())),
        "the shards are unbalanced: {shards:?}"
    );

    store.link("a").crash();
    workers.remove(0).abort();
    drop(nodes.remove(0));
    sleep(Duration::from_mins(1)).await;
    let shards = show("one minute after node a crashed", &progress);
    ensure!(!shards.contains_key("a"), "the crashed node still owns shards: {shards:?}");
    let owned: usize = shards.values().map(Vec::len).sum();
    ensure!(owned == usize::from(SHARDS), "some shards have no owner: {shards:?}");

    for node in nodes {
        node.shutdown().await?;
    }
    for worker in workers {
        worker.await??;
    }
    println!("no shard lost or repeated a position");
    Ok(())
}
