//! Broadcasts typed messages, and shows how subscribers are notified of missed ones.
//!
//! `cargo run --example bus`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use coordinator_memory::MemoryStore;
use coordinator_node::{Incoming, Json, Node, Subscription, Topic};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

#[derive(Debug, Serialize, Deserialize)]
struct PriceChanged {
    sku: String,
    cents: u64,
}

/// Publisher and subscriber share this declaration, so they agree on the payload type.
const PRICES: Topic<Json<PriceChanged>> = Topic::new("prices");

fn price(cents: u64) -> Json<PriceChanged> {
    Json(PriceChanged { sku: "4711".into(), cents })
}

async fn next(
    prices: &mut Subscription<Json<PriceChanged>>,
) -> anyhow::Result<Incoming<Json<PriceChanged>>> {
    timeout(Duration::from_mins(1), prices.next()).await?.context("the node shut down")
}

// Time is virtual here, so sleeps and timeouts take no real time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let start = async |name: &str| {
        Node::builder("shop").member(name).backend(store.connect(name)).start().await
    };
    let a = start("a").await?;
    let b = start("b").await?;

    // The subscription receives messages published from this point on.
    let mut prices = b.bus().subscribe(&PRICES).await?;
    a.bus().publish(&PRICES, &price(999)).await?;
    match next(&mut prices).await? {
        Incoming::Message(message) => {
            println!("{} published {:?}", message.origin, message.payload.0);
            ensure!(message.payload.0.cents == 999, "wrong payload");
        }
        Incoming::Gap(gap) => bail!("unexpected gap: {gap:?}"),
        Incoming::Malformed(bad) => bail!("malformed message: {}", bad.error),
    }

    // Prices change while b is disconnected.
    store.link("b").cut();
    for cents in [1_001, 1_002, 1_003] {
        a.bus().publish(&PRICES, &price(cents)).await?;
    }
    store.link("b").heal();
    a.bus().publish(&PRICES, &price(1_004)).await?;

    // Node b receives a gap followed by the latest message. A real application might clear its
    // cache on a gap to avoid serving stale entries.
    let mut gaps = Vec::new();
    loop {
        match next(&mut prices).await? {
            Incoming::Gap(gap) => gaps.push((gap.cause, gap.missing)),
            Incoming::Message(message) if message.payload.0.cents == 1_004 => break,
            Incoming::Message(message) => {
                bail!("received a message sent while disconnected: {:?}", message.payload.0)
            }
            Incoming::Malformed(bad) => bail!("malformed message: {}", bad.error),
        }
    }
    println!("b resumed after these gaps: {gaps:?}");
    ensure!(!gaps.is_empty(), "the lost messages were not reported");

    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}
