//! Supports a backend that writes nothing, for the commands that inspect a fleet.
//!
//! Such a backend accepts any identity instead of replacing it. Even one write on a replica can stop
//! its replication, so the sessions are read-only as well.

use std::sync::Arc;
use std::time::Duration;

use crate::error::StoreResult;
use crate::inspection::{Cause, Inspection, KnownState, Loss};
use crate::pool::Pool;
use crate::rivalry::PIN_TIMEOUT;
use crate::statement::{Statement, micros};
use crate::successor::{MaxTtls, Successor};

/// Adds the quarantine that the next process will start, unless this server only has a copy.
pub(crate) async fn preview(
    pool: &Arc<Pool>,
    mut inspection: Inspection,
) -> StoreResult<Inspection> {
    let mut left = inspection.quarantine_left();
    let mut cause = inspection.cause;
    if let Some(loss) = inspection.loss(KnownState::default())
        && pool.server().is_writable
        && !(loss == Loss::AnotherServer && is_used_elsewhere(pool).await?)
    {
        let max_ttls = MaxTtls { to_store: inspection.max_ttl, configured: Duration::ZERO };
        let successor = Successor::new(&inspection, KnownState::default(), max_ttls, loss);
        left = successor.quarantine;
        cause = Cause(successor.cause);
    }
    inspection.quarantine_ends = inspection.now + left;
    inspection.cause = cause;
    Ok(inspection)
}

/// Returns whether processes appear to be using the store through another server. This also detects
/// a replica that doesn't have `read_only` set, which would otherwise need a privilege.
pub(crate) async fn is_used_elsewhere(pool: &Arc<Pool>) -> StoreResult<bool> {
    // A pin shows this too (I11).
    let sql = format!(
        "SELECT 1 FROM {{p}}_identity i, {{p}}_record r WHERE i.id = 1 AND i.server <> {{server}} \
         AND r.kind IN ('lease', 'member', 'store') \
         AND GREATEST(r.held_until, r.announced + {}) > {{now}} LIMIT 1",
        micros(PIN_TIMEOUT)
    );
    Ok(!pool.read(Statement::new(sql)).await?.is_empty())
}

pub(crate) async fn warn_about_replica(pool: &Arc<Pool>) {
    let address = pool.config().address();
    if !pool.server().is_writable {
        tracing::warn!("{address} is read-only, so its data may be out of date");
    } else if is_used_elsewhere(pool).await.unwrap_or(false) {
        tracing::warn!(
            "the fleet uses another server, so the data on {address} may be out of date"
        );
    }
}
