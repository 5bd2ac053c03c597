//! The server-side cost of holding many idle leases.

use std::time::{Duration, Instant};

use coordinator_node::{LockGuard, Node};
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Bench;
use super::baseline::{Session, session};
use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;

const LOCKS: usize = 10_000;
const HELD_FOR: Duration = Duration::from_mins(1);
const QUICK: Duration = Duration::from_secs(10);
/// The default TTL of a node.
const TTL: Duration = Duration::from_secs(10);
const MEMBERS: usize = 3;
/// The minimum interval between renewals of a member's watch on a peer.
const REARM: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Server statistics are per role, so the lock holder and the idle members use separate roles.
const HOLDER: &str = "bench_holder";
const IDLE: &str = "bench_idle";

const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = $1";
const STATEMENTS: &str = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements s \
    JOIN pg_roles r ON r.oid = s.userid WHERE toplevel AND rolname = $1";

/// Holds many locks on one node for a minute, with default settings.
pub(super) async fn many(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    let node = node_of(bench, &inspector, HOLDER).await?;
    let guards = take(&node).await?;
    let duration = if bench.effort.is_quick { QUICK } else { HELD_FOR };
    let before = count(&inspector, STATEMENTS, HOLDER).await?;
    let sessions = peak_sessions(&inspector, HOLDER, duration).await?;
    let statements = count(&inspector, STATEMENTS, HOLDER).await? - before;
    let kept = guards.iter().filter(|guard| guard.token().is_ok()).count();
    drop(guards);
    shut_down(vec![node]).await?;
    let label = format!("{LOCKS} locks held for {duration:?}");
    let each = statements as f64 * TTL.as_secs_f64() / duration.as_secs_f64();
    let figure = |more: &str, value, max| {
        let label = format!("{label}: {more}");
        Figure::alone(label, Unit::Count, value, Target::AtMost(max))
    };
    Ok(vec![
        figure("lost", (LOCKS - kept) as f64, 0.0),
        figure("connections", sessions as f64, 5.0),
        figure("statements per TTL (10 s)", each, 20.0),
    ])
}

async fn take(node: &Node) -> anyhow::Result<Vec<LockGuard>> {
    let (mut taking, mut guards) = (JoinSet::new(), Vec::new());
    for number in 0..LOCKS {
        let lock = node.lock(number.to_string());
        taking.spawn(async move { lock.acquire().await });
    }
    while let Some(taken) = taking.join_next().await {
        guards.push(taken??);
    }
    Ok(guards)
}

/// Counts the connections of idle members that only watch each other.
pub(super) async fn idle_members(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    let mut members = Vec::new();
    for _ in 0..MEMBERS {
        members.push(node_of(bench, &inspector, IDLE).await?);
    }
    let duration = if bench.effort.is_quick { QUICK } else { REARM };
    let sessions = peak_sessions(&inspector, IDLE, duration).await?;
    shut_down(members).await?;
    let label = format!("connections per idle member, {MEMBERS} members: peak over {duration:?}");
    let each = sessions as f64 / MEMBERS as f64;
    Ok(vec![Figure::alone(label, Unit::Count, each, Target::AtMost(3.0))])
}

/// Starts a node that connects as `role`.
async fn node_of(bench: &Bench, inspector: &Session, role: &str) -> anyhow::Result<Node> {
    let create = format!(
        "CREATE EXTENSION IF NOT EXISTS pg_stat_statements; DO $$ BEGIN \
         CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'bench'; EXCEPTION WHEN duplicate_object THEN NULL; END $$"
    );
    inspector.batch_execute(&create).await?;
    let config = PostgresConfig::new(bench.url_of(role)).schema(role);
    let backend = PostgresBackend::connect(config).await?;
    Ok(Node::builder("bench").backend(backend).start().await?)
}

/// Returns the role's peak session count over `duration`.
async fn peak_sessions(inspector: &Session, role: &str, duration: Duration) -> anyhow::Result<i64> {
    let (began, mut max) = (Instant::now(), 0);
    while began.elapsed() < duration {
        sleep(POLL_INTERVAL).await;
        max = max.max(count(inspector, SESSIONS, role).await?);
    }
    Ok(max)
}

async fn count(inspector: &Session, label: &str, role: &str) -> anyhow::Result<i64> {
    Ok(inspector.query_one(label, &[&role]).await?.get(0))
}
