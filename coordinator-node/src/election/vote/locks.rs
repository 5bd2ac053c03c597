//! A lock backend for a single key, based on votes.

use std::future::pending;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::async_trait;
use coordinator_core::machine::vote::VoterStatus;
use coordinator_core::{
    Acquisition, BoxError, Claim, ClaimId, FencingToken, Holder, Key, LockBackend,
    LockCapabilities, LockError, MemberId, Release, Renewal, StoreId,
};

use super::store_lease::StoreLease;
use super::voter::{Candidacy, ElectionView, Voter};
use super::{Quorum, VoteConfig};
use crate::members::Membership;
use crate::runtime::context::Context;
use crate::runtime::recovery::VoteFailed;

const UNDECIDED: &str = "no candidate has won the vote yet";
const UNCONFIRMED: &str = "no quorum confirmed the term";

/// Adapts a vote-based election to the lease interface, using the term number as the fencing token
/// and the window as the TTL. It only grants leases on that election's key, and only to this node.
///
/// Only heartbeats sent after the call to `acquire` or `renew` can confirm a term (V2), so the
/// trust window starts before the request, as it does with any store.
pub(crate) struct Votes {
    context: Arc<Context>,
    pub(super) config: VoteConfig,
    voter: Voter,
    /// Absent without a store, and for [`Quorum::Live`], whose leader depends on its lease.
    lease: Option<StoreLease>,
    current: Mutex<CurrentClaim>,
}

/// Tracks which of this node's concurrent claims owns the current term.
#[derive(Debug, Default)]
struct CurrentClaim {
    active: Option<(ClaimId, FencingToken)>,
    /// The last term released. The voter may not have processed the release yet.
    last_released: Option<FencingToken>,
}

impl CurrentClaim {
    /// Returns `true` if a different claim owns this term.
    fn belongs_to_other(&self, claim: ClaimId, token: FencingToken) -> bool {
        self.active.is_some_and(|(owner, term)| term == token && owner != claim)
    }

    /// Marks the term as released. Returns `true` if `claim` owned it.
    fn release(&mut self, claim: ClaimId, token: FencingToken) -> bool {
        self.last_released = self.last_released.max(Some(token));
        self.active.take_if(|active| *active == (claim, token)).is_some()
    }
}

impl Votes {
    /// Starts the voter. See [`Voter::start`].
    pub(super) fn start(
        context: &Arc<Context>,
        membership: &Arc<Membership>,
        config: VoteConfig,
    ) -> Result<Self, BoxError> {
        let store = context.backend.locks.clone().filter(|_| config.quorum != Quorum::Live);
        Ok(Self {
            context: context.clone(),
            voter: Voter::start(context, membership, &config)?,
            lease: store.map(|store| StoreLease::start(context, store, &config)),
            config,
            current: Mutex::default(),
        })
    }

    /// Campaigns until the returned handle is dropped.
    pub(crate) fn campaign(&self, floor: Option<FencingToken>) -> Candidacy {
        self.voter.campaign(floor)
    }

    /// Ends this claim's term so another member can try to acquire the lease from the store.
    pub(super) async fn yield_term(&self, claim: &Claim, token: FencingToken) {
        let was_current = {
            let mut current = self.current.lock();
            if current.belongs_to_other(claim.id, token) {
                return;
            }
            current.release(claim.id, token)
        };
        if was_current {
            self.voter.resign(token.get(), None).await;
        }
    }

    /// Returns the claim that owns the current term, if any.
    fn current_claim(&self, view: &ElectionView) -> Option<(ClaimId, FencingToken)> {
        let mut current = self.current.lock();
        // Once a term is over, any claim can take the next one.
        current
            .active
            .take_if(|(_, token)| view.status != (VoterStatus::Reigning { term: token.get() }));
        current.active
    }

    fn check(&self, claim: &Claim) -> Result<(), LockError> {
        let reject = |error: String| Err(LockError::rejected("acquire", &claim.key, error));
        let member_id = &self.context.member_id;
        let key = &self.config.key;
        if claim.key != *key || claim.owner != *member_id || claim.instance != self.context.instance
        {
            return reject(format!("this voter only grants `{key}` to `{member_id}`"));
        }
        let ttl = claim.ttl;
        let window = self.config.timing.ttl();
        if ttl != window {
            return reject(format!("the TTL is {ttl:?}, but the election's window is {window:?}"));
        }
        Ok(())
    }

    /// Assigns the current term to `claim`, once a quorum has confirmed it again.
    async fn take_term(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        let unconfirmed =
            || LockError::unavailable("acquire", &claim.key, VoteFailed::new(UNCONFIRMED));
        let term = self.voter.confirm().await.ok_or_else(unconfirmed)?;
        let token = FencingToken::new(term);
        let mut current = self.current.lock();
        // Another local claim may have taken the term first, and may already have released it.
        if current.belongs_to_other(claim.id, token) {
            return Ok(Acquisition::HeldBy(self.own_holder(token)));
        }
        if current.last_released >= Some(token) {
            return Err(unconfirmed());
        }
        current.active = Some((claim.id, token));
        Ok(Acquisition::Granted(token))
    }

    fn own_holder(&self, token: FencingToken) -> Holder {
        Holder::new(self.context.member_id.clone(), self.context.instance, token)
            .free_in(self.config.timing.ttl())
    }

    fn leader(&self, view: &ElectionView) -> Option<Holder> {
        let now = self.context.now();
        let leader = view.leader.as_ref().filter(|leader| now < leader.until)?;
        let token = FencingToken::new(leader.reign.term);
        let holder = Holder::new(leader.member.clone(), leader.reign.instance, token);
        Some(holder.free_in(leader.until.since(now)))
    }
}

#[async_trait]
impl LockBackend for Votes {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.check(claim)?;
        let view = self.voter.view().borrow().clone();
        match (&view.status, self.current_claim(&view)) {
            (VoterStatus::Observing, _) => {
                let error = format!("`{}` is not a voter", self.context.member_id);
                Err(LockError::rejected("acquire", &claim.key, error))
            }
            (VoterStatus::Abstaining { left }, _) => {
                // Before restarting, this voter may have made a promise to a different leader (V4).
                Err(LockError::quarantined("acquire", &claim.key, *left))
            }
            (VoterStatus::Reigning { .. }, Some((id, token))) if id == claim.id => {
                Ok(Acquisition::Granted(token))
            }
            (VoterStatus::Reigning { .. }, Some((_, token))) => {
                Ok(Acquisition::HeldBy(self.own_holder(token)))
            }
            (VoterStatus::Reigning { term }, None) => {
                if let Some(lease) = &self.lease
                    && let Some(holder) = lease.claim(FencingToken::new(*term)).await
                {
                    return Ok(Acquisition::HeldBy(holder));
                }
                self.take_term(claim).await
            }
            (VoterStatus::Following | VoterStatus::Campaigning, _) => {
                let error = VoteFailed::new(view.shortfall.as_deref().unwrap_or(UNDECIDED));
                self.leader(&view)
                    .map(Acquisition::HeldBy)
                    .ok_or_else(|| LockError::unavailable("acquire", &claim.key, error))
            }
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        let is_current = |votes: &Self| {
            let view = votes.voter.view().borrow().clone();
            votes.current_claim(&view) == Some((claim.id, token))
        };
        if !is_current(self) {
            return Ok(Renewal::Lost);
        }
        match self.voter.confirm().await {
            // Only renew the lease after the votes, so that it doesn't outlast their promises.
            Some(term) if term == token.get() => match &self.lease {
                Some(lease) if !lease.keep(token) => Ok(Renewal::Lost),
                _ => Ok(Renewal::Renewed),
            },
            _ if is_current(self) => {
                let error = VoteFailed::new(UNCONFIRMED);
                Err(LockError::indeterminate("renew", &claim.key, error))
            }
            _ => Ok(Renewal::Lost),
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        let held = {
            let mut current = self.current.lock();
            if current.belongs_to_other(claim.id, token) {
                return Ok(Release::NotHeld); // Don't end another claim's term.
            }
            current.release(claim.id, token)
        };
        if let Some(lease) = &self.lease {
            lease.release(next).await;
        }
        self.voter.resign(token.get(), next.cloned()).await;
        Ok(if held { Release::Released } else { Release::NotHeld })
    }

    async fn holder(&self, _key: &Key) -> Result<Option<Holder>, LockError> {
        Ok(self.leader(&self.voter.view().borrow()))
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let won = |view: &ElectionView| {
            matches!(view.status, VoterStatus::Reigning { .. })
                && self.current_claim(view).is_none()
        };
        if let Some(lease) = &self.lease {
            lease.may_be_free().await;
        }
        let mut view = self.voter.view();
        view.wait_for(won)
            .await
            .map(drop)
            .map_err(|_| LockError::unavailable("wait for", &claim.key, "the node has stopped"))
    }

    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        let mut view = self.voter.view();
        let reign_of = |view: &ElectionView| view.leader.as_ref().map(|leader| leader.reign);
        let initial_reign = reign_of(&view.borrow());
        view.wait_for(|view| reign_of(view) != initial_reign)
            .await
            .map(drop)
            .map_err(|_| LockError::unavailable("watch", key, "the node has stopped"))
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        match &self.lease {
            Some(lease) => lease.taken().await,
            None => pending().await,
        }
        Ok(())
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes()
    }

    fn store(&self) -> StoreId {
        StoreId::new(format!("votes:{}", self.config.key))
    }
}
