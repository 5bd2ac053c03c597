//! Reads and changes the schema's settings. See `sql/current/quarantine.sql`.

use std::time::Duration;

use coordinator_core::{QuarantineCause, QuarantineStatus, StoreChange, StoreStatus};

use super::data_loss;
use crate::connections::Connections;
use crate::query::ReadColumn as _;
use crate::read_only;
use crate::store_error::{StoreError, milliseconds, unsigned};

const STATUS: &str = "select max_ttl, lossless, quarantine, cause from {schema}.store_status()";
const RAISE_MAX_TTL: &str = "select {schema}.raise_max_ttl($1 * interval '1 millisecond')";
const SET_LOSSLESS: &str = "select {schema}.set_lossless($1)";
const RESTORED: &str = "select {schema}.restored()";

pub(super) async fn status(connections: &Connections) -> Result<StoreStatus, StoreError> {
    if connections.config.is_read_only {
        let has_data: bool = connections.call_row(read_only::HAS_DATA, &[]).await?.read(0)?;
        if !has_data {
            return Ok(emptied(connections.config.max_ttl));
        }
    }

    let row = connections.call_row(STATUS, &[]).await?;
    let mut status = StoreStatus::new(Duration::from_millis(unsigned(row.read(0)?)));
    status.lossless = row.read(1)?;
    let ends_within = Duration::from_millis(unsigned(row.read(2)?));
    let cause = row.read::<Option<&str>>(3)?.map(QuarantineCause::from_name);
    status.quarantine = cause.map(|cause| QuarantineStatus::new(cause, ends_within));
    Ok(status)
}

/// Returns the status that a process with this `max_ttl` would give to emptied tables.
fn emptied(max_ttl: Duration) -> StoreStatus {
    let mut status = StoreStatus::new(max_ttl);
    status.quarantine = Some(QuarantineStatus::new(QuarantineCause::Empty, max_ttl));
    status
}

/// Returns `None` for a change that this version doesn't know.
pub(super) async fn change(
    connections: &Connections,
    change: StoreChange,
) -> Result<Option<()>, StoreError> {
    match change {
        StoreChange::RaiseMaxTtl(max_ttl) => {
            let max_ttl_millis = milliseconds(max_ttl);
            let ours = connections.config.max_ttl;
            if max_ttl > Duration::from_hours(24) {
                return Err(StoreError::rejected("max_ttl is limited to 24h"));
            }
            // This process would be locked out, and so would any other with the same URL (I4).
            if max_ttl_millis > milliseconds(ours) {
                return Err(StoreError::rejected(format!(
                    "this process has a max_ttl of {ours:?}; first set `max_ttl_seconds={}` in \
                     the URL of every process, including this one",
                    max_ttl.as_millis().div_ceil(1_000)
                )));
            }
            connections.call(RAISE_MAX_TTL, &[&max_ttl_millis]).await?
        }
        StoreChange::Lossless(promised) => connections.call(SET_LOSSLESS, &[&promised]).await?,
        StoreChange::Restored => connections.call(RESTORED, &[]).await?,
        _ => return Ok(None),
    };
    // Other processes pick up the change at their next periodic check.
    data_loss::run(connections, connections.data_check.begin().without_grant()).await;
    Ok(Some(()))
}
