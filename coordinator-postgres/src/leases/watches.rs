//! Waits for leases to change hands. The store only broadcasts a change while the lease is watched
//! (P28). See `sql/current/watches.sql`.

use std::time::Duration;

use coordinator_core::Key;
use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use super::batches::LeaseResponse;
use super::slots::lease_index;
use super::{clock_step, lease_ids};
use crate::connections::Connections;
use crate::notifier::NotificationKind;
use crate::query::{Param, column};
use crate::row_lock_retry::RowLockRetry;
use crate::store_error::StoreError;
use crate::verdict::Verdict;

const WATCH: &str = "select * from {schema}.watch_leases($1, $2)";

/// This is shorter than a watch, and longer than the interval at which a node calls again anyway.
const EXTEND_INTERVAL: Duration = Duration::from_secs(7);

/// Watches the leases until one may have changed, and returns its index. `keys` must not be empty.
pub(super) async fn any_changed(
    connections: &Connections,
    keys: &[Key],
) -> Result<usize, StoreError> {
    let ids = lease_ids(keys);
    let mut changes: Vec<_> =
        ids.iter().map(|id| connections.listen(NotificationKind::Lease, id)).collect();
    let notified = select_all(changes.iter_mut().map(|waiter| Box::pin(waiter.notified())));
    tokio::select! {
        biased;
        (_, index, _) = notified => Ok(index),
        index = unannounced_change(connections, keys, ids) => index,
    }
}

/// Keeps the leases watched, and returns when one may have changed without a notification: it has
/// expired, or it changed before its watch took effect.
async fn unannounced_change(
    connections: &Connections,
    keys: &[Key],
    ids: Vec<Uuid>,
) -> Result<usize, StoreError> {
    let advisory_keys = column(keys, |key| connections.schema.advisory_key("lock", key.as_str()));
    let parameters: [&dyn Param; _] = [&ids, &advisory_keys];
    let started_at = Instant::now();
    let mut retry = RowLockRetry::default();
    let mut locked_rows = Vec::new();
    loop {
        let sent_at = Instant::now();
        let previously_locked = std::mem::take(&mut locked_rows);
        let mut first_expiry = (Duration::MAX, 0);
        for row in connections.call_prepared(WATCH, &parameters).await? {
            let index = lease_index(&row, &ids)?;
            let mut response = LeaseResponse::read(&row)?;
            match response.verdict {
                Verdict::Held => {
                    clock_step::shorten(connections, ids[index], &mut response).await;
                    first_expiry = first_expiry.min((response.free_in(), index));
                }
                Verdict::Unwatched if response.free_in() <= started_at.elapsed() => {
                    return Ok(index);
                }
                Verdict::Unwatched => {}
                Verdict::RowLocked => locked_rows.push(index),
                other => return Err(other.unexpected()),
            }
        }
        if let Some(changed) =
            previously_locked.into_iter().find(|index| !locked_rows.contains(index))
        {
            return Ok(changed);
        }

        let next_request = async {
            if locked_rows.is_empty() {
                sleep_until(sent_at + EXTEND_INTERVAL).await;
            } else {
                retry.wait().await;
            }
        };
        let (expires_in, expiring) = first_expiry;
        if timeout(expires_in, next_request).await.is_err() {
            return Ok(expiring);
        }
    }
}
