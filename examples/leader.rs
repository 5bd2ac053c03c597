//! Runs a scheduler on one of three nodes. When the leader shuts down, another node takes over.
//!
//! `cargo run --example leader`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::ensure;
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, RunError};
use tokio::time::{Instant, sleep};

/// One entry per term: the leader, its fencing token, and the start time.
type Terms = Arc<Mutex<Vec<(String, u64, Instant)>>>;

/// Every node calls this function, but only the leader runs the closure.
async fn schedule(node: Node, terms: Terms) -> Result<(), RunError> {
    let work = async |term: coordinator_node::Leadership| {
        let token = term.token()?.get();
        println!("{} became leader with token {token}", node.id());
        terms.lock().map_err(|_| "poisoned")?.push((node.id().to_string(), token, Instant::now()));
        while term.tick(Duration::from_secs(1)).await {
            println!("{} is running due jobs", node.id());
        }
        println!("{} is stepping down", node.id());
        Ok(())
    };
    node.election("scheduler").run(work).await
}

// Time is virtual here, so sleeps take no real time. In a real service, use plain `#[tokio::main]`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let (store, terms) = (MemoryStore::new(), Terms::default());
    let mut nodes = Vec::new();
    let mut schedulers = Vec::new();
    for name in ["a", "b", "c"] {
        let backend = store.connect(name);
        let node = Node::builder("billing").member(name).backend(backend);
        let node = node.start().await?;
        schedulers.push(tokio::spawn(schedule(node.clone(), terms.clone())));
        nodes.push(node);
    }
    // Any node can observe the current leader.
    let observer = nodes[2].election("scheduler").observe();
    sleep(Duration::from_secs(3)).await;
    let first = observer.current().map(|term| term.leader);
    println!("c sees {first:?} as leader");

    let leader = nodes.iter().position(|node| Some(node.id()) == first.as_ref());
    let leader = leader.ok_or_else(|| anyhow::anyhow!("no leader after three seconds"))?;
    println!("shutting down {} gracefully", nodes[leader].id());
    let shutdown_at = Instant::now();
    nodes.remove(leader).shutdown().await?;
    sleep(Duration::from_secs(2)).await;
    {
        let terms = terms.lock().map_err(|_| anyhow::anyhow!("poisoned"))?;
        ensure!(terms.len() == 2, "expected two terms: {terms:?}");
        ensure!(terms[0].0 != terms[1].0, "the leader did not change: {terms:?}");
        ensure!(terms[0].1 < terms[1].1, "the token did not increase: {terms:?}");
        let (successor, _, since) = &terms[1];
        println!("{successor} took over after {:?}", *since - shutdown_at);
    }
    for node in nodes {
        node.shutdown().await?;
    }
    // After shutdown, `run` returns on every node, so no task is left behind.
    for scheduler in schedulers {
        scheduler.await??;
    }
    Ok(())
}
