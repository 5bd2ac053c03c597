//! Deletes the rows of locks and elections that have been free for two minutes, and returns their
//! space to the operating system (K3). `sql/0003/20_released_names.sql` has the rules.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::ErrorKind;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use crate::connections::Connections;
use crate::data_check::warn_of_clock_step;
use crate::janitor::{lock_key, sleep_with_jitter};
use crate::query::Row;
use crate::store_error::{StoreError, milliseconds};

const SWEEP: &str = "select gone, more, shortened, pg_catalog.array_to_string(large, ' ') \
    from {schema}.sweep_names($1, $2)";
const COMPACT: &str = "select {schema}.compact_table($1)";

/// Rounds per `clean_every`: one every 30 s by default.
const ROUNDS: u32 = 20;
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between sweeping and compacting, in which the snapshots from before the sweep end.
const SETTLE: Duration = Duration::from_secs(1);

/// Starts the cleanup task. Dropping the handle stops it.
pub(super) fn start(connections: &Arc<Connections>) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(run(connections.clone())))
}

/// The first round starts immediately, so that short-lived processes clean up too.
async fn run(connections: Arc<Connections>) {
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
    let (lock_key, every) = (lock_key(&connections.schema), milliseconds(interval));
    // Usually no round is due, or one part completes it. That isn't worth a connection of the pool.
    let mut row = Row::TokioPostgres(connections.call_row(SWEEP, &[&lock_key, &every]).await?);
    let (mut gone, mut shortened) = (0_i64, 0_i64);
    loop {
        gone += row.try_get::<i64>(0)?;
        shortened += row.try_get::<i64>(2)?;
        if !row.try_get::<bool>(1)? {
            break;
        }
        let mut rows = connections.pool.rows(SWEEP, &[&lock_key, &every]).await?;
        row = rows
            .pop()
            .ok_or_else(|| StoreError::unreadable("nothing"))?;
    }
    if shortened > 0 {
        warn_of_clock_step(&connections.schema, None, shortened);
    }
    let large: String = row.try_get(3)?;
    if gone > 0 {
        debug!(rows = gone, "deleted released lock names");
    }
    if !large.is_empty() {
        sleep(SETTLE).await;
    }
    // One table per transaction, so that holding its lock cannot cause a deadlock.
    for table in large.split_whitespace().map(str::to_owned) {
        for row in connections.pool.rows(COMPACT, &[&table]).await? {
            if row.try_get::<bool>(0)? {
                debug!(table, "compacted a table");
            }
        }
    }
    Ok(())
}
