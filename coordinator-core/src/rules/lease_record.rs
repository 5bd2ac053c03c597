//! The lease on one key, judged by the store's clock alone (R3).

use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::context::{NUMBER_RETENTION, Refusal, RequestContext, millis};
use super::timed_record::{TimedRecord, clamp, rebase};
use super::unknown::Unknown;
use crate::lock::{Acquisition, Claim, Holder, Release, Renewal};
use crate::names::MemberId;
use crate::numbers::{ClaimId, FencingToken, Instance, NUMBER_LIMIT};
use crate::time::Moment;

/// How long a released lease is reserved for the member to which it was handed over (P10).
pub const HAND_OVER: Duration = Duration::from_secs(1);
/// How long a store with a high-water mark keeps the record of a free lease (K3).
pub const LEASE_RETENTION: Duration = Duration::from_mins(2);
/// A token that is further ahead of the store's clock than this is not believed (K1).
const MAX_TOKEN_LEAD: Duration = Duration::from_hours(24);

/// The lease on one key, and its last token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The last token granted. It is kept after the lease has ended (K3).
    token: FencingToken,
    /// The last grant. It stays after its expiry, until it is released.
    grant: Option<Grant>,
    /// The claim that was released last. It must not be granted again (L2, R1).
    released: Option<(Instance, ClaimId)>,
    /// When it was released. Older versions don't record this.
    released_at: Option<Moment>,
    /// The member to which the lease was handed over, and until when.
    reserved: Option<(MemberId, Moment)>,
    /// Whether the record comes from a replica, and later renewals of the grant may be lost.
    inherited: bool,
    unknown: Unknown,
}

/// A lease that was granted. It may have expired since.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Grant {
    owner: MemberId,
    instance: Instance,
    id: ClaimId,
    expires: Moment,
    /// Older versions don't record this.
    ttl: Option<Duration>,
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! { LeaseRecord { token, grant, released, released_at, reserved, inherited; ..unknown } }
#[cfg(feature = "codec")]
object! { Grant { owner, instance, id, expires, ttl; ..unknown } }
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

    /// Like [`acquire`](Self::acquire), for a store that deletes records. A new token exceeds
    /// `high_water`, the highest token of any deleted record (K3).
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
            // A retry after a lost reply gets the same grant. Its expiry stays, because the holder
            // counts its trust from the first request (W4).
            return Ok(Acquisition::Granted(self.token));
        }
        if let Some(holder) = self.holder(now).or_else(|| self.reservation(claim, now)) {
            return Ok(Acquisition::HeldBy(holder));
        }
        // Holders may still trust leases that the store lost (I2).
        context.refuse_in_quarantine()?;
        let last = self.token.max(high_water);
        let token = FencingToken::new(context.next_number(Some(last), claim.floor)?);
        self.grant(claim, token, now);
        Ok(Acquisition::Granted(token))
    }

    /// Renews a grant that has not expired (R2). During a quarantine, a holder that still trusts
    /// its lease may also register it again if the store lost it (I6).
    pub fn renew(
        &mut self,
        claim: &Claim,
        token: FencingToken,
        context: RequestContext,
    ) -> Result<Renewal, Refusal> {
        // If the holder does not trust its grant yet, the renewal would begin its trust, like a new
        // grant. The store may have lost a later grant that another member trusts.
        if !claim.trusted {
            context.refuse_in_quarantine()?;
        }
        let now = context.now;
        let lasts = self.lease(now).is_some();
        if lasts
            && self.is_granted_to(claim, token)
            && let Some(grant) = &mut self.grant
        {
            grant.expires = now + claim.ttl;
            grant.ttl = Some(claim.ttl);
            self.inherited = false;
        } else if context.quarantine.is_some() && self.may_register(claim, token, now) {
            self.grant(claim, token, now);
        } else {
            return Ok(Renewal::Lost);
        }
        Ok(Renewal::Renewed)
    }

    /// Releases the lease, if the token and the instance are those of its holder, and reserves it
    /// for `next`.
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

    /// The holder of the lease, unless it has expired.
    pub fn holder(&self, now: Moment) -> Option<Holder> {
        let lease = self.lease(now)?;
        let holder = Holder::new(lease.owner.clone(), lease.instance, self.token);
        Some(holder.free_in(lease.expires.since(now)))
    }

    /// The last token that was granted, or zero.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Notes that the record has outlasted a data loss, so later renewals may be missing (I6).
    pub fn mark_inherited(&mut self) {
        self.inherited = self.grant.is_some();
    }

    /// Whether the grant is from before a data loss, and was not renewed since.
    pub fn is_inherited(&self) -> bool {
        self.inherited
    }

    /// Ends the lease now, as an administrator may. Tokens keep rising (K4). Returns whether there
    /// was a lease.
    pub fn expire(&mut self, now: Moment) -> bool {
        let lease = self.grant.as_mut().filter(|grant| grant.expires > now);
        lease.map(|lease| lease.expires = now).is_some()
    }

    /// Whether a store with a high-water mark may delete the record: the lease has been free for
    /// `retention`, normally [`LEASE_RETENTION`], and its token is that far behind the clock (K3).
    ///
    /// Raise the mark to [`token`](Self::token) first, and grant with
    /// [`acquire_above`](Self::acquire_above).
    pub fn is_removable(&self, now: Moment, retention: Duration) -> bool {
        let cutoff = now - retention;
        let expires = self.grant.as_ref().map(|grant| grant.expires);
        let reserved_until = self.reserved.as_ref().map(|(_, until)| *until);
        let free_since = expires.or(self.released_at).max(reserved_until);
        free_since.is_none_or(|since| since <= cutoff) && self.token.get() < millis(cutoff)
    }

    /// Whether a store without a high-water mark may delete the record: the lease is free, and its
    /// token is a week behind the clock (K3).
    pub fn is_obsolete(&self, now: Moment) -> bool {
        self.lease(now).is_none() && self.token.get() < millis(now - NUMBER_RETENTION)
    }

    /// The grant, if it has not expired.
    fn lease(&self, now: Moment) -> Option<&Grant> {
        self.grant.as_ref().filter(|grant| grant.expires > now)
    }

    fn is_granted_to(&self, claim: &Claim, token: FencingToken) -> bool {
        let instance = self.grant.as_ref().map(|grant| grant.instance);
        self.token == token && instance == Some(claim.instance)
    }

    /// Another member for which the free lease is reserved, as if it held the lease.
    fn reservation(&self, claim: &Claim, now: Moment) -> Option<Holder> {
        let (next, until) = self.reserved.clone()?;
        let holder = Holder::new(next, Instance::from_bytes([0; 16]), self.token);
        (until > now && holder.owner != claim.owner).then(|| holder.free_in(until.since(now)))
    }

    /// Whether nobody else can have been granted the key since `token`. That is so if the store
    /// knows no higher token, because it grants nothing during a quarantine (I6).
    fn may_register(&self, claim: &Claim, token: FencingToken, now: Moment) -> bool {
        let limit = millis(now + MAX_TOKEN_LEAD).min(NUMBER_LIMIT - 1);
        // The same grant may look expired only because its last renewals were lost with the old
        // server. If it was renewed here and has expired since, it is over (R2), however late
        // another renewal arrives.
        let is_same = self.inherited && self.is_granted_to(claim, token);
        token.get() <= limit && (self.token < token || is_same)
    }

    fn grant(&mut self, claim: &Claim, token: FencingToken, now: Moment) {
        self.token = token;
        self.grant = Some(Grant {
            owner: claim.owner.clone(),
            instance: claim.instance,
            id: claim.id,
            expires: now + claim.ttl,
            ttl: Some(claim.ttl),
            unknown: Unknown::new(),
        });
        (self.released, self.released_at) = (None, None);
        (self.reserved, self.inherited) = (None, false);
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
        let lease = self.grant.as_mut();
        let lease = lease.map(|it| clamp(&mut it.expires, now + it.ttl.unwrap_or(max_ttl)));
        let reservation = self.reserved.as_mut();
        let reservation = reservation.map(|(_, until)| clamp(until, now + HAND_OVER));
        lease.max(reservation).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
