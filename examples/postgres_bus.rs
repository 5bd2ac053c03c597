//! A message bus on Postgres's `LISTEN/NOTIFY`. A notification holds less than 8 KB, so a larger
//! message is split across several, and a very large one goes through the spill table. Subscribers
//! receive them all whole and in order.
//!
//! `cargo run --example postgres_bus postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use coordinator_examples::Scratch;
use coordinator_node::{Incoming, Node, Topic};
use coordinator_postgres::PostgresBackend;
use tokio::time::timeout;

const REPORTS: Topic<String> = Topic::new("reports");

/// The size of each message in bytes. The last message must not overtake the spilled one.
const SIZES: [usize; 4] = [100, 20_000, 1_000_000, 200];

/// Returns text that doesn't repeat, so that a misplaced fragment changes it.
fn report(size: usize) -> String {
    (0..size)
        .flat_map(|number| format!("{number} ").into_bytes())
        .take(size)
        .map(char::from)
        .collect()
}

async fn start(scratch: &Scratch, name: &str) -> anyhow::Result<Node> {
    let backend = PostgresBackend::connect(scratch.config()?).await?;
    Ok(Node::builder("shop").member(name).backend(backend).start().await?)
}

async fn demonstrate(scratch: &Scratch) -> anyhow::Result<()> {
    let publisher = start(scratch, "publisher").await?;
    let subscriber = start(scratch, "subscriber").await?;

    let mut reports = subscriber.bus().subscribe(&REPORTS).await?;
    for size in SIZES {
        publisher.bus().publish(&REPORTS, &report(size)).await?;
    }
    for size in SIZES {
        let next = timeout(Duration::from_secs(30), reports.next())
            .await
            .context("a message never arrived")?;
        match next {
            Some(Incoming::Message(message)) => {
                println!("received {} bytes", message.payload.len());
                ensure!(message.payload == report(size), "wrong content or order");
            }
            other => bail!("expected a message, got {other:?}"),
        }
    }

    // The table is internal. It is only read here to verify the example.
    let spilled: i64 =
        sqlx::query_scalar("select count(*) from spill").fetch_one(scratch.pool()).await?;
    ensure!(spilled == 1, "expected 1 spilled message, found {spilled}");
    println!("only the largest message went through the spill table");

    publisher.shutdown().await?;
    subscriber.shutdown().await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::from_args()?;
    let result = demonstrate(&scratch).await;
    let cleanup = scratch.remove().await;
    result.and(cleanup)
}
