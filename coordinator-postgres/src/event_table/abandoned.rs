//! Ends a batch's transaction that a shard's previous owner has left open (C8).
//!
//! The idle timeout usually does that, but it doesn't run if the process froze in the middle of a
//! statement's messages or of a `COPY`.

use std::time::Duration;

use coordinator_core::{ErrorKind, Key, LeaseGuard, with_causes};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::connections::Connections;
use crate::store_error::StoreError;

const OPEN_BATCHES: &str = "select pid, {schema}.batch_lock($1) from {schema}.open_batches($1)";
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until no transaction has a batch of `guard`'s shard, and terminates the sessions of those
/// that remain at `deadline`. Call this before the shard's first claim.
pub(super) async fn wait_until_ended(
    connections: &Connections,
    guard: &dyn LeaseGuard,
    key: &Key,
    mut deadline: Instant,
) -> Result<(), StoreError> {
    loop {
        match connections.pool.rows(OPEN_BATCHES, &[&key.as_str()]).await {
            Ok(rows) if rows.is_empty() => return Ok(()),
            // Without the lease, the transaction could be our successor's.
            Ok(rows) if Instant::now() >= deadline && guard.lease().is_ok() => {
                for row in rows {
                    terminate(connections, key, row.try_get(0)?, row.try_get(1)?).await;
                }
                deadline = Instant::now() + RETRY_INTERVAL;
            }
            Err(error) if error.kind() == ErrorKind::Rejected => return Err(error),
            Ok(_) | Err(_) => {}
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn terminate(connections: &Connections, key: &Key, pid: i32, lock: i64) {
    // A pooler may have given the process to another client since.
    let is_still_open = format!(
        "pid in (select held.pid from pg_catalog.pg_locks as held where held.locktype = 'advisory' \
         and ((held.classid::bigint << 32) | held.objid::bigint) = {lock})"
    );
    let terminated = async {
        let session = connections.control().session().await?;
        session.confirm(session.client().terminate(pid, &is_still_open)).await
    };
    match terminated.await {
        Ok(()) => warn!(%key, pid, "terminated the session of a batch that was left open"),
        Err(error) => warn!(%key, pid, error = with_causes(&error),
            "a batch that was left open is blocking the shard; terminate its session, or grant \
             `pg_signal_backend` to Coordinator's role"),
    }
}
