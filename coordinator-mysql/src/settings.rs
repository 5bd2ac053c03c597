//! Reads and changes the settings of a store.

use coordinator_backend_kit::__private::check_raise;
use coordinator_core::{QuarantineStatus, StoreChange, StoreStatus};

use crate::error::StoreResult;
use crate::identity::EXTEND;
use crate::inspection::{KnownState, PROMISE_ROW};
use crate::records::Records;
use crate::statement::{Statement, micros};

pub(crate) async fn status(records: &Records) -> StoreResult<StoreStatus> {
    let known = records.identity.refresh().await?;
    let left = known.quarantine_ends.since(known.check_server_time);
    let mut status = StoreStatus::new(known.max_ttl);
    status.lossless = known.is_lossless;
    status.quarantine = (!left.is_zero()).then(|| QuarantineStatus::new(known.cause.0, left));
    Ok(status)
}

/// Returns `None` if this version doesn't know the change.
pub(crate) async fn change(records: &Records, change: StoreChange) -> StoreResult<Option<()>> {
    loop {
        // This notices any earlier restart, so a promise never applies to it (I10).
        let known = records.identity.refresh().await?;
        let is_written = match change {
            StoreChange::RaiseMaxTtl(wanted) => {
                let configured = records.pool.config().max_ttl.unwrap_or(known.max_ttl);
                check_raise(wanted, known.max_ttl, configured.max(known.max_ttl))?;
                if wanted == known.max_ttl {
                    return Ok(Some(()));
                }
                // The store may have lost this value before, so the latest quarantine must cover it.
                let update = Statement::new(format!(
                    "UPDATE {{p}}_identity i SET {EXTEND}, i.max_ttl = GREATEST(i.max_ttl, ?) \
                     WHERE i.generation = ? AND {{same_server}} AND {{writable}}"
                ))
                .number(micros(wanted))
                .number(micros(wanted))
                .number(known.generation);
                records.pool.write(update).await?
            }
            StoreChange::Lossless(is_lossless) => {
                records.pool.write(promise(known, is_lossless)).await?
            }
            StoreChange::Restored => records.identity.report_restore().await?,
            _ => return Ok(None),
        };
        if is_written {
            // If this fails, the next request picks up the change.
            records.identity.refresh().await.ok();
            return Ok(Some(()));
        }
    }
}

fn promise(known: KnownState, is_lossless: bool) -> Statement {
    let generation = known.generation;
    let value = u8::from(is_lossless);
    Statement::new(format!(
        "INSERT INTO {{p}}_record (id, kind, scope, name, revision) \
         SELECT {PROMISE_ROW}, 'store', '', 'lossless', {value} FROM {{p}}_identity i \
         WHERE i.generation = {generation} AND {{same_server}} AND {{writable}} \
         ON DUPLICATE KEY UPDATE revision = {value}"
    ))
}
