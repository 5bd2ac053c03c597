//! Counts the queries that idle nodes send, using the server's statistics.

use std::time::Duration;

use anyhow::Context;
use coordinator_core::Backend;
use coordinator_node::Node;
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use tokio::time::{sleep, timeout};

use super::Bench;
use super::baseline::{Session, session};
use crate::figure::{Figure, Target, Unit};
use crate::nodes::{TIMEOUT, shut_down};

/// The measurement period. It covers six default TTLs and two renewals of each watch.
const WATCHED: Duration = Duration::from_secs(60);
const QUICK: Duration = Duration::from_secs(5);
/// The time allowed for connection setup.
const SETTLE: Duration = Duration::from_secs(3);

/// One role per node because the server counts statements by role.
const ROLES: [&str; 3] = ["bench_leader", "bench_candidate", "bench_member"];

/// Counts each role's statements, separating out connection health probes (U5).
const CALLS: &str = "SELECT r.rolname::text, coalesce(sum(s.calls) FILTER (WHERE NOT probe), 0)::float8, \
    coalesce(sum(s.calls) FILTER (WHERE probe), 0)::float8 \
    FROM pg_roles r LEFT JOIN (SELECT *, query ~* '^\\s*select\\s*(\\$?1)?\\s*;?\\s*$' \
    OR query ~* 'select is_standby' AS probe FROM pg_stat_statements WHERE toplevel) s ON s.userid = r.oid \
    WHERE r.rolname LIKE 'bench\\_%' GROUP BY 1";

/// Lists every statement, for diagnostics.
const EACH: &str = "SELECT r.rolname::text, s.calls::float8, left(s.query, 90) FROM pg_stat_statements s \
    JOIN pg_roles r ON s.userid = r.oid WHERE r.rolname LIKE 'bench\\_%' AND toplevel ORDER BY 1, 2 DESC";

/// Counts each table's updates, and how many were HOT (changed no index).
const HOT: &str = "SELECT relname::text, n_tup_upd, n_tup_hot_upd FROM pg_stat_user_tables \
    WHERE schemaname = 'idle' AND n_tup_upd > 0 ORDER BY 1";

/// Measures an idle leader, candidate and member for one minute.
pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let inspector = session(&bench.url()).await?;
    inspector.batch_execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await?;
    for role in ROLES {
        let create = format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'bench'");
        inspector.batch_execute(&create).await?;
    }
    let leader = locks_only(&bench.url_of(ROLES[0])).await?;
    let election = leader.election("e");
    let leads =
        timeout(TIMEOUT, election.campaign()).await.context("timed out waiting for a leader")??;
    let candidate = locks_only(&bench.url_of(ROLES[1])).await?;
    let waiting = tokio::spawn({
        let election = candidate.election("e");
        async move { election.campaign().await.map(drop) }
    });
    let backend = PostgresBackend::connect(config(&bench.url_of(ROLES[2]))).await?;
    let member = Node::builder("idle").backend(backend).start().await?;
    sleep(SETTLE).await;
    inspector.execute("SELECT pg_stat_statements_reset()", &[]).await?;
    let watched = if bench.effort.is_quick { QUICK } else { WATCHED };
    sleep(watched).await;
    let figures = figures(&inspector, watched).await;
    waiting.abort();
    drop(leads);
    shut_down(vec![leader, candidate, member]).await?;
    figures
}

async fn figures(inspector: &Session, watched: Duration) -> anyhow::Result<Vec<Figure>> {
    for row in inspector.query(EACH, &[]).await? {
        let (role, calls, query): (&str, f64, &str) = (row.get(0), row.get(1), row.get(2));
        let query = query.split_whitespace().collect::<Vec<_>>().join(" ");
        eprintln!("  {role}: {calls:.0} × {query}");
    }
    let rows = inspector.query(CALLS, &[]).await?;
    let mut figures = Vec::new();
    let kinds = [
        (ROLES[1], "idle candidate: queries per 30 s", 30.0, 1.0),
        (ROLES[0], "idle leader: queries per TTL (10 s)", 10.0, 4.0),
        (ROLES[2], "idle member: queries per 2 s", 2.0, 1.0),
    ];
    for (role, label, per, max) in kinds {
        let row = rows.iter().find(|row| row.get::<_, &str>(0) == role);
        let row = row.context("no statistics for this role")?;
        let (calls, probes): (f64, f64) = (row.get(1), row.get(2));
        let scale = per / watched.as_secs_f64();
        let label = format!("{label}, plus {:.1} probes", probes * scale);
        figures.push(Figure::alone(label, Unit::Count, calls * scale, Target::AtMost(max)));
    }
    for row in inspector.query(HOT, &[]).await? {
        let (table, updates, hot): (&str, i64, i64) = (row.get(0), row.get(1), row.get(2));
        let label = format!("HOT updates on `{table}`, out of {updates}");
        let share = hot as f64 / updates as f64 * 100.0;
        // The first updates to a new row may not be HOT if its page is full.
        let target = if table.contains("beat") { Target::AtLeast(100.0) } else { Target::Nothing };
        figures.push(Figure::alone(label, Unit::Percent, share, target));
    }
    Ok(figures)
}

fn config(url: &str) -> PostgresConfig {
    PostgresConfig::new(url).schema("idle")
}

/// Starts a node with only a lock backend.
async fn locks_only(url: &str) -> anyhow::Result<Node> {
    let backend = Backend::from(PostgresBackend::connect(config(url)).await?);
    let mut locks = Backend::default();
    locks.locks = backend.locks;
    Ok(Node::builder("idle").backend(locks).start().await?)
}
