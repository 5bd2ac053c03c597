//! Deletes obsolete member, group and keyspace rows (K3) in small batches, one process at a time.
//! See `sql/current/cleanup.sql` for the rules. Leases are cleaned up more often, by
//! `leases/cleanup.rs`.
//!
//! Every process runs this task, but the fleet completes only one round per
//! [`PostgresConfig::clean_every`]. The task uses the pool, so it never delays renewals or
//! heartbeats.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Closer;
use rand::RngExt as _;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::config::PostgresConfig;
use crate::names::Schema;
use crate::pool::Pool;
use crate::store_error::{StoreError, milliseconds};

const SWEEP: &str = "select gone, more from {schema}.sweep($1, $2)";

/// Starts the cleanup task. Dropping the handle stops it.
pub(crate) fn start(
    config: &PostgresConfig,
    schema: &Schema,
    pool: Arc<Pool>,
    closer: &Closer,
) -> AbortOnDropHandle<()> {
    let lock_key = lock_key(schema);
    let interval = config.clean_every;
    let task = closer.while_open(move || run(pool.clone(), lock_key, interval));
    AbortOnDropHandle::new(tokio::spawn(task))
}

/// Returns the key of the advisory lock that serializes cleanup.
pub(crate) fn lock_key(schema: &Schema) -> i64 {
    schema.advisory_key("janitor", "rows")
}

async fn run(pool: Arc<Pool>, lock_key: i64, interval: Duration) {
    // Start at a random offset, so that cleanup happens even if no process runs for a full
    // interval.
    let offset = interval.mul_f64(rand::rng().random::<f64>());
    sleep(offset).await;
    loop {
        if let Err(error) = sweep(&pool, lock_key, milliseconds(interval)).await {
            tracing::warn!(%error, "cannot delete obsolete rows");
        }
        sleep_with_jitter(interval).await;
    }
}

/// Deletes batches until nothing is left.
async fn sweep(pool: &Pool, lock_key: i64, interval_ms: i64) -> Result<(), StoreError> {
    while let Some(row) = pool.rows(SWEEP, &[&lock_key, &interval_ms]).await?.pop() {
        let deleted: i64 = row.try_get(0)?;
        let has_more: bool = row.try_get(1)?;
        if deleted > 0 {
            tracing::debug!(deleted, "deleted obsolete rows");
        }
        if !has_more {
            break;
        }
    }
    Ok(())
}

/// Sleeps for `duration` plus up to 25% jitter, to keep processes from running in lockstep.
pub(crate) async fn sleep_with_jitter(duration: Duration) {
    let jitter = (duration / 4).mul_f64(rand::rng().random::<f64>());
    sleep(duration.saturating_add(jitter)).await;
}
