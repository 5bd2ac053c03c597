//! Finds fenced transactions that block a takeover, and optionally terminates them (F3).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{BoxError, Claim, ClaimId, Instance, Key};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, warn};
use uuid::Uuid;

use crate::connections::Connections;
use crate::query::typed;

/// Tracks how long each grant has been blocked. The state is kept across requests because callers
/// time out and retry well within a TTL.
#[derive(Debug, Default)]
pub(super) struct BlockingWriters {
    since: Mutex<BTreeMap<(Instance, ClaimId), Instant>>,
    /// Limits the check to one extra connection. The check is skipped if this mutex is already
    /// locked.
    report_mutex: Arc<tokio::sync::Mutex<()>>,
}

impl BlockingWriters {
    /// Each time 90% of the TTL passes, logs the transactions that hold a lease's fence. Also
    /// terminates them if `evict_writers` is set.
    ///
    /// The server only reports blockers for a waiting session, so this briefly waits for the fence
    /// on a separate connection, where it can't block heartbeats. This method is cancel safe
    /// because a check in progress runs to completion.
    pub(super) async fn watch(
        &self,
        connections: &Arc<Connections>,
        claim: &Claim,
        fence: Uuid,
    ) -> Infallible {
        let grant = (claim.instance, claim.id);
        loop {
            let since = {
                let mut since = self.since.lock();
                since.retain(|_, since| since.elapsed() < connections.config.max_ttl * 2);
                *since.entry(grant).or_insert_with(Instant::now)
            };
            sleep_until(since + claim.ttl * 9 / 10).await;
            self.since.lock().insert(grant, Instant::now());
            let runtime = &connections.runtime;
            let (connections, key) = (connections.clone(), claim.key.clone());
            let report_mutex = self.report_mutex.clone();
            runtime.spawn(async move {
                let Ok(_guard) = report_mutex.try_lock() else {
                    return;
                };
                if let Err(error) = report_writers(&connections, &key, fence).await {
                    debug!(%key, %error, "cannot identify the transaction blocking a takeover");
                }
            });
        }
    }

    /// Stops tracking a grant that is no longer blocked.
    pub(super) fn forget(&self, claim: &Claim) {
        self.since.lock().remove(&(claim.instance, claim.id));
    }
}

/// How long the extra session waits for the fence while we query its blockers.
const LOCK_WAIT: Duration = Duration::from_secs(1);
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

async fn report_writers(connections: &Connections, key: &Key, fence: Uuid) -> Result<(), BoxError> {
    let session = connections.target.dial(None).await?;
    // Use a transaction, so that a pooler keeps us on one server connection.
    let begin = format!(
        "begin isolation level read committed read write; set local lock_timeout = 0; set local statement_timeout = {}",
        LOCK_WAIT.as_millis()
    );
    session.client().batch_execute(&begin).await?;
    let own_pid = "select pg_catalog.pg_backend_pid()";
    let row = session.client().query_typed_one(own_pid, &[]).await?;
    let pid: i32 = row.try_get(0)?;
    let statement = connections.sql("select from {schema}.fence where id = $1 for update");
    let parameters = typed(&[&fence]);
    // We only need to wait for the lock. If we get it before the timeout, the rollback releases it
    // immediately.
    let mut wait = pin!(session.client().query_typed(&statement, &parameters));
    while timeout(POLL_INTERVAL, &mut wait).await.is_err() {
        let writers: Vec<i32> = connections.call_row(WRITERS, &[&pid]).await?.try_get(0)?;
        if !writers.is_empty() {
            log_writers(connections, key, &writers).await;
            drop(wait.await);
            break;
        }
    }
    session.client().batch_execute("rollback").await?;
    Ok(())
}

async fn log_writers(connections: &Connections, key: &Key, writers: &[i32]) {
    let evicted = connections.config.evict_writers;
    let remedy = if evicted {
        "terminating them"
    } else {
        "terminate them, or set `evict_writers=true` in the URL to do so automatically"
    };
    warn!(%key, ?writers, evicted, "fenced transactions are blocking a takeover; {remedy}");
    if evicted {
        evict(connections, writers).await;
    }
}

async fn evict(connections: &Connections, writers: &[i32]) {
    let end = "select pg_catalog.pg_terminate_backend(writer) from pg_catalog.unnest($1) as writer";
    let ended = connections.call(end, &[&writers]).await;
    if let Err(error) = ended {
        warn!(%error, "cannot terminate a fenced transaction");
    }
}
