//! The time without a leader.
//!
//! Each node is its own process, and all times are read from the machine's one clock.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::async_trait;
use coordinator_harness::{Direction, Mode, Proxy};

use super::Bench;
use super::handover::{Exit, by_hand};
use super::raw::{Session, session};
use crate::figure::{Figure, Target, Unit, worst};
use crate::fleet::{Fleet, Queue};

/// A leader and its waiting candidates.
const NODES: usize = 3;
const TTL: Duration = Duration::from_secs(10);
/// For faults after which the lease has to run out.
const TTLS: [Duration; 3] = [
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
];
const LATE: f64 = 0.050;

/// Counts the candidates in the queue. On a direct path each process must also be watched by another, which waits for its lock.
/// Behind a proxy there are no such locks.
const WAITING: &str = "SELECT least((SELECT count(*) FROM {schema}.lease_waiter WHERE called_at IS NULL AND until > clock_timestamp()), \
    (SELECT count(*) - 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
        HAVING EXISTS (SELECT FROM {schema}.process WHERE lock IS NOT NULL)))";

/// The queue of a schema's leases.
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
    let queue = Waiters {
        session: session(&bench.url()).await?,
        sql: WAITING.replace("{schema}", schema),
    };
    Fleet::start(queue, urls, ttl).await
}

/// The same URL for all of them.
async fn alike(bench: &Bench, schema: &str, ttl: Duration) -> anyhow::Result<Fleet> {
    fleet(bench, schema, vec![bench.namespace(schema); NODES], ttl).await
}

/// `kill -9`, on a direct path.
pub(super) async fn killed(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut fleet = alike(bench, "leader_killed", TTL).await?;
    let mut rounds = Vec::new();
    for _ in 0..bench.rounds(50) {
        let raw = by_hand(&bench.url(), Exit::Vanishes).await?;
        rounds.extend(fleet.kill(1).await?.into_iter().map(|ours| (raw, ours)));
    }
    let what = "kill −9 of the leader to the next one, direct path";
    Ok(changes(what, &rounds, Target::AtMost(0.050)))
}

/// From the end of the leader's work to its successor's beginning.
pub(super) async fn resigned(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut fleet = alike(bench, "leader_resigned", TTL).await?;
    let mut rounds = Vec::new();
    for _ in 0..bench.rounds(50) {
        let raw = by_hand(&bench.url(), Exit::Unlocks).await?;
        rounds.extend(fleet.resign(1).await?.into_iter().map(|ours| (raw, ours)));
    }
    let what = "clean resign to the next leader";
    Ok(changes(what, &rounds, Target::Nothing))
}

/// The median and the maximum of leader changes, beside the raw ones.
fn changes(what: &str, rounds: &[(Duration, Duration)], at_worst: Target) -> Vec<Figure> {
    let (raw, ours): (Vec<_>, Vec<_>) = rounds.iter().copied().unzip();
    let seconds = rounds
        .iter()
        .map(|(raw, ours)| (raw.as_secs_f64(), ours.as_secs_f64()));
    let seconds: Vec<_> = seconds.collect();
    let what = |which: &str| format!("{what}: {which}; raw: a lock that passes on, and one commit");
    vec![
        Figure::paired(
            &what("p50"),
            Unit::Seconds,
            &seconds,
            Target::RatioAtMost(1.5),
        ),
        Figure::paired(
            &what(&format!("worst of {}", ours.len())),
            Unit::Seconds,
            &[(worst(&raw), worst(&ours))],
            at_worst,
        ),
    ]
}

/// SIGSTOP: everything stays connected, and nothing is sent any more.
pub(super) async fn frozen(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for ttl in TTLS {
        let schema = format!("leader_frozen_{}", ttl.as_millis());
        let mut fleet = alike(bench, &schema, ttl).await?;
        let mut spans = Vec::new();
        for _ in 0..bench.rounds(8) {
            let (old, at) = (fleet.leader, fleet.leader().suspend()?);
            let (leader, span) = fleet.next(at).await?;
            spans.push(span);
            fleet.programs[old].kill()?;
            fleet.replace(old, leader).await?;
        }
        figures.push(expiry("frozen leader to the next one", ttl, &spans, LATE));
    }
    Ok(figures)
}

/// A partition: nothing passes any more, and neither side is notified. The path is declared direct, because a proxy
/// makes the cut.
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
        let mut spans = Vec::new();
        for _ in 0..bench.rounds(8) {
            let old = fleet.leader;
            let at = coordinator_harness::process::now();
            proxies[old].set(Direction::Both, Mode::Lose);
            let (leader, span) = fleet.next(at).await?;
            spans.push(span);
            fleet.programs[old].kill()?;
            proxies[old].reset_all().await;
            proxies[old].set(Direction::Both, Mode::Pass);
            fleet.replace(old, leader).await?;
        }
        figures.push(expiry("leader cut off to the next one", ttl, &spans, LATE));
    }
    Ok(figures)
}

/// `kill -9` behind a proxy, where the end of a session proves nothing.
pub(super) async fn proxied(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let ttl = Duration::from_secs(1);
    let proxy = Proxy::to(bench.server.address())?;
    let url = format!(
        "{}?schema=leader_proxied",
        bench.server.url_at(proxy.port())
    );
    let mut fleet = fleet(bench, "leader_proxied", vec![url; NODES], ttl).await?;
    let spans = fleet.kill(bench.rounds(10)).await?;
    Ok(vec![expiry(
        "kill −9 of the leader, through a proxy",
        ttl,
        &spans,
        0.0,
    )])
}

/// The maximum of durations that may last a TTL plus some slack.
fn expiry(what: &str, ttl: Duration, spans: &[Duration], late: f64) -> Figure {
    let what = format!("{what}, ttl {ttl:?}: worst of {}", spans.len());
    let target = Target::AtMost(ttl.as_secs_f64() + late);
    Figure::alone(what, Unit::Seconds, worst(spans), target)
}
