//! Deletes rows of leases, members, groups and keyspaces that cannot be needed any more (K3). One
//! process works at a time, in small batches, by the rules of `sql/0001/60_janitor.sql`.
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
use crate::store_error::StoreError;

/// The bounds of the interval.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_hours(30 * 24);

/// The cleanup task. Dropping this stops it.
#[derive(Debug)]
pub(crate) struct Janitor {
    _task: AbortOnDropHandle<()>,
}

impl Janitor {
    pub(crate) fn start(config: &PostgresConfig, schema: &Schema, pool: Arc<Pool>) -> Self {
        let task = CleanupTask {
            lock_key: schema.advisory_key("janitor", "rows"),
            interval: config.clean_every.clamp(MIN_INTERVAL, MAX_INTERVAL),
            statement: schema.sql("select gone, more from {schema}.sweep($1, $2)"),
            pool,
        };
        Self {
            _task: AbortOnDropHandle::new(tokio::spawn(task.run())),
        }
    }
}

struct CleanupTask {
    lock_key: i64,
    interval: Duration,
    statement: String,
    pool: Arc<Pool>,
}

impl CleanupTask {
    async fn run(self) {
        // A random part of the interval, so that some rounds take place even if no process lives
        // for a whole one.
        let first = self.interval.mul_f64(rand::rng().random::<f64>());
        sleep(first).await;
        loop {
            self.run_round().await;
            sleep_with_jitter(self.interval).await;
        }
    }

    async fn run_round(&self) {
        loop {
            match self.clean_batch().await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::warn!(%error, "cannot clean up: the store keeps what nobody needs any more");
                    return;
                }
            }
        }
    }

    /// Deletes one batch. Returns whether there is more to delete.
    async fn clean_batch(&self) -> Result<bool, StoreError> {
        let interval = i64::try_from(self.interval.as_millis()).unwrap_or(i64::MAX);
        let rows = self
            .pool
            .rows(&self.statement, &[&self.lock_key, &interval])
            .await?;
        let Some(row) = rows.first() else {
            return Ok(false);
        };
        let gone: i64 = row.try_get(0)?;
        if gone > 0 {
            tracing::debug!(gone, "rows that nobody needs are deleted");
        }
        row.try_get(1).map_err(StoreError::from)
    }
}

/// Sleeps for up to a quarter longer than `span`, so that processes do not work at the same time.
pub(crate) async fn sleep_with_jitter(span: Duration) {
    let more = (span / 4).mul_f64(rand::rng().random::<f64>());
    sleep(span.saturating_add(more)).await;
}
