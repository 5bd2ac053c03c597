//! Leader failover time.
//!
//! Each node is a separate process, and all timestamps come from the same system clock.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::async_trait;
use coordinator_harness::{Direction, Mode, Proxy};

use super::Bench;
use super::baseline::{Session, session};
use super::handoff::{Exit, measure_baseline};
use crate::figure::{Figure, Target, Unit, max_secs};
use crate::fleet::{Fleet, Queue};

/// The number of nodes, including the leader and the waiting candidates.
const NODES: usize = 3;
const TTL: Duration = Duration::from_secs(10);
/// The TTLs to test for faults that require the lease to expire.
const TTLS: [Duration; 3] =
    [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2)];
const LATE: f64 = 0.050;

/// Counts the queued candidates. On a direct connection, the count also requires each process to
/// have a watcher blocked on its advisory lock. These locks aren't used behind a proxy.
const WAITING: &str = "SELECT least((SELECT count(*) FROM {schema}.lease_waiter WHERE called_at IS NULL AND until > clock_timestamp()), \
    (SELECT count(*) - 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
        HAVING EXISTS (SELECT FROM {schema}.process WHERE lock IS NOT NULL)))";

/// The queue of lease waiters in a schema.
struct Waiters {
    session: Arc<Session>,
    sql: String,
}

#[async_trait]
impl Queue for Waiters {
    async fn waiting(&self) -> anyhow::Result<usize> {
        let row = self.session.query_one(&self.sql, &[]).await?;
        Ok(usize::try_from(row.get::<_, i64>(0)).unwrap_or(0))
    }
}

async fn fleet(
    bench: &Bench,
    schema: &str,
    urls: Vec<String>,
    ttl: Duration,
) -> anyhow::Result<Fleet> {
    let queue =
        Waiters { session: session(&bench.url()).await?, sql: WAITING.replace("{schema}", schema) };
    Fleet::start(queue, urls, ttl).await
}

/// Starts a fleet whose nodes all use the same URL.
async fn uniform_fleet(bench: &Bench, schema: &str, ttl: Duration) -> anyhow::Result<Fleet> {
    fleet(bench, schema, vec![bench.namespace(schema); NODES], ttl).await
}

/// Measures failover after `kill -9` on a direct connection.
pub(super) async fn killed(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut fleet = uniform_fleet(bench, "leader_killed", TTL).await?;
    let mut rounds = Vec::new();
    for _ in 0..bench.rounds(50) {
        let baseline = measure_baseline(&bench.url(), Exit::Disconnects).await?;
        rounds.extend(fleet.kill(1).await?.into_iter().map(|ours| (baseline, ours)));
    }
    let label = "failover after kill -9, direct connection";
    Ok(changes(label, &rounds, 2.0, Target::AtMost(0.050)))
}

/// Measures the time from when a resigning leader stops work until its successor starts.
pub(super) async fn resigned(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut fleet = uniform_fleet(bench, "leader_resigned", TTL).await?;
    let mut rounds = Vec::new();
    for _ in 0..bench.rounds(50) {
        let baseline = measure_baseline(&bench.url(), Exit::Unlocks).await?;
        rounds.extend(fleet.resign(1).await?.into_iter().map(|ours| (baseline, ours)));
    }
    let label = "handoff after resigning";
    Ok(changes(label, &rounds, 1.7, Target::Nothing))
}

/// Returns figures for the median and maximum failover time, with their baselines.
fn changes(
    label: &str,
    rounds: &[(Duration, Duration)],
    max_ratio: f64,
    at_worst: Target,
) -> Vec<Figure> {
    let (baseline, ours): (Vec<_>, Vec<_>) = rounds.iter().copied().unzip();
    let seconds =
        rounds.iter().map(|(baseline, ours)| (baseline.as_secs_f64(), ours.as_secs_f64()));
    let seconds: Vec<_> = seconds.collect();
    let label = |which: &str| format!("{label}: {which}; baseline: advisory lock handoff + commit");
    vec![
        Figure::paired(&label("p50"), Unit::Seconds, &seconds, Target::RatioAtMost(max_ratio)),
        Figure::paired(
            &label(&format!("max of {}", ours.len())),
            Unit::Seconds,
            &[(max_secs(&baseline), max_secs(&ours))],
            at_worst,
        ),
    ]
}

/// Measures failover after `SIGSTOP`, which leaves the leader connected but unresponsive.
pub(super) async fn frozen(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for ttl in TTLS {
        let schema = format!("leader_frozen_{}", ttl.as_millis());
        let mut fleet = uniform_fleet(bench, &schema, ttl).await?;
        let mut durations = Vec::new();
        for _ in 0..bench.rounds(8) {
            let (old, at) = (fleet.leader, fleet.leader().suspend()?);
            let (leader, duration) = fleet.next(at).await?;
            durations.push(duration);
            fleet.programs[old].kill()?;
            fleet.replace(old, leader).await?;
        }
        figures.push(expiry("failover after SIGSTOP", ttl, &durations, LATE));
    }
    Ok(figures)
}

/// Measures failover after a partition that silently drops traffic. The partition is injected by a
/// proxy, so the URL has to set `direct=true` explicitly.
pub(super) async fn cut(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for ttl in TTLS {
        let schema = format!("leader_cut_{}", ttl.as_millis());
        let (mut proxies, mut urls) = (Vec::new(), Vec::new());
        for _ in 0..NODES {
            let proxy = Proxy::to(bench.server.address())?;
            let url = bench.server.url_at(proxy.port());
            urls.push(format!("{url}?schema={schema}&direct=true"));
            proxies.push(proxy);
        }
        let mut fleet = fleet(bench, &schema, urls, ttl).await?;
        let mut durations = Vec::new();
        for _ in 0..bench.rounds(8) {
            let old = fleet.leader;
            let at = coordinator_harness::process::now();
            proxies[old].set(Direction::Both, Mode::Lose);
            let (leader, duration) = fleet.next(at).await?;
            durations.push(duration);
            fleet.programs[old].kill()?;
            proxies[old].reset_all().await;
            proxies[old].set(Direction::Both, Mode::Pass);
            fleet.replace(old, leader).await?;
        }
        figures.push(expiry("failover after a partition", ttl, &durations, LATE));
    }
    Ok(figures)
}

/// Measures failover after `kill -9` behind a proxy, where a closed session doesn't prove that the
/// process is dead.
pub(super) async fn proxied(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let ttl = Duration::from_secs(1);
    let proxy = Proxy::to(bench.server.address())?;
    let url = format!("{}?schema=leader_proxied", bench.server.url_at(proxy.port()));
    let mut fleet = fleet(bench, "leader_proxied", vec![url; NODES], ttl).await?;
    let durations = fleet.kill(bench.rounds(10)).await?;
    Ok(vec![expiry("failover after kill -9, through a proxy", ttl, &durations, 0.0)])
}

/// Returns a figure for the maximum duration, with a target of one TTL plus some slack.
fn expiry(label: &str, ttl: Duration, durations: &[Duration], late: f64) -> Figure {
    let label = format!("{label}, TTL {ttl:?}: max of {}", durations.len());
    let target = Target::AtMost(ttl.as_secs_f64() + late);
    Figure::alone(label, Unit::Seconds, max_secs(durations), target)
}
