//! Elections where a vote picks the candidate and the store grants the lease.

use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::async_trait;
use coordinator_core::{
    Acquisition, Claim, ClaimId, ErrorKind, FencingToken, Guarantees, Holder, Key, LockBackend,
    LockCapabilities, LockError, MemberId, MemoryId, Moment, Release, Renewal, StoreId,
};

use super::Votes;
use crate::runtime::context::Context;

/// The lock backend for [`Quorum::Live`](super::Quorum). Only the winner of the vote acquires the
/// lease from the store.
///
/// The token comes from the store. The votes and the lease are renewed concurrently, and the trust
/// window is only extended if both succeed.
pub(crate) struct LiveLocks {
    context: Arc<Context>,
    votes: Arc<Votes>,
    store: Arc<dyn LockBackend>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The voting term won by the current claim.
    term: Option<(ClaimId, FencingToken)>,
    /// A grant we reported as lost after losing the vote. It may still be valid in the store.
    reported_lost: Option<(ClaimId, FencingToken)>,
    /// When another member's lease will expire in the store if it isn't released first.
    held_until: Option<Moment>,
}

impl LiveLocks {
    pub(crate) fn new(
        context: &Arc<Context>,
        votes: Arc<Votes>,
        store: Arc<dyn LockBackend>,
    ) -> Self {
        Self { context: context.clone(), votes, store, state: Mutex::default() }
    }

    /// Returns the voting term won by `claim`.
    fn term_of(&self, claim: &Claim) -> Option<FencingToken> {
        let (id, token) = self.state.lock().term?;
        (id == claim.id).then_some(token)
    }

    /// Renews a grant that was reported as lost, so that it can be used again. Reacquiring it
    /// without a renewal would start a new trust window without extending the lease in the store.
    async fn renew_if_reported_lost(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(), LockError> {
        if self.state.lock().reported_lost != Some((claim.id, token)) {
            return Ok(());
        }
        let claim = claim.clone().untrusted();
        if self.store.renew(&claim, token).await? == Renewal::Lost {
            let error = "the lease is no longer held";
            return Err(LockError::unavailable("acquire", &claim.key, error));
        }
        self.state.lock().reported_lost = None;
        Ok(())
    }

    /// Extends a voting term that an earlier request won, so that it covers the trust window of a
    /// new grant (V2).
    ///
    /// This is only called once the store has granted the lease. Otherwise, a member that can't
    /// reach the store would keep the term for as long as it retries.
    async fn confirm_term(&self, claim: &Claim, term: FencingToken) -> Result<(), LockError> {
        if self.votes.renew(claim, term).await? == Renewal::Lost {
            let error = "the voting term has ended";
            return Err(LockError::indeterminate("acquire", &claim.key, error));
        }
        Ok(())
    }

    /// Gives up the voting term so another member can try to acquire the lease from the store.
    async fn yield_term(&self, claim: &Claim, term: FencingToken) {
        self.state.lock().term.take_if(|(id, _)| *id == claim.id);
        self.votes.yield_term(claim, term).await;
    }
}

#[async_trait]
impl LockBackend for LiveLocks {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        let term = match self.votes.acquire(claim).await? {
            Acquisition::Granted(term) => term,
            Acquisition::HeldBy(holder) => return Ok(Acquisition::HeldBy(holder)),
        };
        let previous = self.state.lock().term.replace((claim.id, term));
        match self.store.acquire(claim).await {
            Ok(Acquisition::Granted(token)) => {
                self.renew_if_reported_lost(claim, token).await?;
                if previous == Some((claim.id, term)) {
                    self.confirm_term(claim, term).await?;
                }
                Ok(Acquisition::Granted(token))
            }
            Ok(Acquisition::HeldBy(holder)) => {
                // The holder is either dead or on the other side of a partition.
                let duration = holder.free_in.unwrap_or(claim.ttl);
                self.state.lock().held_until = Some(self.context.now() + duration);
                self.yield_term(claim, term).await;
                Ok(Acquisition::HeldBy(holder))
            }
            Err(error) => {
                // Another member may be able to reach the store, so let it try. If the outcome is
                // unknown, we may hold the lease, so keep the term and retry.
                if error.kind() != ErrorKind::Indeterminate {
                    self.yield_term(claim, term).await;
                }
                Err(error)
            }
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        let (renewal, _) = self.renew_with_identity(claim, token).await?;
        Ok(renewal)
    }

    /// The votes can only shorten the trust window, so the store's identity proves as much as it
    /// does without them (I9).
    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        let Some(term) = self.term_of(claim) else {
            self.state.lock().reported_lost = Some((claim.id, token));
            return Ok((Renewal::Lost, None));
        };
        let votes = self.votes.renew(claim, term);
        let (votes, lease) = tokio::join!(votes, self.store.renew_with_identity(claim, token));
        match (votes, lease) {
            (_, Ok((Renewal::Lost, _))) => Ok((Renewal::Lost, None)),
            (Ok(Renewal::Lost), _) => {
                self.state.lock().reported_lost = Some((claim.id, token));
                Ok((Renewal::Lost, None))
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
            (Ok(Renewal::Renewed), Ok(renewed @ (Renewal::Renewed, _))) => Ok(renewed),
        }
    }

    fn flush_renewals(&self) {
        self.store.flush_renewals();
    }

    /// Releases the lease in the store first, so that the lease is free by the time the next member
    /// wins the vote.
    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        let released = self.store.release(claim, token, next).await;
        if let Some(term) = self.term_of(claim) {
            self.votes.release(claim, term, next).await?;
            self.state.lock().term.take_if(|(id, _)| *id == claim.id);
        }
        released
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.store.holder(key).await
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let held_until = self.state.lock().held_until;
        if let Some(until) = held_until
            && self.context.now() < until
        {
            // There is no point in winning the vote until the lease is free.
            tokio::select! {
                biased;
                () = self.context.clock.sleep_until(Some(until)) => {}
                changed = self.store.changed(&claim.key) => changed?,
            }
        }
        self.state.lock().held_until = None;
        self.votes.wait_turn(claim).await
    }

    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        self.store.changed(key).await
    }

    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError> {
        self.store.alarm(claim, token).await
    }

    /// Alarms come from the store, so use its `pauses` capability.
    fn capabilities(&self) -> LockCapabilities {
        let mut capabilities = LockCapabilities::new().wakes();
        capabilities.pauses = self.store.capabilities().pauses;
        capabilities
    }

    fn store(&self) -> StoreId {
        self.store.store()
    }

    fn guarantees(&self) -> Guarantees {
        self.store.guarantees()
    }
}

#[cfg(test)]
mod tests;
