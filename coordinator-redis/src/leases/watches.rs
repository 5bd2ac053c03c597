//! Waits for leases to change hands (D6).

use std::pin::pin;
use std::time::Duration;

use coordinator_backend_kit::{LeaseRequests as _, StoreError};
use coordinator_core::{Holder, Key};
use futures_util::FutureExt as _;
use futures_util::future::{select_all, try_join, try_join_all};
use tokio::time::timeout;

use crate::requests::Requests;

/// How often to poll in case a notification is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the index of a lease that may have changed. `keys` must not be empty.
pub(super) async fn any_changed(requests: &Requests, keys: &[Key]) -> Result<usize, StoreError> {
    let notifier = &requests.connections.notifier;
    let watch = |key| notifier.watch_lease(requests.lease_topic(key));
    let watching: Vec<_> = keys.iter().map(watch).collect();
    let mut subscribed = pin!(try_join_all(watching));
    let (mut waiters, before) = match subscribed.as_mut().now_or_never() {
        Some(waiters) => (waiters?, None),
        // A change would go unnoticed while we subscribe, so compare the holders before and after.
        None => try_join(subscribed, requests.holders_of(keys)).await?,
    };
    let holders = requests.holders_of(keys).await?.unwrap_or_default();
    let token = |holder: &Option<Holder>| holder.as_ref().map(|holder| holder.token);
    let differs = |(before, after)| token(before) != token(after);
    if let Some(index) = before.iter().flatten().zip(&holders).position(differs) {
        return Ok(index);
    }
    // Expiry doesn't trigger a notification, so set a timer for it.
    let expiry = |(index, holder): (usize, Option<Holder>)| Some((holder?.free_in?, index));
    let first = holders.into_iter().enumerate().filter_map(expiry).min();
    let (ends, index) = first.unwrap_or((POLL_INTERVAL, 0));
    let notified = select_all(waiters.iter_mut().map(|it| Box::pin(it.notified())));
    let notified = timeout(ends.min(POLL_INTERVAL), notified).await;
    Ok(notified.map_or(index, |it| it.1))
}
