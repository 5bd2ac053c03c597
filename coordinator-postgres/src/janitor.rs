//! Deletes rows of members, groups and keyspaces that cannot be needed any more (K3). One process
//! works at a time, in small batches, by the rules of `sql/0001/60_janitor.sql`. Leases have a more
//! frequent round of their own, in `leases/cleanup.rs`.
//!
//! Every process runs this task, and all together complete one round in
//! [`PostgresConfig::clean_every`]. It uses the pool, so no lease or heartbeat waits for it.

use std::sync::Arc;
use std::time::Duration;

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
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(run(
        pool,
        lock_key(schema),
        config.clean_every,
    )))
}

/// The advisory lock that lets only one process delete rows at a time.
pub(crate) fn lock_key(schema: &Schema) -> i64 {
    schema.advisory_key("janitor", "rows")
}

async fn run(pool: Arc<Pool>, lock_key: i64, interval: Duration) {
    // A random part of the interval, so that some rounds take place even if no process lives for a
    // whole one.
    let first = interval.mul_f64(rand::rng().random::<f64>());
    sleep(first).await;
    loop {
        if let Err(error) = sweep(&pool, lock_key, milliseconds(interval)).await {
            tracing::warn!(%error, "cannot clean up: the store keeps what nobody needs any more");
        }
        sleep_with_jitter(interval).await;
    }
}

/// Deletes batch after batch, while there is more to delete.
async fn sweep(pool: &Pool, lock_key: i64, interval_ms: i64) -> Result<(), StoreError> {
    while let Some(row) = pool.rows(SWEEP, &[&lock_key, &interval_ms]).await?.pop() {
        let (gone, has_more): (i64, bool) = (row.try_get(0)?, row.try_get(1)?);
        if gone > 0 {
            tracing::debug!(gone, "rows that nobody needs are deleted");
        }
        if !has_more {
            break;
        }
    }
    Ok(())
}

/// Sleeps for up to a quarter longer than `span`, so that processes do not work at the same time.
pub(crate) async fn sleep_with_jitter(span: Duration) {
    let more = (span / 4).mul_f64(rand::rng().random::<f64>());
    sleep(span.saturating_add(more)).await;
}
