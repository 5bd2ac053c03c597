//! Reads, watches and vacates the many leases of a semaphore or read-write lock with one statement.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_core::Holder;
use futures_util::future::select_all;
use tokio::time::timeout;
use tokio_postgres::Row;
use uuid::Uuid;

use super::batches::LeaseResponse;
use super::clock_step;
use crate::connections::{Connections, Subject};
use crate::query::ReadColumn as _;
use crate::store_error::StoreError;

const HOLDERS: &str = "select * from {schema}.lease_holders($1)";
const VACATE: &str = "select * from {schema}.vacate_leases($1, $2)";

pub(super) async fn holders(
    connections: &Connections,
    ids: &[Uuid],
) -> Result<Vec<Option<Holder>>, StoreError> {
    let mut holders = vec![None; ids.len()];
    for row in connections.call_prepared(HOLDERS, &[&ids.to_vec()]).await? {
        let index = lease_index(&row, ids)?;
        let mut response = LeaseResponse::read(&row)?;
        clock_step::shorten(connections, ids[index], &mut response).await;
        holders[index] = Some(response.holder());
    }
    Ok(holders)
}

/// Gives each free slot a new token, and returns which of `ids` were vacated (Q8).
pub(super) async fn vacate(
    connections: &Connections,
    ids: Vec<Uuid>,
    keys: Vec<&str>,
) -> Result<Vec<bool>, StoreError> {
    let mut vacated = BTreeSet::new();
    for row in connections.call_prepared(VACATE, &[&ids, &keys]).await? {
        vacated.insert(row.read::<Uuid>(0)?);
    }
    Ok(ids.iter().map(|id| vacated.contains(id)).collect())
}

/// Waits for a notification about one of the leases, or for the first one to expire. A free lease is
/// reported after `poll_interval`, if there is one. `ids` must not be empty.
pub(super) async fn any_changed(
    connections: &Connections,
    ids: &[Uuid],
    poll_interval: Option<Duration>,
) -> Result<usize, StoreError> {
    let mut changes: Vec<_> = ids.iter().map(|id| connections.watch(Subject::Lease(*id))).collect();
    let holders = holders(connections, ids).await?;
    let (limit, first_due) = holders
        .into_iter()
        .enumerate()
        .filter_map(|(index, holder)| {
            let limit = holder.map_or(poll_interval, |holder| holder.free_in)?;
            Some((limit, index))
        })
        .min()
        .unwrap_or((Duration::MAX, 0));
    let notified = select_all(changes.iter_mut().map(|waiter| Box::pin(waiter.notified())));
    Ok(timeout(limit, notified).await.map_or(first_due, |(_, index, _)| index))
}

/// Converts a row's `place` to an index into `ids`.
pub(super) fn lease_index(row: &Row, ids: &[Uuid]) -> Result<usize, StoreError> {
    let place: i64 = row.read(0)?;
    usize::try_from(place - 1)
        .ok()
        .filter(|index| *index < ids.len())
        .ok_or_else(|| StoreError::unreadable(&place.to_string()))
}
