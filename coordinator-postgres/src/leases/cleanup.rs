//! Deletes locks and elections that have been free for two minutes (K3). See
//! `sql/current/cleanup.sql` for the rules.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::ErrorKind;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use crate::connections::Connections;
use crate::data_check::warn_about_clock_step;
use crate::janitor::{lock_key, sleep_with_jitter};
use crate::query::Row;
use crate::store_error::{StoreError, milliseconds};

const SWEEP: &str = "select deleted_rows, has_more, shortened from {schema}.sweep_names($1, $2)";

/// The number of cleanup rounds per `clean_every` interval. By default, a round runs every 30 s.
const ROUNDS: u32 = 20;
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the cleanup task. Dropping the handle stops it.
pub(super) fn start(connections: &Arc<Connections>) -> AbortOnDropHandle<()> {
    connections.spawn_while_open(run)
}

/// Runs cleanup rounds periodically. The first round starts immediately, so that short-lived
/// processes also clean up.
async fn run(connections: Arc<Connections>) {
    if connections.config.is_read_only {
        return;
    }
    let interval = (connections.config.clean_every / ROUNDS).max(MIN_INTERVAL);
    let mut has_warned = false;
    loop {
        match round(&connections, interval).await {
            Ok(()) => has_warned = false,
            Err(error) if error.kind() == ErrorKind::Rejected && !has_warned => {
                warn!(%error, "cannot delete released lock names");
                has_warned = true;
            }
            // Outages are reported elsewhere.
            Err(error) => debug!(%error, "cannot delete released lock names"),
        }
        sleep_with_jitter(interval).await;
    }
}

async fn round(connections: &Connections, interval: Duration) -> Result<(), StoreError> {
    let lock_key = lock_key(&connections.schema);
    let interval_ms = milliseconds(interval);
    // Usually either no round is due or a single batch is enough, so run the first batch on the
    // control session to avoid opening a pool connection.
    let mut row =
        Row::TokioPostgres(connections.call_row(SWEEP, &[&lock_key, &interval_ms]).await?);
    let mut deleted = 0_i64;
    let mut shortened = 0_i64;
    loop {
        deleted += row.try_get::<i64>(0)?;
        shortened += row.try_get::<i64>(2)?;
        let has_more: bool = row.try_get(1)?;
        if !has_more {
            break;
        }
        let mut rows = connections.pool.rows(SWEEP, &[&lock_key, &interval_ms]).await?;
        row = rows.pop().ok_or_else(|| StoreError::unreadable("no rows"))?;
    }
    if shortened > 0 {
        warn_about_clock_step(&connections.schema, None, shortened);
    }
    if deleted > 0 {
        debug!(rows = deleted, "deleted released lock names");
    }
    Ok(())
}
