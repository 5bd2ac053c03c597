//! Shows how to test your own code with virtual time and injected faults.
//!
//! `cargo run --example testing_your_code` runs it as a program, and
//! `cargo test --example testing_your_code` runs it as a test.
#![cfg_attr(not(test), allow(clippy::print_stdout, reason = "examples print their results"))]

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, RunError};
use tokio::time::sleep;

/// Records which node ran each job.
type Jobs = Mutex<Vec<String>>;

/// The code under test: runs one job per second, on one node only.
async fn schedule(node: &Node, jobs: &Jobs) -> Result<(), RunError> {
    node.election("scheduler")
        .run(async |term| {
            while term.tick(Duration::from_secs(1)).await {
                let mut jobs = jobs.lock().unwrap_or_else(PoisonError::into_inner);
                jobs.push(node.id().to_string());
            }
            Ok(())
        })
        .await
}

fn last_runner(jobs: &Jobs) -> Option<String> {
    jobs.lock().unwrap_or_else(PoisonError::into_inner).last().cloned()
}

/// Runs two nodes for two virtual minutes, which take about a millisecond of real time.
async fn disconnect_the_leader() -> anyhow::Result<(String, String)> {
    let store = MemoryStore::new();
    let start = async |name: &str| {
        Node::builder("test").member(name).backend(store.connect(name)).start().await
    };
    let a = start("a").await?;
    let b = start("b").await?;
    let jobs = Jobs::default();

    let script = async {
        sleep(Duration::from_mins(1)).await;
        let first = last_runner(&jobs).context("no jobs ran")?;
        store.link(first.as_str()).cut();
        sleep(Duration::from_mins(1)).await;
        let second = last_runner(&jobs).context("no jobs ran")?;
        ensure!(second != first, "the standby did not take over from the disconnected leader");
        Ok((first, second))
    };
    tokio::select! {
        biased;
        ended = script => ended,
        (a, b) = async { tokio::join!(schedule(&a, &jobs), schedule(&b, &jobs)) } => {
            anyhow::bail!("the schedulers exited unexpectedly: {a:?} {b:?}")
        }
    }
}

#[cfg(not(test))]
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let (first, second) = disconnect_the_leader().await?;
    println!("{second} took over after {first} was disconnected");
    Ok(())
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn the_scheduler_fails_over() {
    disconnect_the_leader().await.unwrap();
}
