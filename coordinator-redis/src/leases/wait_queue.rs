//! The client side of a lease's wait queue (D2).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{Claim, ErrorKind};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{CANCEL_WAIT, LeaseKeys, WAIT, parse_refresh};
use crate::batcher::{BATCH_INTERVAL, Batcher, Request};
use crate::connections::Connections;
use crate::notifier::{NotificationTopic, TURN};
use crate::reply::{hex, microseconds, part};
use crate::requests::Requests;
use crate::verdict::Verdict;

/// Limits on how long a free lease stays reserved for the first waiter before it is offered to the
/// next one.
const MIN_TURN: Duration = Duration::from_millis(250);
const MAX_TURN: Duration = Duration::from_secs(1);
/// Minimum poll interval. Waiters must poll because a wakeup can be lost in a failover.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the second waiter delays its poll after a notification. The delay avoids slowing down
/// the first waiter. It must be well under half of [`MIN_TURN`], which is the earliest point at
/// which a reservation can change.
const POLL_DELAY: Duration = Duration::from_millis(20);

/// Delay before retrying a failed poll. A reconnect triggers the retry sooner.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Waits up to this long end in a full poll. They are retries, or the lease is about to expire.
const MAX_UNBATCHED_WAIT: Duration = RETRY_AFTER;

/// An entry in the wait queue. Dropping it removes the waiter and passes any reservation to the
/// next one.
pub(super) struct WaiterGuard {
    connections: Arc<Connections>,
    lease_keys: LeaseKeys,
    ticket: Bytes,
    has_left_queue: bool,
}

/// The result of polling the queue.
enum QueueStatus {
    /// Try to acquire the lease now.
    TryNow,
    /// Poll again after this long, unless notified earlier.
    Wait(Duration),
}

impl WaiterGuard {
    /// Waits until it is the claim's turn.
    ///
    /// Subscribes before polling, so that a wakeup right after the poll isn't missed.
    pub(super) async fn wait(requests: &Requests, claim: &Claim) -> Result<(), StoreError> {
        let connections = &requests.connections;
        let notifier = &connections.notifier;
        // Tickets are per wait rather than per claim, so that cleanup for a canceled wait can't
        // remove the claim's next entry.
        let ticket = format!("{}/{}/{}", hex(claim.instance), claim.id, notifier.next_ticket());
        let topic = NotificationTopic::ticket(notifier.own_channel(), &ticket);
        let mut waiter = notifier.listen(topic).await?;

        let mut guard = Self {
            connections: connections.clone(),
            lease_keys: LeaseKeys::of(connections, &claim.key),
            ticket: ticket.into(),
            has_left_queue: false,
        };
        let poll_interval = MIN_POLL_INTERVAL.max(claim.ttl / 2);
        let refresh = guard.refresh_request(claim, poll_interval);
        let _registration = requests.queued_claims.register(claim, refresh.clone());

        loop {
            let duration = match guard.poll_queue(refresh.args.clone()).await {
                Ok(QueueStatus::TryNow) => break,
                Ok(QueueStatus::Wait(duration)) => duration,
                Err(error) => match error.kind() {
                    // Retry here. If we returned the error, the caller would sleep until the lease
                    // expires, even if the lease is already free.
                    ErrorKind::Unavailable | ErrorKind::Indeterminate => RETRY_AFTER,
                    ErrorKind::Quarantined { .. } | ErrorKind::Rejected => return Err(error),
                },
            };
            // Poll again after any other notification.
            let is_turn = async {
                waiter.notified().await == Some(TURN)
                    || timeout(POLL_DELAY, waiter.notified()).await == Ok(Some(TURN))
            };
            tokio::select! {
                biased;
                is_turn = is_turn => if is_turn { break },
                () = stay_queued(&requests.refreshes, &refresh, duration, poll_interval) => {}
            }
        }
        guard.has_left_queue = true;
        Ok(())
    }

    /// Builds the request for `lease_refresh.lua`. `lease_wait.lua` takes the same arguments.
    fn refresh_request(&self, claim: &Claim, poll_interval: Duration) -> Request {
        let args = vec![
            claim.owner.as_str().to_owned().into(),
            hex(claim.instance).into(),
            self.ticket.clone(),
            microseconds((claim.ttl / 4).clamp(MIN_TURN, MAX_TURN)).into(),
            // The entry expires if the waiter doesn't poll again within this time.
            microseconds(poll_interval * 2 + MIN_POLL_INTERVAL).into(),
            self.connections.notifier.own_channel(),
        ];
        Request { tag: self.lease_keys.tag.clone(), keys: self.lease_keys.without_index(), args }
    }

    async fn poll_queue(&self, args: Vec<Bytes>) -> Result<QueueStatus, StoreError> {
        let reply = self.lease_keys.run(&self.connections, &WAIT, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::TryNow, _) => Ok(QueueStatus::TryNow),
            (Verdict::Wait, parts) => Ok(QueueStatus::Wait(part(parts, 0)?.duration()?)),
            (other, _) => Err(other.unexpected()),
        }
    }
}

/// Polls in batches while another claim holds the lease, and returns when a full poll is due (D5).
///
/// A poll joins a batch early rather than late, so batching doesn't delay a takeover unless this
/// process is already behind.
async fn stay_queued(
    refreshes: &Batcher,
    refresh: &Request,
    mut free_in: Duration,
    poll_interval: Duration,
) {
    while free_in > MAX_UNBATCHED_WAIT {
        let due = Instant::now() + free_in.min(poll_interval);
        sleep_until(due - BATCH_INTERVAL).await;
        // After a stall, every poll is overdue. Sending each one alone would prolong the overload.
        let deadline = due.max(refreshes.deadline(poll_interval));
        let Some(Ok(reply)) = refreshes.run(refresh.clone(), deadline).await else {
            return;
        };
        free_in = parse_refresh(&reply).ok().and_then(|holder| holder.free_in).unwrap_or_default();
    }
    sleep(free_in).await;
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        if self.has_left_queue {
            return;
        }
        let connections = self.connections.clone();
        let ticket = self.ticket.clone();
        let lease_keys = self.lease_keys.clone();
        // If the runtime has shut down, the store removes the waiter at its deadline.
        self.connections.runtime.spawn(async move {
            if let Err(error) = lease_keys.run(&connections, &CANCEL_WAIT, vec![ticket]).await {
                tracing::debug!(?error, "cannot leave the wait queue; the entry will expire");
            }
        });
    }
}
