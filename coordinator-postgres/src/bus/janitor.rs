//! Deletes messages whose retention has passed (U14). One process works at a time, in small
//! batches. The interval depends on the retention, and nothing runs while nothing is stored. All
//! other rows are deleted by `src/janitor.rs`.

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

/// The bounds of the interval for the log, which depends on its retention.
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(60);
const MIN_LOG_INTERVAL: Duration = Duration::from_millis(250);
/// Spilled payloads are kept for a minute. While there may be any, they are deleted at this
/// interval.
const SPILLED_TTL: Duration = Duration::from_secs(60);
const SPILLED_INTERVAL: Duration = Duration::from_secs(15);
/// About the most rows that one call deletes. A full batch is followed by another.
const BATCH_SIZE: i64 = 1_000;

const CLEAN_LOG: &str = "select {schema}.log_keep($1, $2, $3)";
/// For a process without an explicit retention, which must never shorten the recorded one.
const CLEAN_LOG_BY_DEFAULT: &str = "select {schema}.log_keep($1, \
    greatest($2, (select retention from {schema}.log_kept)), $3)";
const CLEAN_ABANDONED_LOG: &str = "select {schema}.log_clean_left($1)";
const CLEAN_SPILLED: &str = "select {schema}.spill_clean($1)";

/// The cleanup task. Dropping this stops it.
#[derive(Debug)]
pub(super) struct BusJanitor {
    payload_stored: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl BusJanitor {
    pub(super) fn start(connections: &Connections) -> Self {
        let payload_stored = Arc::new(Notify::new());
        // Other processes may have left payloads behind.
        payload_stored.notify_one();
        let cleaner = LogCleaner {
            lock_key: connections.schema.advisory_key("janitor", ""),
            config: connections.config.clone(),
            pool: connections.pool.clone(),
            payload_stored: payload_stored.clone(),
        };
        Self {
            payload_stored,
            _task: AbortOnDropHandle::new(tokio::spawn(cleaner.run())),
        }
    }

    /// Notes that a payload was stored.
    pub(super) fn payload_stored(&self) {
        self.payload_stored.notify_one();
    }
}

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

    /// The first call is made at once, because it also records how long the rows are kept.
    async fn clean_log(&self) {
        let interval = (self.config.retention / 4).clamp(MIN_LOG_INTERVAL, MAX_LOG_INTERVAL);
        let retention = milliseconds(self.config.retention);
        let uses_counter = self.config.cursors == Cursors::Counter;
        let params: [&dyn PortableParam; _] = [&self.lock_key, &retention, &uses_counter];
        let statement = if self.config.has_explicit_retention() {
            CLEAN_LOG
        } else {
            CLEAN_LOG_BY_DEFAULT
        };
        loop {
            self.clean(statement, &params).await;
            sleep_with_jitter(interval).await;
        }
    }

    /// Deletes the log of a fleet that was durable once.
    async fn clean_abandoned_log(&self) {
        loop {
            sleep_with_jitter(self.config.clean_every).await;
            self.clean(CLEAN_ABANDONED_LOG, &[&self.lock_key]).await;
        }
    }

    /// Sleeps until a payload is stored.
    async fn clean_spilled(&self) {
        loop {
            self.payload_stored.notified().await;
            sleep_with_jitter(SPILLED_TTL + SPILLED_INTERVAL).await;
            self.clean(CLEAN_SPILLED, &[&self.lock_key]).await;
        }
    }

    /// Repeats a statement, which returns how many rows it has deleted, while its batches are full.
    async fn clean(&self, statement: &str, params: &[&dyn PortableParam]) {
        loop {
            let rows = self.pool.rows(statement, params).await;
            match rows.and_then(|rows| deleted(&rows)) {
                Ok(BATCH_SIZE..) => {}
                Ok(_) => return,
                Err(error) => return tracing::debug!(%error, "cannot clean up"),
            }
        }
    }
}

fn deleted(rows: &[Row]) -> Result<i64, StoreError> {
    Ok(rows.first().map_or(Ok(0), |row| row.try_get(0))?)
}
