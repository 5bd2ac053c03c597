//! Identifies the transactions that hold a fence (F3).
//!
//! The server only reports blockers for a waiting session, so this briefly waits for the row on a
//! separate connection, where it can't block heartbeats.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{BlockedRows, BlockingSession};
use coordinator_core::{BoxError, FencingToken};
use tokio::time::sleep;
use tokio_postgres::Row;
use tracing::debug;
use uuid::Uuid;

use crate::connections::Connections;

/// How long the extra session waits for the fence while we query its blockers.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(1);
/// How often to query for blockers during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Finds the sessions holding the row that session `$1` is waiting for. Excludes other waiters,
/// which `pg_blocking_pids` also reports.
const WRITERS: &str = "with queue as (select $1::int as pid union \
    select l.pid from pg_catalog.pg_locks as l \
    join pg_catalog.pg_locks as own using (locktype, database, relation, page, tuple) \
    where own.pid = $1 and locktype = 'tuple') \
    select coalesce(pg_catalog.array_agg(distinct writer), '{}') \
    from queue, pg_catalog.unnest(pg_catalog.pg_blocking_pids(queue.pid)) as writer \
    where writer not in (select pid from queue)";

/// The state and times are null for another role's session, without `pg_read_all_stats`.
const SESSIONS: &str = "select pid, a.application_name, a.state, \
    extract(epoch from pg_catalog.clock_timestamp() - a.xact_start)::float8 \
    from pg_catalog.unnest($1) as pid left join pg_catalog.pg_stat_activity as a using (pid)";

/// A row that fenced transactions lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FenceRow {
    /// A lease's fence, until it has been raised to `token`.
    Lease {
        id: Uuid,
        token: FencingToken,
    },
    Checkpoint {
        keyspace: Uuid,
        shard: i32,
    },
}

impl FenceRow {
    /// Returns a statement that waits for the row. It must be rolled back.
    fn lock_statement(self) -> String {
        match self {
            // Once the fence is raised, it is the new holder's transactions that lock the row.
            Self::Lease { id, token } => format!(
                "select from {{schema}}.fence where id = '{id}' and token < {} for update",
                i64::from(token)
            ),
            // Unlike a `select`, this also waits for a row that hasn't been committed yet.
            Self::Checkpoint { keyspace, shard } => format!(
                "insert into {{schema}}.checkpoint (keyspace_id, shard, group_name, keyspace, fence) \
                 values ('{keyspace}', {shard}, '', '', 0) \
                 on conflict (keyspace_id, shard) do update set fence = 0 where false"
            ),
        }
    }

    /// Returns how long to wait before opening a connection to identify the blockers. A lease
    /// request times out after a third of its TTL, but a checkpoint request has longer.
    fn lookup_delay(self) -> Duration {
        match self {
            Self::Lease { .. } => Duration::from_millis(100),
            Self::Checkpoint { .. } => Duration::from_secs(1),
        }
    }
}

/// Tells the callers of blocked requests which sessions they are waiting for.
#[derive(Debug)]
pub(crate) struct Blockers(BlockedRows<FenceRow>);

impl Default for Blockers {
    fn default() -> Self {
        Self(BlockedRows::new("look for `idle in transaction` in pg_stat_activity"))
    }
}

impl Blockers {
    /// Reports that the current request found `row` locked.
    pub(crate) fn report(&self, connections: &Arc<Connections>, row: FenceRow) {
        let shared = connections.clone();
        let lookup = async move {
            describe_blockers(&shared, row).await.unwrap_or_else(|error| {
                debug!(%error, "cannot identify the transaction that holds a fence");
                Vec::new()
            })
        };
        let (blocked, task) = self.0.wait(row, row.lookup_delay(), lookup);
        blocked.report();
        if let Some(task) = task {
            let task = connections.target.closer.until_closed(task);
            connections.runtime.spawn(task);
        }
    }

    pub(crate) fn forget(&self, row: FenceRow) {
        self.0.forget(&row);
    }
}

/// Returns the PIDs of the sessions that hold a row.
pub(crate) async fn blocking_pids(
    connections: &Connections,
    row: FenceRow,
) -> Result<Vec<i32>, BoxError> {
    let session = connections.target.dial(None).await?;
    // Use a transaction, so that a pooler keeps us on one server connection.
    let begin = format!(
        "begin isolation level read committed read write; set local lock_timeout = 0; set local statement_timeout = {}",
        LOCK_WAIT.as_millis()
    );
    session.client().batch_execute(&begin).await?;
    let own_pid: i32 = session
        .client()
        .query_typed_one("select pg_catalog.pg_backend_pid()", &[])
        .await?
        .try_get(0)?;

    // If we get the lock, the same request releases it, so freezing here can't block a takeover.
    let lock = connections.sql(&row.lock_statement());
    let lock = format!("savepoint probe; {lock}; rollback to probe");
    let wait = connections.runtime.spawn(async move {
        // This normally times out.
        drop(session.client().batch_execute(&lock).await);
        session
    });

    let mut pids = Vec::new();
    while pids.is_empty() && !wait.is_finished() {
        sleep(POLL_INTERVAL).await;
        pids = connections.call_row(WRITERS, &[&own_pid]).await?.try_get(0)?;
    }
    connections.runtime.spawn(async move {
        if let Ok(session) = wait.await {
            drop(session.client().batch_execute("rollback").await);
        }
    });
    Ok(pids)
}

async fn describe_blockers(
    connections: &Connections,
    row: FenceRow,
) -> Result<Vec<BlockingSession>, BoxError> {
    let pids = blocking_pids(connections, row).await?;
    let sessions = connections.call(SESSIONS, &[&pids.as_slice()]).await?;
    sessions.iter().map(describe).collect()
}

fn describe(session: &Row) -> Result<BlockingSession, BoxError> {
    let pid: i32 = session.try_get(0)?;
    if pid == 0 {
        return Ok(BlockingSession::new(
            "pg_prepared_xacts".into(),
            "a prepared transaction".into(),
            None,
        ));
    }
    let application: Option<&str> = session.try_get(1)?;
    let state: Option<&str> = session.try_get(2)?;
    let age: Option<f64> = session.try_get(3)?;
    let mut details = match application {
        None | Some("") => "no application name".to_owned(),
        Some(name) => format!("application `{name}`"),
    };
    if let Some(state) = state {
        details.push_str(", ");
        details.push_str(state);
    }
    let age = age.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(BlockingSession::new(format!("backend {pid}"), details, age))
}
