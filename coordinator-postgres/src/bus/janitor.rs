//! Deletes messages whose retention has passed (U14). One process works at a time, in small
//! batches. The interval depends on the retention, and nothing runs while nothing is stored. All
//! other rows are deleted by `src/janitor.rs`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Cursors, PostgresConfig, Spill};
use crate::janitor::sleep_with_jitter;
use crate::names::Schema;
use crate::pool::Pool;
use crate::query::PortableParam;
use crate::store_error::StoreError;

/// The bounds of the interval for the log, which depends on its retention.
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(60);
const MIN_LOG_INTERVAL: Duration = Duration::from_millis(250);
/// Spilled payloads are kept for a minute. While there may be any, they are deleted at this
/// interval.
const SPILLED_TTL: Duration = Duration::from_secs(60);
const SPILLED_INTERVAL: Duration = Duration::from_secs(15);
/// About the most rows that one call deletes. A full batch is followed by another.
const BATCH_SIZE: i64 = 1_000;

/// The cleanup task. Dropping this stops it.
#[derive(Debug)]
pub(super) struct BusJanitor {
    payload_stored: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl BusJanitor {
    pub(super) fn start(config: &PostgresConfig, schema: &Schema, pool: Arc<Pool>) -> Self {
        let payload_stored = Arc::new(Notify::new());
        // Other processes may have left payloads behind.
        payload_stored.notify_one();
        let cleaner = LogCleaner {
            lock_key: schema.advisory_key("janitor", ""),
            schema: schema.clone(),
            pool,
            retention: config.retention,
            clean_every: config.clean_every,
            uses_counter: config.cursors == Cursors::Counter,
            payload_stored: payload_stored.clone(),
        };
        Self {
            payload_stored,
            _task: AbortOnDropHandle::new(tokio::spawn(cleaner.run(config.spill))),
        }
    }

    /// Notes that a payload was stored.
    pub(super) fn payload_stored(&self) {
        self.payload_stored.notify_one();
    }
}

struct LogCleaner {
    lock_key: i64,
    schema: Schema,
    pool: Arc<Pool>,
    retention: Duration,
    clean_every: Duration,
    uses_counter: bool,
    payload_stored: Arc<Notify>,
}

impl LogCleaner {
    async fn run(self, spill: Spill) {
        match spill {
            Spill::Always => self.clean_log().await,
            Spill::Overflow => {
                tokio::join!(self.clean_spilled(), self.clean_abandoned_log());
            }
            Spill::Never => self.clean_abandoned_log().await,
        }
    }

    /// The first call is made at once, because it also records how long the rows are kept.
    async fn clean_log(&self) {
        let interval = (self.retention / 4).clamp(MIN_LOG_INTERVAL, MAX_LOG_INTERVAL);
        loop {
            self.clean(CleanupKind::Log).await;
            sleep_with_jitter(interval).await;
        }
    }

    /// Deletes the log of a fleet that was durable once.
    async fn clean_abandoned_log(&self) {
        loop {
            sleep_with_jitter(self.clean_every).await;
            self.clean(CleanupKind::AbandonedLog).await;
        }
    }

    /// Sleeps until a payload is stored.
    async fn clean_spilled(&self) {
        loop {
            self.payload_stored.notified().await;
            sleep_with_jitter(SPILLED_TTL + SPILLED_INTERVAL).await;
            self.clean(CleanupKind::SpilledPayloads).await;
        }
    }

    async fn clean(&self, kind: CleanupKind) {
        loop {
            match self.clean_batch(kind).await {
                Ok(deleted) if deleted >= BATCH_SIZE => {}
                Ok(_) => return,
                Err(error) => {
                    tracing::debug!(%error, "cannot clean up");
                    return;
                }
            }
        }
    }

    /// Deletes one batch, and returns the number of rows.
    async fn clean_batch(&self, kind: CleanupKind) -> Result<i64, StoreError> {
        let retention = i64::try_from(self.retention.as_millis()).unwrap_or(i64::MAX);
        let (statement, params): (_, &[&dyn PortableParam]) = match kind {
            CleanupKind::Log => (
                "select {schema}.log_keep($1, $2, $3)",
                &[&self.lock_key, &retention, &self.uses_counter],
            ),
            CleanupKind::AbandonedLog => ("select {schema}.log_clean_left($1)", &[&self.lock_key]),
            CleanupKind::SpilledPayloads => ("select {schema}.spill_clean($1)", &[&self.lock_key]),
        };
        let rows = self.pool.rows(&self.schema.sql(statement), params).await?;
        let count = rows.first().map(|row| row.try_get(0)).transpose();
        Ok(count?.unwrap_or(0))
    }
}

/// The rows to delete.
#[derive(Debug, Clone, Copy)]
enum CleanupKind {
    Log,
    AbandonedLog,
    SpilledPayloads,
}
