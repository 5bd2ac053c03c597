//! The time to acquire a lock, and to pass it to the next waiter.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use coordinator_core::{Backend, LockBackend};
use coordinator_node::{Lock, Node};
use coordinator_postgres::{PostgresBackend, PostgresConfig, Spill};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Bench;
use super::raw_lock::RawLock;
use crate::claimant::Claimant;
use crate::figure::{Figure, Target, Unit, middle};
use crate::messages::rate;
use crate::nodes::{PATIENCE, shut_down};

const ROUND: Duration = Duration::from_millis(700);
/// Tasks of one process that take different locks, and connections that do so by hand.
const TASKS: usize = 64;
const CONNECTIONS: usize = 16;
/// The contenders for one lock: tasks of one process, or processes.
const WAITING_TASKS: usize = 100;
const PROCESSES: usize = 20;

async fn locks(bench: &Bench, schema: &str) -> anyhow::Result<Arc<dyn LockBackend>> {
    let backend = PostgresBackend::connect(PostgresConfig::new(bench.url()).schema(schema)).await?;
    Backend::from(backend).locks.context("it has locks")
}

/// Acquire and release, without contention.
pub(super) async fn free(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let by_hand = RawLock::new(&bench.url(), "free", 0).await?;
    let mut ours = Claimant::new(locks(bench, "lock_free").await?, "bench/lock/x", 1);
    let node = bench.node("lock_free", Spill::Overflow).await?;
    let lock = node.lock("y");
    let (mut of_backend, mut of_node) = (Vec::new(), Vec::new());
    for round in 0..=bench.rounds(9) {
        let raw = each(async || by_hand.round_trip().await).await?;
        let backend = each(async || ours.round_trip().await).await?;
        let through = each(async || Ok(lock.acquire().await?.release().await?)).await?;
        if round > 0 {
            of_backend.push((raw, backend));
            of_node.push((raw, through));
        }
    }
    shut_down(vec![node]).await?;
    let what = "a free lock taken and given back: p50";
    Ok(vec![
        Figure::paired(
            &format!("{what}; raw: an upsert that is flushed, and an update that is not"),
            Unit::Seconds,
            &of_backend,
            Target::RatioAtMost(1.3),
        ),
        Figure::paired(
            &format!("{what}, through a node, trust, tasks and all"),
            Unit::Seconds,
            &of_node,
            Target::Nothing,
        ),
    ])
}

/// The median duration of as many calls as fit a round.
async fn each(mut once: impl AsyncFnMut() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let (began, mut spans) = (Instant::now(), Vec::new());
    while began.elapsed() < ROUND {
        let since = Instant::now();
        once().await?;
        spans.push(since.elapsed());
    }
    Ok(middle(&spans))
}

/// Different locks, taken concurrently and continuously.
pub(super) async fn different(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut by_hand = Vec::new();
    for which in 0..CONNECTIONS {
        let lock = RawLock::new(&bench.url(), &format!("different {which}"), 0).await?;
        by_hand.push(Arc::new(lock));
    }
    let node = bench.node("lock_different", Spill::Overflow).await?;
    let ours: Vec<_> = (0..TASKS)
        .map(|which| node.lock(which.to_string()))
        .collect();
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(9) {
        let by_one = |lock: Arc<RawLock>| async move { lock.round_trip().await };
        let raw = together(&by_hand, by_one).await?;
        let by_one = |lock: Lock| async move { Ok(lock.acquire().await?.release().await?) };
        let ours = together(&ours, by_one).await?;
        if round > 0 {
            rounds.push((raw, ours));
        }
    }
    shut_down(vec![node]).await?;
    let what = format!(
        "different locks taken and given back by {TASKS} tasks of a process; raw: by {CONNECTIONS} connections"
    );
    let target = Target::RatioAtLeast(1.0);
    Ok(vec![Figure::paired(
        &what,
        Unit::PerSecond,
        &rounds,
        target,
    )])
}

/// The rate per second at which these locks are used, each repeatedly for one round.
async fn together<L, F>(
    locks: &[L],
    once: impl Fn(L) -> F + Copy + Send + 'static,
) -> anyhow::Result<f64>
where
    L: Clone + Send + Sync + 'static,
    F: Future<Output = anyhow::Result<()>> + Send,
{
    let (began, mut running) = (Instant::now(), JoinSet::new());
    for lock in locks {
        let lock = lock.clone();
        running.spawn(async move {
            let mut count = 0_u64;
            while began.elapsed() < ROUND {
                once(lock.clone()).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
    }
    let mut count = 0;
    while let Some(done) = running.join_next().await {
        count += done??;
    }
    Ok(rate(count, began.elapsed()))
}

/// One contended lock: the time from a release until the next holder has it.
pub(super) async fn wanted(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (who, nodes, tasks) in [
        (
            format!("{WAITING_TASKS} tasks of a process"),
            1,
            WAITING_TASKS,
        ),
        (format!("{PROCESSES} processes"), PROCESSES, 1),
    ] {
        let mut ring = Vec::new();
        for owner in 0..nodes.max(2) {
            ring.push(RawLock::new(&bench.url(), &format!("wanted {nodes}"), owner).await?);
        }
        let mut all = Vec::new();
        for _ in 0..nodes {
            all.push(
                bench
                    .node(&format!("lock_wanted_{nodes}"), Spill::Overflow)
                    .await?,
            );
        }
        let mut rounds = Vec::new();
        for round in 0..=bench.rounds(7) {
            let raw = pass_by_hand(bench, &ring, nodes * tasks).await?;
            let ours = pass_on(&all, tasks).await?;
            if round > 0 {
                rounds.push((raw, ours));
            }
        }
        shut_down(all).await?;
        let what = format!(
            "one lock that {who} want, from one to the next: p50; raw: a release that notifies, and a flushed grant"
        );
        let target = Target::RatioAtMost(1.5);
        figures.push(Figure::paired(&what, Unit::Seconds, &rounds, target));
    }
    Ok(figures)
}

/// The time of the last release, and the duration of each hand-over.
#[derive(Default)]
struct HandOvers(Mutex<(Option<Instant>, Vec<Duration>)>);

impl HandOvers {
    fn taken(&self) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = known.0.take().map(|since| since.elapsed());
        known.1.extend(since);
    }

    fn given_back(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0 = Some(Instant::now());
    }

    fn middle(&self) -> f64 {
        middle(&self.0.lock().unwrap_or_else(PoisonError::into_inner).1)
    }
}

/// Through nodes: `tasks` tasks of each node acquire the lock once.
async fn pass_on(nodes: &[Node], tasks: usize) -> anyhow::Result<f64> {
    let hand_overs = Arc::new(HandOvers::default());
    let mut waiting = JoinSet::new();
    for node in nodes {
        for _ in 0..tasks {
            waiting.spawn(take_once(node.lock("x"), hand_overs.clone()));
        }
    }
    while let Some(done) = timeout(PATIENCE, waiting.join_next()).await? {
        done??;
    }
    Ok(hand_overs.middle())
}

async fn take_once(lock: Lock, hand_overs: Arc<HandOvers>) -> anyhow::Result<()> {
    let guard = lock.acquire().await?;
    hand_overs.taken();
    hand_overs.given_back();
    Ok(guard.release().await?)
}

/// Raw locks in a ring: each holder notifies the next one.
async fn pass_by_hand(bench: &Bench, ring: &[RawLock], times: usize) -> anyhow::Result<f64> {
    let hand_overs = HandOvers::default();
    let mut calls = Vec::new();
    for owner in ring {
        calls.push(owner.calls(&bench.url()).await?);
    }
    let mut token = ring[0].acquire().await?;
    for time in 0..times {
        let (holder, next) = (time % ring.len(), (time + 1) % ring.len());
        hand_overs.given_back();
        let released = ring[holder].release(token, Some(next));
        let taken = async {
            calls[next].1.recv().await;
            let token = ring[next].acquire().await;
            hand_overs.taken();
            token
        };
        let (released, taken) = timeout(PATIENCE, async { tokio::join!(released, taken) }).await?;
        released?;
        token = taken?;
    }
    ring[times % ring.len()].release(token, None).await?;
    Ok(hand_overs.middle())
}
