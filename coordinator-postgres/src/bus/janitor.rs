//! Deletes expired messages (U14) in small batches, one process at a time. The interval scales with
//! the retention. See `src/janitor.rs` for all other rows.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Cursors, PostgresConfig, Spill};
use crate::connections::Connections;
use crate::janitor::sleep_with_jitter;
use crate::pool::Pool;
use crate::query::{PortableParam, Row};
use crate::store_error::{StoreError, milliseconds};

/// Bounds for the log cleanup interval.
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(60);
const MIN_LOG_INTERVAL: Duration = Duration::from_millis(250);
/// How long spilled payloads are kept, and the additional delay before they are deleted.
const SPILLED_TTL: Duration = Duration::from_secs(60);
const SPILLED_INTERVAL: Duration = Duration::from_secs(15);
/// The approximate maximum number of rows deleted per call. A call that reaches this limit is
/// repeated.
const BATCH_SIZE: i64 = 1_000;

const CLEAN_LOG: &str = "select {schema}.log_keep($1, $2, $3)";
/// Used when no retention is configured, because the recorded one then applies.
const CLEAN_LOG_BY_DEFAULT: &str = "select {schema}.log_keep($1, \
    coalesce((select retention from {schema}.log_kept), $2), $3)";
const CLEAN_ABANDONED_LOG: &str = "select {schema}.log_clean_left($1)";
const CLEAN_SPILLED: &str = "select {schema}.spill_clean($1)";

/// A handle to the cleanup task, which stops when this is dropped.
#[derive(Debug)]
pub(super) struct BusJanitor {
    payload_stored: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl BusJanitor {
    pub(super) fn start(connections: &Arc<Connections>) -> Self {
        let payload_stored = Arc::new(Notify::new());
        // Other processes may have left payloads behind.
        payload_stored.notify_one();
        let cleaner = LogCleaner {
            lock_key: connections.schema.advisory_key("janitor", ""),
            config: connections.config.clone(),
            pool: connections.pool.clone(),
            payload_stored: payload_stored.clone(),
        };
        Self { payload_stored, _task: connections.spawn_while_open(move |_| cleaner.clone().run()) }
    }

    /// Schedules a cleanup for a newly stored payload.
    pub(super) fn payload_stored(&self) {
        self.payload_stored.notify_one();
    }
}

#[derive(Clone)]
struct LogCleaner {
    lock_key: i64,
    config: PostgresConfig,
    pool: Arc<Pool>,
    payload_stored: Arc<Notify>,
}

impl LogCleaner {
    async fn run(self) {
        if !self.config.cleanup {
            return;
        }
        match self.config.spill {
            Spill::Always => self.clean_log().await,
            Spill::Overflow => {
                tokio::join!(self.clean_spilled(), self.clean_abandoned_log());
            }
            Spill::Never => self.clean_abandoned_log().await,
        }
    }

    /// Cleans the log periodically. The first run is immediate because it also records the
    /// retention.
    async fn clean_log(&self) {
        let interval = (self.config.retention / 4).clamp(MIN_LOG_INTERVAL, MAX_LOG_INTERVAL);
        let retention = milliseconds(self.config.retention);
        let uses_counter = self.config.cursors == Cursors::Counter;
        let params: [&dyn PortableParam; _] = [&self.lock_key, &retention, &uses_counter];
        let statement =
            if self.config.has_explicit_retention() { CLEAN_LOG } else { CLEAN_LOG_BY_DEFAULT };
        loop {
            self.clean(statement, &params).await;
            sleep_with_jitter(interval).await;
        }
    }

    /// Cleans up the log after a fleet has stopped using durable messages.
    async fn clean_abandoned_log(&self) {
        loop {
            sleep_with_jitter(self.config.clean_every).await;
            self.clean(CLEAN_ABANDONED_LOG, &[&self.lock_key]).await;
        }
    }

    /// Deletes spilled payloads, sleeping while there are none.
    async fn clean_spilled(&self) {
        loop {
            self.payload_stored.notified().await;
            sleep_with_jitter(SPILLED_TTL + SPILLED_INTERVAL).await;
            self.clean(CLEAN_SPILLED, &[&self.lock_key]).await;
        }
    }

    /// Repeats `statement` until it deletes less than a full batch.
    async fn clean(&self, statement: &str, params: &[&dyn PortableParam]) {
        loop {
            let rows = self.pool.rows(statement, params).await;
            match rows.and_then(|rows| deleted(&rows)) {
                Ok(BATCH_SIZE..) => {}
                Ok(_) => return,
                Err(error) => return tracing::debug!(%error, "cannot delete expired messages"),
            }
        }
    }
}

fn deleted(rows: &[Row]) -> Result<i64, StoreError> {
    Ok(rows.first().map_or(Ok(0), |row| row.try_get(0))?)
}
