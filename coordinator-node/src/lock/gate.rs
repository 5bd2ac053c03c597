//! A lease that admits waiters one at a time, in arrival order.
//!
//! A FIFO store orders the waiters itself. On other stores, a busy process could win every race for
//! the gate, so each waiter holds a *ticket* lease and lets earlier tickets go first (Q4).

use std::cmp::Reverse;
use std::time::Duration;

use coordinator_core::Key;
use coordinator_core::machine::lease::Patience;
use futures_util::TryFutureExt;
use rand::RngExt;

use super::Lock;
use super::lines::Place;
use super::request::Request;
use super::watch::grant_ended;
use crate::lease::{CampaignResult, Role};

/// The number of tickets. Any further waiters compete for them in no particular order.
const TICKETS: u16 = 32;

/// How long `try_acquire` waits for other callers to pass the gate. It only waits this long if the
/// gate's holder is stuck or dead.
pub(super) const PASS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Gate {
    pub(super) key: Key,
    pub(super) ticket_kind: &'static str,
    pub(super) role: Role,
}

impl Gate {
    /// Returns the keys of the gate and its tickets.
    pub(super) fn keys(self, lock: &Lock) -> Vec<Key> {
        [lock.slots(self.ticket_kind, TICKETS), vec![self.key]].concat()
    }

    /// Joins this node's line for the gate. Each limit has its own, so that a caller with the wrong
    /// one is rejected without waiting, and is never offered a slot (Q2).
    pub(super) fn join_line<'a>(&self, lock: &'a Lock) -> Place<'a> {
        lock.node.lines.join(format!("{:?} {}", lock.mode.tag(), self.key.as_str()))
    }

    /// Acquires the gate without overtaking any waiter.
    pub(super) async fn enter(&self, request: &Request<'_>, patience: Patience) -> CampaignResult {
        let campaign = |patience| request.campaign(&self.key, self.role, patience);
        if request.store.capabilities().fair {
            return campaign(patience).await;
        }

        let mut tickets = request.lock.slots(self.ticket_kind, TICKETS);
        // Read the tickets before taking one, so that two callers never wait for each other.
        let mut holders = request.confirmed_holders(&tickets).await?;
        if holders.iter().all(Option::is_none)
            && let Some(gate) = campaign(Patience::Once).await?
        {
            return Ok(Some(gate));
        }
        if patience == Patience::Once {
            return Ok(None);
        }

        // Start at a random ticket, so that concurrent callers rarely collide.
        let first = request.context.fork_random().random_range(0..TICKETS);
        tickets.rotate_left(first.into());
        holders.rotate_left(first.into());
        let own_ticket = match request.first_free(&tickets, &holders, Role::Queue).await? {
            None => request.campaign(&tickets[0], Role::Queue, patience).await?,
            ticket => ticket,
        };

        let mut tickets_ahead: Vec<_> = tickets
            .into_iter()
            .zip(holders)
            .filter_map(|(key, holder)| Some((key, holder?)))
            .collect();
        // The newest ticket usually ends last, so watching it first avoids most wakeups.
        tickets_ahead.sort_by_key(|(_, holder)| Reverse(holder.token));
        let entered = async {
            for (ticket, holder) in &tickets_ahead {
                let ended = || grant_ended(request, ticket, holder).map_ok(Some);
                request.retry(patience, ended).await?;
            }
            campaign(patience).await
        };
        // Later callers only yield to tickets, so start over if ours is lost.
        request.while_holding(own_ticket.as_slice(), Box::pin(entered)).await
    }
}
