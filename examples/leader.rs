//! Runs a scheduler on one of three nodes. When the leader shuts down, another node takes over.
//!
//! `cargo run --example leader`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, RunError};
use tokio::time::{Instant, sleep};

#[derive(Debug)]
struct TermRecord {
    leader: String,
    token: u64,
    began: Instant,
}

type Terms = Arc<Mutex<Vec<TermRecord>>>;

/// Every node calls this function, but only the leader runs the closure.
async fn schedule(node: Node, terms: Terms) -> Result<(), RunError> {
    node.election("scheduler")
        .run(async |term| {
            let token = term.token()?.get();
            println!("{} became leader with token {token}", node.id());
            let entry = TermRecord { leader: node.id().to_string(), token, began: Instant::now() };
            terms.lock().map_err(|_| "poisoned")?.push(entry);
            while term.tick(Duration::from_secs(1)).await {
                println!("{} is running due jobs", node.id());
            }
            println!("{} is stepping down", node.id());
            Ok(())
        })
        .await
}

// Time is virtual here, so sleeps take no real time. In a real service, use plain `#[tokio::main]`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let terms = Terms::default();
    let mut nodes = Vec::new();
    let mut schedulers = Vec::new();
    for name in ["a", "b", "c"] {
        let node =
            Node::builder("billing").member(name).backend(store.connect(name)).start().await?;
        schedulers.push(tokio::spawn(schedule(node.clone(), terms.clone())));
        nodes.push(node);
    }

    // Any node can observe the current leader.
    let observer = nodes[2].election("scheduler").observe();
    sleep(Duration::from_secs(3)).await;
    let first = observer.current().map(|term| term.leader);
    println!("c sees {first:?} as leader");

    let leader = nodes
        .iter()
        .position(|node| Some(node.id()) == first.as_ref())
        .context("no leader after three seconds")?;
    println!("shutting down {} gracefully", nodes[leader].id());
    let shutdown_at = Instant::now();
    nodes.remove(leader).shutdown().await?;
    sleep(Duration::from_secs(2)).await;
    {
        let terms = terms.lock().map_err(|_| anyhow!("poisoned"))?;
        let [old, new] = terms.as_slice() else {
            bail!("expected two terms: {terms:?}");
        };
        ensure!(old.leader != new.leader, "the leader did not change: {terms:?}");
        ensure!(old.token < new.token, "the token did not increase: {terms:?}");
        println!("{} took over after {:?}", new.leader, new.began - shutdown_at);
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
