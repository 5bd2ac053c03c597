//! Ends a batch's transaction that a shard's previous owner has left open (C8).
//!
//! The idle timeout usually does that, but it doesn't run if the process froze in the middle of a
//! statement's messages or of a `COPY`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{ErrorKind, Key, LeaseGuard, with_causes};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::connections::Connections;
use crate::store_error::StoreError;

const OPEN_BATCHES: &str = "select pid, {schema}.batch_lock($1) from {schema}.open_batches($1)";
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a canceled batch has to end before its session is terminated.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// One loop's attempts to end its shard's abandoned batches. They outlive a canceled wait.
#[derive(Debug)]
pub(super) struct AbandonedBatches {
    /// Until then, an open batch may still end by itself.
    deadline: Instant,
    /// The sessions whose statements have been canceled, and when to terminate each.
    canceled: Mutex<BTreeMap<i32, Instant>>,
}

impl AbandonedBatches {
    pub(super) fn new(patience: Duration) -> Self {
        Self { deadline: Instant::now() + patience, canceled: Mutex::default() }
    }

    /// Waits until no transaction has a batch of `guard`'s shard, and ends those that remain at the
    /// deadline. Call this before the shard's first claim.
    pub(super) async fn wait_until_ended(
        &self,
        connections: &Connections,
        guard: &dyn LeaseGuard,
        key: &Key,
    ) -> Result<(), StoreError> {
        loop {
            match connections.pool.rows(OPEN_BATCHES, &[&key.as_str()]).await {
                Ok(rows) if rows.is_empty() => {
                    self.canceled.lock().clear();
                    return Ok(());
                }
                // Without the lease, the transaction could be our successor's.
                Ok(rows) if Instant::now() >= self.deadline && guard.lease().is_ok() => {
                    for row in rows {
                        self.end(connections, key, row.try_get(0)?, row.try_get(1)?).await;
                    }
                }
                Err(error) if error.kind() == ErrorKind::Rejected => return Err(error),
                Ok(_) | Err(_) => {}
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Cancels first, because Pgpool-II can mistake a terminated session for a server shutdown.
    async fn end(&self, connections: &Connections, key: &Key, pid: i32, lock: i64) {
        let terminate_at = self.canceled.lock().get(&pid).copied();
        let pause = match terminate_at {
            None => {
                cancel(connections, key, pid, lock).await;
                CANCEL_TIMEOUT
            }
            Some(due) if Instant::now() >= due => {
                terminate(connections, key, pid, lock).await;
                RETRY_INTERVAL
            }
            Some(_) => return,
        };
        self.canceled.lock().insert(pid, Instant::now() + pause);
    }
}

/// Returns the condition that a process still has the batch. A pooler may have given it to another
/// client since.
fn is_still_open(lock: i64) -> String {
    format!(
        "pid in (select held.pid from pg_catalog.pg_locks as held where held.locktype = 'advisory' \
         and ((held.classid::bigint << 32) | held.objid::bigint) = {lock})"
    )
}

/// Doesn't log a failure, because [`terminate`] follows and needs the same privilege.
async fn cancel(connections: &Connections, key: &Key, pid: i32, lock: i64) {
    let canceled = async {
        let session = connections.control().session().await?;
        session.confirm(session.client().cancel(pid, &is_still_open(lock))).await
    };
    if canceled.await.is_ok() {
        warn!(%key, pid, "canceling the statement of a batch that was left open");
    }
}

async fn terminate(connections: &Connections, key: &Key, pid: i32, lock: i64) {
    let terminated = async {
        let session = connections.control().session().await?;
        session.confirm(session.client().terminate(pid, &is_still_open(lock))).await
    };
    match terminated.await {
        Ok(()) => warn!(%key, pid, "terminated the session of a batch that was left open"),
        Err(error) => warn!(%key, pid, error = with_causes(&error),
            "a batch that was left open is blocking the shard; terminate its session, or grant \
             `pg_signal_backend` to Coordinator's role"),
    }
}
