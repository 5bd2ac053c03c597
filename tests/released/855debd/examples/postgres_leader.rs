//! Leader election on Postgres: one of two nodes runs the jobs, and then the other takes over.
//!
//! `cargo run --example postgres_leader postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "an example speaks to its reader")]

use std::time::Duration;

use coordinator_examples::Scratch;
use coordinator_node::Node;
use coordinator_postgres::{PostgresBackend, PostgresConfig};

/// Each process of the fleet runs this.
async fn run_jobs(name: &str, config: PostgresConfig) -> anyhow::Result<()> {
    let backend = PostgresBackend::connect(config).await?;
    let node = Node::builder("billing").member(name).backend(backend);
    let node = node.start().await?;
    node.election("scheduler")
        .run(async |term| {
            for job in 1..=3 {
                // A later leader has a higher token. `token()` fails once leadership is lost.
                println!("{name} runs job {job} under token {}", term.token()?);
                term.run(tokio::time::sleep(Duration::from_millis(100)))
                    .await?;
            }
            Ok(()) // returning resigns, and a waiting candidate takes over at once
        })
        .await?;
    Ok(node.shutdown().await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::of_example()?;
    tokio::try_join!(
        run_jobs("a", scratch.config()?),
        run_jobs("b", scratch.config()?),
    )?;
    scratch.remove().await
}
