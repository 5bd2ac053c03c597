//! One leader handles notifications. It hands off promptly despite a backlog, and stops handling
//! them when it loses its lease.
//!
//! `cargo run --example leader_notifications`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context, ensure};
use coordinator_memory::MemoryStore;
use coordinator_node::{Incoming, MemberId, Node, RunError, Topic};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep, timeout};

/// For a plain Postgres `NOTIFY` channel, use `Topic::channel` instead.
const ORDERS: Topic<String> = Topic::new("orders");
const HANDLING_TIME: Duration = Duration::from_millis(500);

/// A member, and the order that it has started to handle.
type Started = (MemberId, String);

/// Every process runs this function.
async fn handle_orders(node: Node, log: UnboundedSender<Started>) -> Result<(), RunError> {
    node.election("orders")
        .run_cloned(async move |term| {
            // Subscribe inside the term, so that standbys receive nothing.
            let mut orders = node.bus().subscribe(&ORDERS).await?;
            // Orders sent between two leaders reach nobody. A real service would catch up here.
            while let Some(Some(incoming)) = term.until_drain(orders.next()).await {
                if let Incoming::Message(order) = incoming {
                    log.send((node.id().clone(), order.payload))?;
                    sleep(HANDLING_TIME).await;
                }
            }
            Ok(())
        })
        .await
}

/// Publishes more orders than a leader can handle within a TTL, and returns who handles them.
/// Fails if any of the first three is repeated, or if a former leader is still at work.
async fn publish_backlog(
    shop: &Node,
    log: &mut UnboundedReceiver<Started>,
) -> anyhow::Result<MemberId> {
    while log.try_recv().is_ok() {}
    for order in 0..100 {
        shop.bus().publish(&ORDERS, &order.to_string()).await?;
    }

    let mut next = async || {
        timeout(Duration::from_secs(1), log.recv())
            .await
            .ok()
            .flatten()
            .context("nobody handles orders")
    };
    let (leader, first) = next().await?;
    ensure!(first == "0", "{leader} started the old order {first}");
    for order in 1..3 {
        let started = next().await?;
        let expected = (leader.clone(), order.to_string());
        ensure!(started == expected, "{started:?} instead of {expected:?}");
    }
    println!("only {leader} is handling orders");
    Ok(leader)
}

// Time is virtual here, so sleeps take no real time. In a real service, use plain `#[tokio::main]`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let start = async |name: &str| {
        Node::builder("shop").member(name).backend(store.connect(name)).start().await
    };
    let shop = start("shop").await?;
    let (sender, mut log) = mpsc::unbounded_channel();
    let mut workers = Vec::new();
    for name in ["a", "b", "c"] {
        let node = start(name).await?;
        let work = handle_orders(node.clone(), sender.clone());
        let link = store.link(name); // lets us freeze the work along with its node
        tokio::spawn(async move { link.run(work).await });
        workers.push(node);
    }
    sleep(Duration::from_secs(1)).await;
    let first = publish_backlog(&shop, &mut log).await?;

    println!("shutting down {first}, which only finishes its current order");
    let leaving = workers.iter().find(|node| *node.id() == first).context("unknown leader")?;
    let shutdown_at = Instant::now();
    leaving.shutdown().await?;
    ensure!(shutdown_at.elapsed() <= HANDLING_TIME, "the handoff was slow");
    sleep(Duration::from_millis(100)).await;
    let second = publish_backlog(&shop, &mut log).await?;

    println!("freezing {second} past its TTL, with orders still buffered");
    store.link(second.as_str()).pause();
    sleep(Duration::from_secs(15)).await;
    store.link(second.as_str()).resume();
    let third = publish_backlog(&shop, &mut log).await?;
    ensure!(third != second, "{second} kept its lease");

    for node in workers {
        node.shutdown().await?;
    }
    shop.shutdown().await?;
    Ok(())
}
