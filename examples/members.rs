//! Tracks the live members and their metadata as they join, leave and crash.
//!
//! `cargo run --example members`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::ensure;
use coordinator_memory::MemoryStore;
use coordinator_node::{Members, Node};
use tokio::time::{Instant, sleep, timeout};

/// Returns the names of all live members.
fn names(members: &Members) -> Vec<String> {
    members.current().into_iter().map(|member| member.id.to_string()).collect()
}

/// Waits until the live members are exactly `wanted`. Uses change notifications instead of polling.
async fn wait_for_members(members: &Members, wanted: &[&str]) -> anyhow::Result<()> {
    let mut members = members.clone();
    timeout(Duration::from_mins(1), async {
        while names(&members) != wanted {
            ensure!(members.changed().await, "the node shut down");
        }
        Ok(())
    })
    .await??;
    println!("members: {wanted:?}");
    Ok(())
}

// Time is virtual here, so sleeps and timeouts take no real time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let start = async |name: &str| {
        Node::builder("fleet")
            .member(name)
            .zone("eu-1")
            .metadata("address", format!("{name}.internal:7000"))
            .ttl(Duration::from_secs(5))
            .backend(store.connect(name))
            .start()
            .await
    };
    let a = start("a").await?;
    let members = a.members();
    wait_for_members(&members, &["a"]).await?;

    let b = start("b").await?;
    let c = start("c").await?;
    wait_for_members(&members, &["a", "b", "c"]).await?;
    for member in members.current() {
        println!(
            "{}: zone {:?}, metadata {:?}",
            member.id, member.profile.zone, member.profile.metadata
        );
    }

    println!("b leaves");
    b.shutdown().await?;
    wait_for_members(&members, &["a", "c"]).await?;

    println!("c crashes");
    let crashed_at = Instant::now();
    store.link("c").crash();
    drop(c);
    wait_for_members(&members, &["a"]).await?;
    let delay = crashed_at.elapsed();
    println!("crash detected after {delay:?}");
    ensure!(delay <= Duration::from_secs(10), "crash detection took too long: {delay:?}");

    println!("c restarts with the same name and a new incarnation");
    sleep(Duration::from_secs(1)).await;
    let c = start("c").await?;
    wait_for_members(&members, &["a", "c"]).await?;
    c.shutdown().await?;
    a.shutdown().await?;
    Ok(())
}
