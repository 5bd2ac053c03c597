//! A key's stored lease. Expiry depends only on the store's clock (R3).

use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::context::{NUMBER_RETENTION, Refusal, RequestContext, millis};
use super::timed_record::{TimedRecord, clamp, rebase};
use super::unknown::Unknown;
use crate::lock::{Acquisition, Claim, Holder, Release, Renewal};
use crate::names::{MemberId, MemoryId};
use crate::numbers::{ClaimId, FencingToken, Instance, NUMBER_LIMIT};
use crate::time::Moment;

/// How long a released lease stays reserved for its named successor.
// See P10.
pub const HAND_OVER: Duration = Duration::from_secs(1);
/// How long a store with a high-water mark keeps the record of a free lease.
// See K3.
pub const LEASE_RETENTION: Duration = Duration::from_mins(2);
/// The maximum amount by which a valid token can be ahead of the store's clock (K1).
const MAX_TOKEN_LEAD: Duration = Duration::from_hours(24);

/// A key's current lease and latest token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The last token granted. It is kept after the lease has ended (K3).
    token: FencingToken,
    /// The latest grant, which is kept after expiry but cleared on release.
    grant: Option<Grant>,
    /// The most recently released claim, which must not be granted again (L2, R1).
    released: Option<(Instance, ClaimId)>,
    /// When that claim was released. Older versions don't record this.
    released_at: Option<Moment>,
    /// The named successor, and when its reservation expires.
    reserved: Option<(MemberId, Moment)>,
    /// Whether the record came from a replica and may be missing recent renewals.
    inherited: bool,
    /// The store identity whose quarantine doesn't apply to this key (I9).
    exempt_under: Option<MemoryId>,
    unknown: Unknown,
}

/// A granted lease, which may have expired.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Grant {
    owner: MemberId,
    instance: Instance,
    id: ClaimId,
    expires: Moment,
    /// The lease's TTL. Older versions don't record this.
    ttl: Option<Duration>,
    /// The holder's liveness proof. It is part of the grant, so the next grant discards it, even
    /// if an older version makes that grant (R6).
    proof: Option<String>,
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! {
    LeaseRecord {
        token, grant, released, released_at, reserved, inherited, exempt_under; ..unknown
    }
}
#[cfg(feature = "codec")]
object! { Grant { owner, instance, id, expires, ttl, proof; ..unknown } }
#[cfg(feature = "codec")]
json_codec!(LeaseRecord);

impl LeaseRecord {
    /// Grants the lease if it is free.
    pub fn acquire(
        &mut self,
        claim: &Claim,
        context: RequestContext,
    ) -> Result<Acquisition, Refusal> {
        self.acquire_above(FencingToken::default(), claim, context)
    }

    /// Like [`acquire`](Self::acquire), but for stores that delete records. The new token exceeds
    /// `high_water`, the highest token of any deleted record.
    // See K3.
    pub fn acquire_above(
        &mut self,
        high_water: FencingToken,
        claim: &Claim,
        context: RequestContext,
    ) -> Result<Acquisition, Refusal> {
        let now = context.now;
        if self.released == Some((claim.instance, claim.id)) {
            return Err(Refusal::ClaimReleased);
        }
        let is_repeated = |lease: &Grant| (lease.instance, lease.id) == (claim.instance, claim.id);
        if self.lease(now).is_some_and(is_repeated) {
            // A retry returns the same grant without extending it, because the holder measures its
            // trust window from the first request (W4).
            return Ok(Acquisition::Granted(self.token));
        }
        if let Some(holder) = self.holder(now).or_else(|| self.reservation(claim, now)) {
            return Ok(Acquisition::HeldBy(holder));
        }
        // Holders may still be relying on leases that the store has lost (I2).
        context.check_quarantine()?;
        let last_token = self.token.max(high_water);
        let token = FencingToken::new(context.next_number(Some(last_token), claim.floor)?);
        self.grant(claim, token, now);
        Ok(Acquisition::Granted(token))
    }

    /// Renews an unexpired lease. During a quarantine, this can also restore a lease that the store
    /// has lost, as long as the holder's trust window is still open.
    // See R2 and I6.
    pub fn renew(
        &mut self,
        claim: &Claim,
        token: FencingToken,
        context: RequestContext,
    ) -> Result<Renewal, Refusal> {
        // An untrusted renewal opens a new trust window, so treat it like a new grant. The store
        // may have since granted the lease to another member and lost that record.
        if !claim.trusted {
            context.check_quarantine()?;
        }
        let now = context.now;
        let is_unexpired = self.lease(now).is_some();
        if is_unexpired
            && self.is_granted_to(claim, token)
            && let Some(grant) = &mut self.grant
        {
            grant.expires = now + claim.ttl;
            grant.ttl = Some(claim.ttl);
            self.inherited = false;
        } else if context.quarantine.is_some() && self.may_restore(claim, token, now) {
            self.grant(claim, token, now);
        } else {
            return Ok(Renewal::Lost);
        }
        Ok(Renewal::Renewed)
    }

    /// Releases the lease if the token and instance match, and reserves it for `next`.
    pub fn release(
        &mut self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
        now: Moment,
    ) -> Release {
        if self.lease(now).is_none() || !self.is_granted_to(claim, token) {
            return Release::NotHeld;
        }
        self.released = self.grant.take().map(|grant| (grant.instance, grant.id));
        self.released_at = Some(now);
        self.reserved = next.map(|next| (next.clone(), now + HAND_OVER));
        Release::Released
    }

    /// Like [`release`](Self::release), but also ends the quarantine of this key if
    /// [`Claim::renewed_under`] is `identity`, the current store identity.
    ///
    /// The identity must change whenever a quarantine starts, and must be checked atomically with
    /// the write. Use [`context_under`](Self::context_under) to honor the result.
    // See I9.
    pub fn release_under(
        &mut self,
        identity: &MemoryId,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
        now: Moment,
    ) -> Release {
        let release = self.release(claim, token, next, now);
        if release == Release::Released && claim.renewed_under.as_ref() == Some(identity) {
            self.exempt_under = Some(identity.clone());
        }
        release
    }

    /// Has the effects of a grant and a release, and returns `true`, unless the lease is held or can't
    /// be granted. The new token exceeds `high_water`, as in [`acquire_above`](Self::acquire_above).
    // See Q8.
    pub fn vacate(&mut self, high_water: FencingToken, context: RequestContext) -> bool {
        let is_grantable = self.lease(context.now).is_none() && context.quarantine.is_none();
        if !is_grantable {
            return false;
        }
        let Ok(number) = context.next_number(Some(high_water.max(self.token)), None) else {
            return false;
        };
        self.token = FencingToken::new(number);
        self.grant = None;
        self.released_at = Some(context.now);
        self.reserved = None;
        self.inherited = false;
        true
    }

    /// Returns the context in which to acquire or renew this lease. It has no quarantine if
    /// [`release_under`](Self::release_under) has ended it under the same store identity.
    // See I9.
    pub fn context_under(&self, identity: &MemoryId, context: RequestContext) -> RequestContext {
        let is_exempt = self.exempt_under.as_ref() == Some(identity);
        if is_exempt { RequestContext { quarantine: None, ..context } } else { context }
    }

    /// Returns the holder, or `None` if the lease is free or has expired.
    pub fn holder(&self, now: Moment) -> Option<Holder> {
        let lease = self.lease(now)?;
        let holder = Holder::new(lease.owner.clone(), lease.instance, self.token);
        Some(holder.free_in(lease.expires.since(now)))
    }

    /// Returns the holder's liveness proof, or `None` if it has none or the lease is free.
    pub fn proof(&self, now: Moment) -> Option<&str> {
        self.lease(now)?.proof.as_deref()
    }

    /// Sets the current grant's liveness proof, an opaque value that lets the store check whether
    /// the holder's process has died.
    pub fn set_proof(&mut self, proof: Option<String>) {
        if let Some(grant) = &mut self.grant {
            grant.proof = proof;
        }
    }

    /// Returns the last token granted, or zero if there is none.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Marks the record as predating a data loss, which means it may be missing recent renewals.
    // See I6.
    pub fn mark_inherited(&mut self) {
        self.inherited = self.grant.is_some();
        self.exempt_under = None;
    }

    /// Returns whether the lease predates a data loss and hasn't been renewed since.
    pub fn is_inherited(&self) -> bool {
        self.inherited
    }

    /// Forces the lease to expire without resetting its token. Returns whether the lease was held.
    // See K4.
    pub fn expire(&mut self, now: Moment) -> bool {
        let Some(grant) = self.grant.as_mut().filter(|grant| grant.expires > now) else {
            return false;
        };
        grant.expires = now;
        true
    }

    /// Returns whether a store with a high-water mark may delete the record. The lease must have
    /// been free for `retention`, normally [`LEASE_RETENTION`], and its token must be at least that
    /// far behind the clock.
    ///
    /// Raise the high-water mark to [`token`](Self::token) before deleting the record, and grant
    /// leases with [`acquire_above`](Self::acquire_above).
    // See K3.
    pub fn is_removable(&self, now: Moment, retention: Duration) -> bool {
        let cutoff = now - retention;
        let expires = self.grant.as_ref().map(|grant| grant.expires);
        let reserved_until = self.reserved.as_ref().map(|(_, until)| *until);
        let free_since = expires.or(self.released_at).max(reserved_until);
        free_since.is_none_or(|since| since <= cutoff) && self.token.get() < millis(cutoff)
    }

    /// Returns whether a store without a high-water mark may delete the record. The lease must be
    /// free, and its token must be a week behind the clock.
    // See K3.
    pub fn is_obsolete(&self, now: Moment) -> bool {
        self.lease(now).is_none() && self.token.get() < millis(now - NUMBER_RETENTION)
    }

    /// Returns the grant unless it has expired.
    fn lease(&self, now: Moment) -> Option<&Grant> {
        self.grant.as_ref().filter(|grant| grant.expires > now)
    }

    fn is_granted_to(&self, claim: &Claim, token: FencingToken) -> bool {
        let instance = self.grant.as_ref().map(|grant| grant.instance);
        self.token == token && instance == Some(claim.instance)
    }

    /// Reports another member's reservation as if that member held the lease.
    fn reservation(&self, claim: &Claim, now: Moment) -> Option<Holder> {
        let (next, until) = self.reserved.clone()?;
        if until <= now || next == claim.owner {
            return None;
        }
        let holder = Holder::new(next, Instance::from_bytes([0; 16]), self.token);
        Some(holder.free_in(until.since(now)))
    }

    /// Returns whether the lease with `token` can be restored. Nothing is granted during a
    /// quarantine, so this is safe unless the store has seen a higher token (I6).
    fn may_restore(&self, claim: &Claim, token: FencingToken, now: Moment) -> bool {
        let limit = millis(now + MAX_TOKEN_LEAD).min(NUMBER_LIMIT - 1);
        // An inherited grant may appear expired only because its last renewals were lost with the
        // old server. Once the grant has been renewed on this server, its expiry is final (R2).
        let is_inherited_grant = self.inherited && self.is_granted_to(claim, token);
        token.get() <= limit && (self.token < token || is_inherited_grant)
    }

    fn grant(&mut self, claim: &Claim, token: FencingToken, now: Moment) {
        self.token = token;
        self.grant = Some(Grant {
            owner: claim.owner.clone(),
            instance: claim.instance,
            id: claim.id,
            expires: now + claim.ttl,
            ttl: Some(claim.ttl),
            proof: None,
            unknown: Unknown::new(),
        });
        self.released = None;
        self.released_at = None;
        self.reserved = None;
        self.inherited = false;
    }
}

impl TimedRecord for LeaseRecord {
    fn rebase(&mut self, from: Moment, to: Moment) {
        let times = [
            self.grant.as_mut().map(|grant| &mut grant.expires),
            self.reserved.as_mut().map(|(_, until)| until),
            self.released_at.as_mut(),
        ];
        for time in times.into_iter().flatten() {
            rebase(time, from, to);
        }
    }

    fn clamp_to(&mut self, now: Moment, max_ttl: Duration) -> Duration {
        self.released_at = self.released_at.map(|at| at.min(now));
        let lease_excess = self
            .grant
            .as_mut()
            .map(|grant| clamp(&mut grant.expires, now + grant.ttl.unwrap_or(max_ttl)));
        let reservation_excess =
            self.reserved.as_mut().map(|(_, until)| clamp(until, now + HAND_OVER));
        lease_excess.max(reservation_excess).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
