//! Measures what semaphores and read-write locks cost.

use std::time::{Duration, Instant};

use anyhow::Result;
use coordinator_node::Node;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::figure::{Figure, Target, Unit, median_secs};
use crate::nodes::shut_down;
use crate::run::Effort;

const NODES: usize = 5;
const JOBS: usize = 30;
const CYCLES: usize = 100;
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
    let mut figures = uncontended(effort, &nodes[0], &nodes[1]).await?;
    shut_down(nodes).await?;
    let label = format!("{JOBS} jobs of {JOB:?} with {LIMIT} permits; baseline: tokio's semaphore");
    figures.push(Figure::paired(&label, Unit::Seconds, &rounds, Target::AtMost(1.15)));
    Ok(figures)
}

/// Compares a write lock, and a permit of which `other` holds 90%, with a plain lock.
async fn uncontended(effort: Effort, node: &Node, other: &Node) -> Result<Vec<Figure>> {
    let busy = other.semaphore("busy", 100);
    let _held = try_join_all((0..90).map(|_| busy.acquire())).await?;
    let (plain, semaphore) = (node.lock("plain"), node.semaphore("busy", 100));
    let write = node.rw_lock("index").write();
    let (mut writes, mut permits) = (Vec::new(), Vec::new());
    for _ in 0..effort.rounds(7) {
        let baseline = median(async || Ok(plain.acquire().await?.release().await?)).await?;
        let written = median(async || Ok(write.acquire().await?.release().await?)).await?;
        let permit = median(async || Ok(semaphore.acquire().await?.release().await?)).await?;
        writes.push((baseline, written));
        permits.push((baseline, permit));
    }
    let figure = |what: &str, rounds: &[(f64, f64)]| {
        let label = format!("acquire and release {what}: p50; baseline: a plain lock");
        Figure::paired(&label, Unit::Seconds, rounds, Target::RatioAtMost(4.0))
    };
    let permit = figure("a permit with 90 of 100 held", &permits);
    Ok(vec![figure("a write lock", &writes), permit])
}

/// Returns the median seconds per cycle. A round is too short to reach a lock's rate limit (K1).
async fn median(cycle: impl AsyncFn() -> Result<()>) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..CYCLES {
        let began = Instant::now();
        cycle().await?;
        times.push(began.elapsed());
    }
    Ok(median_secs(&times))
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
