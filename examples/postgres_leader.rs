//! Leader election on Postgres: one of two nodes runs the jobs, and then the other takes over.
//!
//! `cargo run --example postgres_leader postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use coordinator_examples::Scratch;
use coordinator_node::Node;
use coordinator_postgres::{PostgresBackend, PostgresConfig};

/// Every process runs this function.
async fn run_jobs(name: &str, config: PostgresConfig) -> anyhow::Result<()> {
    let backend = PostgresBackend::connect(config).await?;
    let node = Node::builder("billing").member(name).backend(backend).start().await?;
    node.election("scheduler")
        .run(async |term| {
            for job in 1..=3 {
                // Each new leader gets a higher token. `token()` fails once leadership is lost.
                println!("{name} is running job {job} with token {}", term.token()?);
                term.run(tokio::time::sleep(Duration::from_millis(100))).await?;
            }
            Ok(()) // returning resigns, so a standby takes over immediately
        })
        .await?;
    node.shutdown().await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::from_args()?;
    tokio::try_join!(run_jobs("a", scratch.config()?), run_jobs("b", scratch.config()?))?;
    scratch.remove().await
}
