//! The idle cost of many leases, as the server counts it.

use std::time::{Duration, Instant};

use coordinator_node::{LockGuard, Node};
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Bench;
use super::raw::{Session, session};
use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;

const LOCKS: usize = 10_000;
const HELD_FOR: Duration = Duration::from_mins(1);
const QUICK: Duration = Duration::from_secs(10);
/// The default ttl of a node.
const TTL: Duration = Duration::from_secs(10);
const MEMBERS: usize = 3;
/// Members that watch one another renew their watch at most this often.
const REARM: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The server counts by role, so the lock holder and the idle members each have their own.
const HOLDER: &str = "bench_holder";
const IDLE: &str = "bench_idle";

const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = $1";
const STATEMENTS: &str = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements s \
    JOIN pg_roles r ON r.oid = s.userid WHERE toplevel AND rolname = $1";

/// Many locks of one node at default settings, for a minute.
pub(super) async fn many(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    let node = node_of(bench, &inspector, HOLDER).await?;
    let guards = take(&node).await?;
    let span = if bench.effort.is_quick {
        QUICK
    } else {
        HELD_FOR
    };
    let before = count(&inspector, STATEMENTS, HOLDER).await?;
    let sessions = most_sessions(&inspector, HOLDER, span).await?;
    let statements = count(&inspector, STATEMENTS, HOLDER).await? - before;
    let kept = guards.iter().filter(|guard| guard.token().is_ok()).count();
    drop(guards);
    shut_down(vec![node]).await?;
    let what = format!("{LOCKS} locks held for {span:?}");
    let each = statements as f64 * TTL.as_secs_f64() / span.as_secs_f64();
    let figure = |more: &str, value, most| {
        let what = format!("{what}: {more}");
        Figure::alone(what, Unit::Count, value, Target::AtMost(most))
    };
    Ok(vec![
        figure("lost", (LOCKS - kept) as f64, 0.0),
        figure("connections", sessions as f64, 5.0),
        figure("statements in each ttl (10 s)", each, 20.0),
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

/// Members that do nothing but watch one another.
pub(super) async fn idle_members(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    let mut members = Vec::new();
    for _ in 0..MEMBERS {
        members.push(node_of(bench, &inspector, IDLE).await?);
    }
    let span = if bench.effort.is_quick { QUICK } else { REARM };
    let sessions = most_sessions(&inspector, IDLE, span).await?;
    shut_down(members).await?;
    let what = format!("connections of an idle member, one of {MEMBERS}: most in {span:?}");
    let each = sessions as f64 / MEMBERS as f64;
    Ok(vec![Figure::alone(
        what,
        Unit::Count,
        each,
        Target::AtMost(3.0),
    )])
}

/// A node that reaches the server in a role of its own.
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

/// The largest number of sessions that a role had at one moment of this span.
async fn most_sessions(inspector: &Session, role: &str, span: Duration) -> anyhow::Result<i64> {
    let (began, mut most) = (Instant::now(), 0);
    while began.elapsed() < span {
        sleep(POLL_INTERVAL).await;
        most = most.max(count(inspector, SESSIONS, role).await?);
    }
    Ok(most)
}

async fn count(inspector: &Session, what: &str, role: &str) -> anyhow::Result<i64> {
    Ok(inspector.query_one(what, &[&role]).await?.get(0))
}
