//! Lock acquisition and handoff latency.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use coordinator_core::{Backend, LockBackend};
use coordinator_node::{Lock, Node};
use coordinator_postgres::{PostgresBackend, PostgresConfig, Spill};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Bench;
use super::baseline_lock::BaselineLock;
use crate::claimant::Claimant;
use crate::cycles::{ROUND, together};
use crate::figure::{Figure, Target, Unit, median_secs};
use crate::nodes::{TIMEOUT, shut_down};

/// The concurrency level of the distinct-locks benchmark. Coordinator uses tasks, and the baseline
/// uses connections.
const TASKS: usize = 64;
const CONNECTIONS: usize = 16;
/// The number of contenders for one lock, as tasks in one process or as separate processes.
const WAITING_TASKS: usize = 100;
const PROCESSES: usize = 20;

async fn locks(bench: &Bench, schema: &str) -> anyhow::Result<Arc<dyn LockBackend>> {
    let backend = PostgresBackend::connect(PostgresConfig::new(bench.url()).schema(schema)).await?;
    Backend::from(backend).locks.context("the backend does not support locks")
}

/// Measures uncontended acquire and release.
pub(super) async fn free(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let baseline_client = BaselineLock::new(&bench.url(), "free", 0).await?;
    let mut ours = Claimant::new(locks(bench, "lock_free").await?, "bench/lock/x", 1);
    let node = bench.node("lock_free", Spill::Overflow).await?;
    let lock = node.lock("y");
    let (mut backend_rounds, mut node_rounds) = (Vec::new(), Vec::new());
    for round in 0..=bench.rounds(9) {
        let baseline = each(async || baseline_client.round_trip().await).await?;
        let backend = each(async || ours.round_trip().await).await?;
        let through = each(async || Ok(lock.acquire().await?.release().await?)).await?;
        if round > 0 {
            backend_rounds.push((baseline, backend));
            node_rounds.push((baseline, through));
        }
    }
    shut_down(vec![node]).await?;
    let label = "uncontended lock acquire and release: p50";
    Ok(uncontended(label, &backend_rounds, &node_rounds))
}

/// Measures acquire and release of locks that have never been used, such as per-entity locks.
pub(super) async fn new_names(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut baseline_client = BaselineLock::new(&bench.url(), "new", 0).await?;
    let locks = locks(bench, "lock_new").await?;
    let node = bench.node("lock_new", Spill::Overflow).await?;
    let mut count = 0_u64;
    let mut name = || {
        count += 1;
        format!("new/{count}")
    };
    let (mut backend_rounds, mut node_rounds) = (Vec::new(), Vec::new());
    for round in 0..=bench.rounds(9) {
        let baseline = each(async || {
            baseline_client.rename(name());
            baseline_client.round_trip().await
        })
        .await?;
        let backend = each(async || {
            let key = format!("bench/lock/{}", name());
            Claimant::new(locks.clone(), &key, 1).round_trip().await
        })
        .await?;
        let through =
            each(async || Ok(node.lock(name()).acquire().await?.release().await?)).await?;
        if round > 0 {
            backend_rounds.push((baseline, backend));
            node_rounds.push((baseline, through));
        }
    }
    shut_down(vec![node]).await?;
    let label = "acquire and release of a lock with a new name: p50";
    Ok(uncontended(label, &backend_rounds, &node_rounds))
}

/// Returns the figures for an uncontended lock, used directly and through a node.
fn uncontended(
    label: &str,
    backend_rounds: &[(f64, f64)],
    node_rounds: &[(f64, f64)],
) -> Vec<Figure> {
    vec![
        Figure::paired(
            &format!("{label}; baseline: flushed upsert + unflushed update"),
            Unit::Seconds,
            backend_rounds,
            Target::RatioAtMost(1.5),
        ),
        Figure::paired(
            &format!("{label}, through a node"),
            Unit::Seconds,
            node_rounds,
            Target::RatioAtMost(1.5),
        ),
    ]
}

/// Calls `once` repeatedly for one round and returns the median duration.
async fn each(mut once: impl AsyncFnMut() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let (began, mut durations) = (Instant::now(), Vec::new());
    while began.elapsed() < ROUND {
        let since = Instant::now();
        once().await?;
        durations.push(since.elapsed());
    }
    Ok(median_secs(&durations))
}

/// Measures throughput on distinct locks that are acquired concurrently.
pub(super) async fn different(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut baseline_client = Vec::new();
    for which in 0..CONNECTIONS {
        let lock = BaselineLock::new(&bench.url(), &format!("different {which}"), 0).await?;
        baseline_client.push(Arc::new(lock));
    }
    let node = bench.node("lock_different", Spill::Overflow).await?;
    let ours: Vec<_> = (0..TASKS).map(|which| node.lock(which.to_string())).collect();
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(9) {
        let by_one = |lock: Arc<BaselineLock>| async move { lock.round_trip().await };
        let baseline = together(&baseline_client, by_one).await?;
        let by_one = |lock: Lock| async move { Ok(lock.acquire().await?.release().await?) };
        let ours = together(&ours, by_one).await?;
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    shut_down(vec![node]).await?;
    let label = format!(
        "acquire and release of distinct locks, {TASKS} tasks; baseline: {CONNECTIONS} \
         connections"
    );
    let target = Target::RatioAtLeast(1.0);
    Ok(vec![Figure::paired(&label, Unit::PerSecond, &rounds, target)])
}

/// Measures the handoff time of a contended lock, from release to the next acquire.
pub(super) async fn wanted(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (who, nodes, tasks) in [
        (format!("{WAITING_TASKS} tasks in one process"), 1, WAITING_TASKS),
        (format!("{PROCESSES} processes"), PROCESSES, 1),
    ] {
        let mut ring = Vec::new();
        for owner in 0..nodes.max(2) {
            ring.push(BaselineLock::new(&bench.url(), &format!("wanted {nodes}"), owner).await?);
        }
        let mut all = Vec::new();
        for _ in 0..nodes {
            all.push(bench.node(&format!("lock_wanted_{nodes}"), Spill::Overflow).await?);
        }
        let mut rounds = Vec::new();
        for round in 0..=bench.rounds(7) {
            let baseline = baseline_handoff(bench, &ring, nodes * tasks).await?;
            let ours = node_handoff(&all, tasks).await?;
            if round > 0 {
                rounds.push((baseline, ours));
            }
        }
        shut_down(all).await?;
        let label = format!(
            "contended lock handoff, {who}: p50; baseline: release with NOTIFY + flushed grant"
        );
        let target = Target::RatioAtMost(1.7);
        figures.push(Figure::paired(&label, Unit::Seconds, &rounds, target));
    }
    Ok(figures)
}

/// The time of the last release, and the duration of each handoff.
#[derive(Default)]
struct Handoffs(Mutex<(Option<Instant>, Vec<Duration>)>);

impl Handoffs {
    fn taken(&self) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = known.0.take().map(|since| since.elapsed());
        known.1.extend(since);
    }

    fn released(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0 = Some(Instant::now());
    }

    fn median_secs(&self) -> f64 {
        median_secs(&self.0.lock().unwrap_or_else(PoisonError::into_inner).1)
    }
}

/// Spawns `tasks` tasks per node that each acquire the lock once. Returns the median handoff time.
async fn node_handoff(nodes: &[Node], tasks: usize) -> anyhow::Result<f64> {
    let handoffs = Arc::new(Handoffs::default());
    let mut waiting = JoinSet::new();
    for node in nodes {
        for _ in 0..tasks {
            waiting.spawn(take_once(node.lock("x"), handoffs.clone()));
        }
    }
    while let Some(done) = timeout(TIMEOUT, waiting.join_next()).await? {
        done??;
    }
    Ok(handoffs.median_secs())
}

async fn take_once(lock: Lock, handoffs: Arc<Handoffs>) -> anyhow::Result<()> {
    let guard = lock.acquire().await?;
    handoffs.taken();
    handoffs.released();
    Ok(guard.release().await?)
}

/// Passes the baseline lock around a ring, with each holder notifying the next.
async fn baseline_handoff(
    bench: &Bench,
    ring: &[BaselineLock],
    times: usize,
) -> anyhow::Result<f64> {
    let handoffs = Handoffs::default();
    let mut calls = Vec::new();
    for owner in ring {
        calls.push(owner.calls(&bench.url()).await?);
    }
    let mut token = ring[0].acquire().await?;
    for time in 0..times {
        let (holder, next) = (time % ring.len(), (time + 1) % ring.len());
        handoffs.released();
        let released = ring[holder].release(token, Some(next));
        let taken = async {
            calls[next].1.recv().await;
            let token = ring[next].acquire().await;
            handoffs.taken();
            token
        };
        let (released, taken) = timeout(TIMEOUT, async { tokio::join!(released, taken) }).await?;
        released?;
        token = taken?;
    }
    ring[times % ring.len()].release(token, None).await?;
    Ok(handoffs.median_secs())
}
