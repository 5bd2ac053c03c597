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
    let watching: Vec<_> =
        keys.iter().map(|key| notifier.watch_lease(requests.lease_topic(key))).collect();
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
    let (free_in, first_to_expire) = holders
        .into_iter()
        .enumerate()
        .filter_map(|(index, holder)| Some((holder?.free_in?, index)))
        .min()
        .unwrap_or((POLL_INTERVAL, 0));
    let notified = select_all(waiters.iter_mut().map(|waiter| Box::pin(waiter.notified())));
    match timeout(free_in.min(POLL_INTERVAL), notified).await {
        Ok((_, index, _)) => Ok(index),
        Err(_) => Ok(first_to_expire),
    }
}
