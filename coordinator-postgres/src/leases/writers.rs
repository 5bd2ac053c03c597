//! Finds the fenced transactions that block a take-over, and terminates them if configured (F3).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{BoxError, Claim, ClaimId, Instance, Key};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};
use uuid::Uuid;

use crate::connections::Connections;
use crate::query::typed;

/// Since when each grant has been blocked. This outlives a single request: callers give up after a
/// part of a TTL, and ask again.
#[derive(Debug, Default)]
pub(super) struct BlockingWriters {
    since: Mutex<BTreeMap<(Instance, ClaimId), Instant>>,
    /// One session at a time is enough. Whoever finds it locked checks again later.
    report_mutex: Arc<tokio::sync::Mutex<()>>,
}

impl BlockingWriters {
    /// Logs which transactions hold the fence of a lease, every nine tenths of a TTL, and
    /// terminates them if configured. A separate session waits briefly for the fence, so that the
    /// server can name the blockers: on the control session, heartbeats would wait behind it.
    /// Cancel safe: a check that has begun is completed.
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
            let (connections, key) = (connections.clone(), claim.key.clone());
            let report_mutex = self.report_mutex.clone();
            tokio::spawn(async move {
                let Ok(_one) = report_mutex.try_lock() else {
                    return;
                };
                if let Err(error) = report_writers(&connections, &key, fence).await {
                    debug!(%key, %error, "cannot find out which transaction blocks the grant");
                }
            });
        }
    }

    /// The grant is no longer blocked.
    pub(super) fn forget(&self, claim: &Claim) {
        self.since.lock().remove(&(claim.instance, claim.id));
    }
}

/// How long the session waits for the fence. Meanwhile the server is asked for the blockers.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// How long after the start of the wait the server is asked.
const SETTLE_TIME: Duration = Duration::from_millis(50);

async fn report_writers(connections: &Connections, key: &Key, fence: Uuid) -> Result<(), BoxError> {
    let session = connections.target.dial(None).await?;
    // In one transaction, so that a pooler keeps it in one session.
    let begin = format!(
        "begin isolation level read committed read write; set local lock_timeout = 0; set local statement_timeout = {}",
        LOCK_WAIT.as_millis()
    );
    session.client().batch_execute(&begin).await?;
    let own_pid = "select pg_catalog.pg_backend_pid()";
    let row = session.client().query_typed_one(own_pid, &[]).await?;
    let pid = row.try_get(0)?;
    let statement = connections.sql("select from {schema}.fence where id = $1 for update");
    let parameters = typed(&[&fence]);
    let wait = session.client().query_typed(&statement, &parameters);
    let logged = async {
        sleep(SETTLE_TIME).await;
        log_writers(connections, key, pid).await;
    };
    // The lock itself is not needed. The wait ends by its timeout, or with the lock, which the
    // rollback releases at once.
    drop(tokio::join!(wait, logged));
    session.client().batch_execute("rollback").await?;
    Ok(())
}

async fn log_writers(connections: &Connections, key: &Key, pid: i32) {
    let blocking = "select coalesce(pg_catalog.array_agg(writer), '{}') \
        from pg_catalog.unnest(pg_catalog.pg_blocking_pids($1)) as writer";
    let asked = connections.call_row(blocking, &[&pid]).await;
    let writers: Vec<i32> = match asked {
        Ok(row) => row.get(0),
        Err(error) => {
            debug!(%error, "cannot find out which transaction blocks the grant");
            return;
        }
    };
    if writers.is_empty() {
        return;
    }
    let evicted = connections.config.evict_writers;
    warn!(%key, ?writers, evicted, "fenced transactions hold a take-over up");
    if evicted {
        evict(connections, &writers).await;
    }
}

async fn evict(connections: &Connections, writers: &[i32]) {
    let end = "select pg_catalog.pg_terminate_backend(writer) from pg_catalog.unnest($1) as writer";
    let ended = connections.call(end, &[&writers]).await;
    if let Err(error) = ended {
        warn!(%error, "a fenced transaction could not be ended");
    }
}
