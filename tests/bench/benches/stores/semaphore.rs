//! Measures how much time a semaphore adds to a batch of jobs.

use std::time::{Duration, Instant};

use anyhow::Result;
use coordinator_node::Node;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::run::Effort;

const NODES: usize = 5;
const JOBS: usize = 30;
const LIMIT: u16 = 3;
const JOB: Duration = Duration::from_millis(100);

/// Compares a semaphore shared by several nodes with tokio's in-process semaphore.
pub(crate) async fn measure(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let mut nodes = Vec::new();
    for _ in 0..NODES {
        nodes.push(Node::builder("bench").url(&url).start().await?);
    }
    let local = Semaphore::new(LIMIT.into());
    let mut rounds = Vec::new();
    for _ in 0..effort.rounds(7) {
        let baseline = run_jobs(async |_| Ok(local.acquire().await?)).await?;
        let shared = |job: usize| nodes[job % NODES].semaphore("gpu", LIMIT);
        let ours = run_jobs(async |job| Ok(shared(job).acquire().await?)).await?;
        rounds.push((baseline, ours));
    }
    shut_down(nodes).await?;
    let label = format!("{JOBS} jobs of {JOB:?} with {LIMIT} permits; baseline: tokio's semaphore");
    Ok(vec![Figure::paired(
        &label,
        Unit::Seconds,
        &rounds,
        Target::AtMost(1.15),
    )])
}

/// Starts all jobs together, and returns the seconds until the last one ends.
async fn run_jobs<P>(acquire: impl AsyncFn(usize) -> Result<P>) -> Result<f64> {
    let run = async |job| {
        let _permit = acquire(job).await?;
        sleep(JOB).await;
        anyhow::Ok(())
    };
    let began = Instant::now();
    try_join_all((0..JOBS).map(&run)).await?;
    Ok(began.elapsed().as_secs_f64())
}
