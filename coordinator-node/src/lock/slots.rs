//! Reads a set of numbered leases, and acquires a free one.

use std::slice;

use coordinator_backend_kit::__private::Blocked;
use coordinator_core::machine::lease::Patience;
use coordinator_core::{Holder, Key, LockError};
use futures_util::future::try_join_all;
use rand::RngExt;

use super::lines::{Offer, Place, Turn};
use super::request::Request;
use crate::errors::AcquireError;
use crate::lease::{CampaignResult, Role};

type Holders = Vec<Option<Holder>>;

impl Request<'_> {
    /// Tries each slot that an earlier waiter offers. Returns `None` once this one is first (Q9).
    pub(super) async fn wait_in_line(&self, place: &Place<'_>) -> CampaignResult {
        while let Some(Offer { slot, gate }) = place.next_offer().await {
            let gate = gate.as_deref().map_or(&[][..], slice::from_ref);
            let campaign = self.campaign(&slot, Role::Slot, Patience::Once);
            match self.while_holding(gate, campaign).await {
                Ok(None) | Err(AcquireError::Unavailable { .. }) => {}
                result => return result,
            }
        }
        Ok(None)
    }

    /// Offers the free slots to other waiters, except for the one that [`Self::first_free`] tries first.
    pub(super) fn share(&self, turn: &Turn<'_>, slots: &[Key], holders: &[Option<Holder>]) {
        let free = slots
            .iter()
            .zip(holders)
            .filter(|(slot, holder)| holder.is_none() && !self.context.claims.is_claimed(slot));
        turn.offer(&free.skip(1).map(|(slot, _)| slot).collect::<Vec<_>>());
    }

    /// Tries the keys that had no holder until one is granted, starting with the first.
    ///
    /// A former holder's open transaction only blocks its own key (F3), and a quarantine may have ended
    /// for any one key (I9), so the search continues. It ends at the second failure that has no such
    /// explanation, which suggests an outage.
    pub(super) async fn first_free(
        &self,
        keys: &[Key],
        holders: &[Option<Holder>],
        role: Role,
    ) -> CampaignResult {
        let claims = &self.context.claims;
        let mut free: Vec<_> = (0..keys.len()).filter(|&index| holders[index].is_none()).collect();
        let mut failure = None;
        let mut has_unexplained_failure = false;
        while let Some(next) = free.iter().position(|&index| !claims.is_claimed(&keys[index])) {
            let key = &keys[free.remove(next)];
            let is_stuck = !claims.being_released(key).is_empty();
            match self.campaign(key, role, Patience::Once).await {
                Ok(None) => self.avoid_rivals(keys, &mut free).await?,
                Err(error @ AcquireError::Unavailable { .. }) => {
                    let is_explained =
                        is_stuck || is_quarantined(&error) || Blocked::find(&error).is_some();
                    if !is_explained {
                        if has_unexplained_failure {
                            return Err(error);
                        }
                        has_unexplained_failure = true;
                    }
                    failure.get_or_insert(error);
                }
                result => return result,
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Updates the candidates after a lost race. Its winner's process may have taken other keys too,
    /// and other losers are about to try the next one.
    async fn avoid_rivals(&self, keys: &[Key], free: &mut Vec<usize>) -> Result<(), AcquireError> {
        if free.len() > 1 {
            let holders = self.holders(keys).await?;
            free.retain(|&index| holders[index].is_none());
        }
        if free.len() > 1 {
            let first = self.context.fork_random().random_range(0..free.len());
            free.rotate_left(first);
        }
        Ok(())
    }

    /// Like [`Self::first_free`], but then waits for unconfirmed holders to renew or expire (Y8).
    pub(super) async fn first_available(
        &self,
        slots: &[Key],
        holders: &[Option<Holder>],
    ) -> CampaignResult {
        if let Some(held) = self.first_free(slots, holders, Role::Slot).await? {
            return Ok(Some(held));
        }
        for slot in unconfirmed(slots, holders) {
            if let Some(held) = self.campaign(slot, Role::Slot, Patience::Once).await? {
                return Ok(Some(held));
            }
        }
        Ok(None)
    }

    /// Reads a lease's holder. A store that has lost data reports held leases as free, so mutual
    /// exclusion must never depend on the result.
    pub(super) async fn holder(&self, key: &Key) -> Result<Option<Holder>, AcquireError> {
        self.await_releases(slice::from_ref(key)).await;
        self.call(key, self.store.holder(key)).await
    }

    /// Like [`Self::holder`], for several keys. `keys` must not be empty.
    pub(super) async fn holders(&self, keys: &[Key]) -> Result<Holders, AcquireError> {
        if let [key] = keys {
            return Ok(vec![self.holder(key).await?]);
        }
        self.await_releases(keys).await;
        let read = Box::pin(async {
            let batch = self.call(&keys[0], self.store.holders_of(keys)).await?;
            if let Some(holders) = batch
                && holders.len() == keys.len()
            {
                return Ok(holders);
            }
            let read = |key| self.call(key, self.store.holder(key));
            try_join_all(keys.iter().map(read).collect::<Vec<_>>()).await
        });
        self.context.slot_holders.run(keys.into(), self.timeout(), read).await
    }

    /// Keeps a read from reporting a guard that this node has just dropped.
    async fn await_releases(&self, keys: &[Key]) {
        let context = self.context;
        let deadline = context.now() + self.timeout();
        for key in keys {
            for release in context.claims.being_released(key) {
                context.clock.timeout_at(deadline, release.cancelled()).await;
            }
        }
    }

    /// Like [`Self::holders`], but first waits for unconfirmed holders to renew or expire (Y8).
    ///
    /// An expired lease is acquired and released, so that the next process doesn't wait for it too.
    pub(super) async fn confirmed_holders(&self, keys: &[Key]) -> Result<Holders, AcquireError> {
        let holders = self.holders(keys).await?;
        let stale = unconfirmed(keys, &holders);
        if stale.is_empty() {
            return Ok(holders);
        }
        try_join_all(stale.into_iter().map(|key| self.clear_if_expired(key))).await?;
        self.holders(keys).await
    }

    async fn clear_if_expired(&self, key: &Key) -> Result<(), AcquireError> {
        let held = self.campaign(key, Role::Queue, Patience::Once).await?;
        self.release(Vec::from_iter(held)).await;
        Ok(())
    }
}

fn is_quarantined(error: &AcquireError) -> bool {
    let AcquireError::Unavailable { source, .. } = error else {
        return false;
    };
    matches!(source.downcast_ref(), Some(LockError::Quarantined { .. }))
}

/// Returns the keys whose holders are unconfirmed.
fn unconfirmed<'a>(keys: &'a [Key], holders: &[Option<Holder>]) -> Vec<&'a Key> {
    keys.iter()
        .zip(holders)
        .filter_map(|(key, holder)| holder.as_ref()?.unconfirmed.then_some(key))
        .collect()
}
