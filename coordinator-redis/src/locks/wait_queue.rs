//! A place in the queue of those that wait for a lease (D2).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{Claim, ErrorKind};
use tokio::time::timeout;

use super::{LEAVE, LeaseKeys, WAIT};
use crate::connections::Connections;
use crate::notifier::{NotificationTopic, TURN};
use crate::reply::{hex, microseconds, part, verdict};

/// Bounds of the time for which a free lease is reserved for the first waiter. After that it is the
/// next waiter's turn.
const MIN_TURN: Duration = Duration::from_millis(250);
const MAX_TURN: Duration = Duration::from_secs(1);
/// The shortest interval between a waiter's polls. Polling is necessary because a fail-over may
/// swallow a wake-up.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The second waiter is notified together with the first. It polls this much later, so that it does
/// not slow down the hand-over. Well below half of [`MIN_TURN`], when a reservation first changes.
const POLL_DELAY: Duration = Duration::from_millis(20);

/// When to repeat a failed poll, unless the connection is back earlier.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// A place in the wait queue. Dropping it leaves the queue and gives up the turn.
pub(super) struct WaiterGuard {
    connections: Arc<Connections>,
    lease_keys: LeaseKeys,
    ticket: Bytes,
    left: bool,
}

/// The store's answer to a waiter's poll.
enum QueueStatus {
    /// Try to acquire the lease now.
    TryNow,
    /// For this long, nothing happens without a notification.
    Wait(Duration),
}

impl WaiterGuard {
    /// Waits until it is the claim's turn.
    ///
    /// Subscribes to notifications first, so that no wake-up falls between the poll and the wait.
    pub(super) async fn wait(
        connections: &Arc<Connections>,
        claim: &Claim,
    ) -> Result<(), StoreError> {
        // Each wait has its own ticket, not each claim: when a dropped wait leaves the queue, it
        // must not remove its successor.
        let notifier = &connections.notifier;
        let (instance, number) = (hex(claim.instance), notifier.next_ticket());
        let ticket = format!("{instance}/{}/{number}", claim.id);
        let topic = NotificationTopic::ticket(notifier.own_channel(), &ticket);
        let mut waiter = notifier.listen(topic).await?;
        let mut guard = Self {
            connections: connections.clone(),
            lease_keys: LeaseKeys::of(connections, &claim.key),
            ticket: ticket.into(),
            left: false,
        };
        let poll_interval = MIN_POLL_INTERVAL.max(claim.ttl / 2);
        loop {
            let span = match guard.poll_queue(claim, poll_interval).await {
                Ok(QueueStatus::TryNow) => break,
                Ok(QueueStatus::Wait(span)) => span,
                Err(error) => match error.kind() {
                    // Retry instead of failing: after an error the caller would wait until the lease
                    // expires, although it may be free by now.
                    ErrorKind::Unavailable | ErrorKind::Indeterminate => RETRY_AFTER,
                    ErrorKind::Quarantined { .. } | ErrorKind::Rejected => return Err(error),
                },
            };
            // Any other notification, and a timeout, lead to another poll.
            let is_turn = async {
                waiter.notified().await == Some(TURN)
                    || timeout(POLL_DELAY, waiter.notified()).await == Ok(Some(TURN))
            };
            if timeout(span.min(poll_interval), is_turn).await == Ok(true) {
                break;
            }
        }
        guard.left = true;
        Ok(())
    }

    async fn poll_queue(
        &self,
        claim: &Claim,
        poll_interval: Duration,
    ) -> Result<QueueStatus, StoreError> {
        let args = vec![
            claim.owner.as_str().to_owned().into(),
            hex(claim.instance).into(),
            self.ticket.clone(),
            microseconds((claim.ttl / 4).clamp(MIN_TURN, MAX_TURN)).into(),
            // After this time a waiter that no longer polls is skipped.
            microseconds(poll_interval * 2 + MIN_POLL_INTERVAL).into(),
            self.connections.notifier.own_channel(),
        ];
        let answer = self.lease_keys.run(&self.connections, &WAIT, args).await?;
        match verdict(&answer)? {
            ("now", _) => Ok(QueueStatus::TryNow),
            ("wait", parts) => Ok(QueueStatus::Wait(part(parts, 0)?.span()?)),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        if self.left {
            return;
        }
        let (connections, ticket) = (self.connections.clone(), self.ticket.clone());
        let lease_keys = self.lease_keys.clone();
        // If the runtime has shut down, the store removes the waiter at its deadline.
        self.connections.runtime.spawn(async move {
            if let Err(error) = lease_keys.run(&connections, &LEAVE, vec![ticket]).await {
                tracing::debug!(?error, "a place in line is not left, and lapses");
            }
        });
    }
}
