//! Semaphores. Each permit is a lease on a numbered slot, and a gate orders the waiters.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::machine::lease::Patience;
use coordinator_core::{Backoff, Holder, Key};

use super::gate::{Gate, PASS_TIMEOUT};
use super::keys::{OwnerTag, PERMIT, SEMAPHORE_GATE, SEMAPHORE_QUEUE, split_slot};
use super::lines::Place;
use super::methods::impl_lock_methods;
use super::request::Request;
use super::watch::{poll_backoff, wait_for_slot};
use super::{Lock, LockConfig, LockGuard, Mode};
use crate::errors::AcquireError;
use crate::lease::{CampaignResult, Role, impl_lease_guard};
use crate::node::inner::NodeInner;

/// A handle to a distributed semaphore, which limits how many tasks in the group hold a [`Permit`]
/// at the same time. Cheap to clone.
///
/// Processes take turns, so one that keeps reacquiring permits can't starve the others. For the
/// same reason, [`Self::try_acquire`] gives the first waiter up to 2 s to take a free permit.
///
/// # Changing the limit
/// By default, a call that finds a holder with a different limit fails with
/// [`AcquireError::Rejected`]. To change the limit in a rolling deploy, use
/// [`Self::allow_other_limits`]. Even if processes disagree, the number of holders never exceeds the
/// largest of their limits.
///
/// # Example
/// ```
/// use coordinator_node::{Node, RunError, WorkResult};
/// # async fn render_on(_: u16) -> WorkResult { Ok(()) }
///
/// async fn render(node: &Node) -> Result<(), RunError> {
///     node.semaphore("gpu", 3).run(async |permit| render_on(permit.slot()).await).await
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Semaphore(Lock);

impl Semaphore {
    /// The highest supported limit. Acquiring a permit reads every slot, in one request on most
    /// stores.
    pub const MAX_LIMIT: u16 = 256;

    pub(crate) fn new(node: &Arc<NodeInner>, config: LockConfig, limit: u16) -> Self {
        let mode = Mode::Permit { limit, allows_other_limits: false };
        Self(Lock::with_mode(node, config, mode))
    }

    /// Lets this handle's limit differ from that of other processes, so that you can change it in a
    /// rolling deploy. Only the processes with the new limit need this option.
    ///
    /// Each process only takes the slots below its own limit. A lower limit therefore takes effect
    /// once the holders of the higher slots have finished.
    ///
    /// ```
    /// # fn example(node: &coordinator_node::Node) {
    /// let gpus = node.semaphore("gpu", 5).allow_other_limits();
    /// # }
    /// ```
    #[must_use]
    pub fn allow_other_limits(mut self) -> Self {
        if let Mode::Permit { allows_other_limits, .. } = &mut self.0.mode {
            *allows_other_limits = true;
        }
        self
    }
}

impl_lock_methods!(Semaphore, Permit, "a permit");

/// A guard for one of a [`Semaphore`]'s permits. Dropping it releases the permit in the background.
#[derive(Debug)]
#[must_use = "dropping the guard releases the permit"]
pub struct Permit(LockGuard);

impl_lease_guard!(Permit);

impl Permit {
    /// Returns the permit's number, from 0 to `limit - 1`. Each slot has one holder at a time and
    /// its own increasing fencing tokens, so don't compare tokens across slots.
    pub fn slot(&self) -> u16 {
        split_slot(self.0.held.key().as_str()).map_or(0, |(_, slot)| slot)
    }
}

pub(super) fn keys(lock: &Lock, limit: u16) -> Vec<Key> {
    [lock.slots(PERMIT, limit), gate(lock).keys(lock)].concat()
}

fn gate(lock: &Lock) -> Gate {
    Gate { key: lock.key(SEMAPHORE_GATE), ticket_kind: SEMAPHORE_QUEUE, role: Role::Queue }
}

pub(super) fn acquire(
    lock: &Lock,
    limit: u16,
    patience: Patience,
) -> Precompiled<'_, CampaignResult> {
    Precompiled::new(async move {
        let max = Semaphore::MAX_LIMIT;
        if !(1..=max).contains(&limit) {
            let error = format!("the limit must be between 1 and {max}, but is {limit}");
            return Err(AcquireError::rejected(lock.name(), error));
        }
        let call = PermitRequest {
            request: Request::new(lock, &lock.config)?,
            gate: gate(lock),
            // The keys don't include the limit, so callers that disagree still share slots (Q1).
            slots: lock.slots(PERMIT, limit),
            limit,
        };
        match patience {
            Patience::Once => call.try_acquire().await,
            Patience::Wait => {
                let place = call.gate.join_line(lock);
                if let Some(permit) = call.request.wait_in_line(&place).await? {
                    return Ok(Some(permit));
                }
                Box::pin(call.request.retry(patience, || call.wait(&place))).await
            }
        }
    })
}

struct PermitRequest<'a> {
    request: Request<'a>,
    gate: Gate,
    slots: Vec<Key>,
    limit: u16,
}

impl PermitRequest<'_> {
    /// Takes a free slot if there are no waiters, and otherwise queues at the gate (Q3).
    async fn wait(&self, place: &Place<'_>) -> CampaignResult {
        let request = &self.request;
        // The other waiters don't need the gate, because the limit doesn't depend on it (Q1).
        let turn = place.turn(None);
        let (first_waiter, holders) = self.read().await?;
        if first_waiter.is_none() {
            request.share(&turn, &self.slots, &holders);
            if let Some(permit) = request.first_free(&self.slots, &holders, Role::Slot).await? {
                return Ok(Some(permit));
            }
        }

        let waiter_has_own_limit = first_waiter.is_some_and(|waiter| {
            matches!(OwnerTag::split(&waiter.owner), Some((_, OwnerTag::OwnLimit(_))))
        });
        let limits_may_differ = !self.is_strict() || waiter_has_own_limit;
        let entered = tokio::select! {
            biased;
            entered = self.gate.enter(request, Patience::Wait) => entered?,
            permit = Box::pin(self.overtake_lower_limits()), if limits_may_differ => return permit,
            permit = Box::pin(self.bypass_quarantined_gate()) => return permit,
        };
        let Some(gate) = entered else {
            return Ok(None);
        };

        let turn = place.turn(None);
        // Retry while holding the gate, so that a failed request doesn't cost us our place.
        let permit = Box::pin(request.retry(Patience::Wait, || async {
            let (_, holders) = self.read().await?;
            request.share(&turn, &self.slots, &holders);
            wait_for_slot(request, &self.slots, holders).await
        }));
        request.while_holding(&[gate], permit).await
    }

    /// Takes a slot that is still free after the current first waiter has been served (Q3).
    async fn try_acquire(&self) -> CampaignResult {
        let request = &self.request;
        let (first_waiter, mut holders) = self.read().await?;
        if let Some(first_waiter) = first_waiter {
            if let Some(permit) = self.take_beyond_limit_of(&first_waiter, &holders).await? {
                return Ok(Some(permit));
            }
            let deadline = request.context.now() + PASS_TIMEOUT;
            let mut backoff = poll_backoff();
            loop {
                if holders.iter().all(Option::is_some) || request.context.now() >= deadline {
                    return Ok(None);
                }
                request.sleep(&mut backoff).await;
                let (waiter, latest_holders) = self.read().await?;
                holders = latest_holders;
                if waiter.is_none_or(|waiter| waiter.token != first_waiter.token) {
                    break;
                }
            }
        }
        request.first_available(&self.slots, &holders).await
    }

    /// Waits for a free slot that the first waiter can't use, or it would hold up a higher limit (Q3).
    async fn overtake_lower_limits(&self) -> CampaignResult {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        loop {
            // The queue reports any failure, and we must not lose our place in it.
            if let Ok((Some(first_waiter), holders)) = self.read().await
                && let Ok(Some(permit)) = self.take_beyond_limit_of(&first_waiter, &holders).await
            {
                return Ok(Some(permit));
            }
            self.request.sleep(&mut backoff).await;
        }
    }

    /// Waits for a slot that its holder hands off during a quarantine (I9). Nobody can hand off a gate
    /// that was free, and the limit doesn't depend on the gate (Q1, Q3).
    async fn bypass_quarantined_gate(&self) -> CampaignResult {
        let request = &self.request;
        let mut backoff = poll_backoff();
        loop {
            request.context.quarantine.in_effect().await;
            request.sleep(&mut backoff).await;
            // The queue reports any failure, and we must not lose our place in it.
            if let Ok((None, holders)) = self.read().await
                && let Ok(Some(permit)) =
                    request.first_free(&self.slots, &holders, Role::Slot).await
            {
                return Ok(Some(permit));
            }
        }
    }

    async fn take_beyond_limit_of(
        &self,
        waiter: &Holder,
        holders: &[Option<Holder>],
    ) -> CampaignResult {
        let Some((_, OwnerTag::Limit(limit) | OwnerTag::OwnLimit(limit))) =
            OwnerTag::split(&waiter.owner)
        else {
            return Ok(None);
        };
        let first = usize::from(limit.min(self.limit));
        self.request.first_free(&self.slots[first..], &holders[first..], Role::Slot).await
    }

    /// Returns `true` unless this handle allows other limits.
    fn is_strict(&self) -> bool {
        self.request.lock.mode.tag() == Some(OwnerTag::Limit(self.limit))
    }

    /// Returns the holders of the gate and the slots. Fails if one has a different limit (Q2).
    async fn read(&self) -> Result<(Option<Holder>, Vec<Option<Holder>>), AcquireError> {
        let request = &self.request;
        let keys: Vec<_> = self.slots.iter().chain([&self.gate.key]).cloned().collect();
        let mut slots = request.holders(&keys).await?;
        let mut gate = slots.pop().flatten();
        // A dead process must not keep its place in the queue, or impose its limit (Y8).
        let may_be_obsolete =
            |holder: &Holder| holder.unconfirmed && self.conflicting_limit(holder).is_some();
        if gate.iter().any(|holder| holder.unconfirmed)
            || slots.iter().flatten().any(may_be_obsolete)
        {
            slots = request.confirmed_holders(&keys).await?;
            gate = slots.pop().flatten();
        }

        for holder in slots.iter().flatten().chain(&gate) {
            if let Some((member, theirs)) = self.conflicting_limit(holder) {
                let error = format!(
                    "`{member}` is using it with a limit of {theirs}, not {}; use the same limit \
                     in every process, or allow other limits while you change it",
                    self.limit
                );
                return Err(AcquireError::rejected(request.lock.name(), error));
            }
        }
        Ok((gate, slots))
    }

    /// Returns the holder's name and limit if that limit differs from ours, and neither allows that.
    fn conflicting_limit<'h>(&self, holder: &'h Holder) -> Option<(&'h str, u16)> {
        let (member, OwnerTag::Limit(limit)) = OwnerTag::split(&holder.owner)? else {
            return None;
        };
        (self.is_strict() && limit != self.limit).then_some((member, limit))
    }
}
