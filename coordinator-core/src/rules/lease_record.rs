//! The lease on one key, judged by the store's clock alone (R3).

use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::context::{NUMBER_RETENTION, Refusal, RequestContext, millis};
use super::unknown::Unknown;
use crate::lock::{Acquisition, Claim, Holder, Release, Renewal};
use crate::names::MemberId;
use crate::numbers::{ClaimId, FencingToken, Instance, NUMBER_LIMIT};
use crate::time::Moment;

/// How long a released lease is reserved for the member to which it was handed over (P10).
pub const HAND_OVER: Duration = Duration::from_secs(1);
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
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! { LeaseRecord { token, grant, released, reserved, inherited; ..unknown } }
#[cfg(feature = "codec")]
object! { Grant { owner, instance, id, expires; ..unknown } }
#[cfg(feature = "codec")]
json_codec!(LeaseRecord);

impl LeaseRecord {
    /// Grants the lease if it is free.
    pub fn acquire(
        &mut self,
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
        let token = FencingToken::new(context.next_number(Some(self.token), claim.floor)?);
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

    /// Whether the record may be deleted: it is free, and its token is far below the clock (K3).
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
            unknown: Unknown::new(),
        });
        (self.released, self.reserved, self.inherited) = (None, None, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;

    const TTL: Duration = Duration::from_secs(10);

    fn context(seconds: u64) -> RequestContext {
        RequestContext::at_second(seconds)
    }

    fn quarantined(seconds: u64) -> RequestContext {
        RequestContext {
            quarantine: Some(Duration::from_secs(5)),
            ..context(seconds)
        }
    }

    fn claim(owner: u8, id: u64) -> Claim {
        let instance = Instance::from_bytes([owner; 16]);
        let name = MemberId::new(format!("m{owner}"));
        Claim::new(Key::from("k"), name, instance, ClaimId::new(id), TTL)
    }

    fn granted_token(answer: Result<Acquisition, Refusal>) -> FencingToken {
        match answer {
            Ok(Acquisition::Granted(token)) => token,
            other => panic!("not granted: {other:?}"),
        }
    }

    /// Clauses 1 and 2.
    #[test]
    fn a_lease_is_held_until_the_very_moment_of_its_end() {
        let mut record = LeaseRecord::default();
        granted_token(record.acquire(&claim(1, 1), context(0)));
        let almost = RequestContext {
            now: context(10).now - Duration::from_nanos(1),
            ..context(10)
        };
        assert!(matches!(
            record.acquire(&claim(2, 1), almost),
            Ok(Acquisition::HeldBy(holder)) if holder.free_in == Some(Duration::from_nanos(1))
        ));
        granted_token(record.acquire(&claim(2, 1), context(10)));
    }

    /// Clause 4, W4: a repeated claim is one grant, and its expiry stays.
    #[test]
    fn a_claim_asked_for_twice_is_one_grant_that_ends_when_the_first_would() {
        let mut record = LeaseRecord::default();
        let first = granted_token(record.acquire(&claim(1, 1), context(0)));
        let again = granted_token(record.acquire(&claim(1, 1), context(9)));
        assert_eq!(first, again);
        assert!(record.holder(context(10).now).is_none());
    }

    /// Clause 4, L2: the same claim id of another instance is not a retry.
    #[test]
    fn another_instance_with_the_same_attempt_number_is_another_claim() {
        let mut record = LeaseRecord::default();
        granted_token(record.acquire(&claim(1, 1), context(0)));
        assert!(matches!(
            record.acquire(&claim(2, 1), context(1)),
            Ok(Acquisition::HeldBy(_))
        ));
    }

    /// Clause 4, R1.
    #[test]
    fn a_released_claim_is_rejected_until_the_next_grant() {
        let mut record = LeaseRecord::default();
        let token = granted_token(record.acquire(&claim(1, 1), context(0)));
        let released = record.release(&claim(1, 1), token, None, context(1).now);
        assert_eq!(released, Release::Released);
        let again = record.acquire(&claim(1, 1), context(1));
        assert!(matches!(again, Err(Refusal::ClaimReleased)), "{again:?}");
        granted_token(record.acquire(&claim(1, 2), context(1)));
    }

    /// Clause 5: an expired grant is neither renewed nor released.
    #[test]
    fn an_expired_grant_is_lost_and_not_held_even_if_nobody_took_it() {
        let mut record = LeaseRecord::default();
        let token = granted_token(record.acquire(&claim(1, 1), context(0)));
        let renewal = record.renew(&claim(1, 1), token, context(10));
        assert!(matches!(renewal, Ok(Renewal::Lost)));
        let release = record.release(&claim(1, 1), token, None, context(10).now);
        assert_eq!(release, Release::NotHeld);
    }

    /// Clause 5, L2: a release with an old token has no effect.
    #[test]
    fn a_release_by_a_stale_token_leaves_the_new_holder_alone() {
        let mut record = LeaseRecord::default();
        let old = granted_token(record.acquire(&claim(1, 1), context(0)));
        let new = granted_token(record.acquire(&claim(1, 2), context(10)));
        assert!(new > old);
        let release = record.release(&claim(1, 1), old, None, context(11).now);
        assert_eq!(release, Release::NotHeld);
        assert_eq!(record.holder(context(11).now).unwrap().token, new);
    }

    /// K1: tokens rise even if the wall clock stands still, or was set back.
    #[test]
    fn tokens_rise_by_the_last_one_the_clock_and_the_floor() {
        let mut record = LeaseRecord::default();
        let first = granted_token(record.acquire(&claim(1, 1), context(100)));
        assert_eq!(first.get(), millis(context(100).now));
        record.release(&claim(1, 1), first, None, context(50).now);
        let second = granted_token(record.acquire(&claim(1, 2), context(50)));
        assert_eq!(second.get(), first.get() + 1);
        record.release(&claim(1, 2), second, None, context(50).now);
        let seen = FencingToken::new(second.get() + 1000);
        let third = granted_token(record.acquire(&claim(1, 3).floor(Some(seen)), context(50)));
        assert_eq!(third.get(), seen.get() + 1);
    }

    /// I2, I6: after a data loss a holder can register its token again, unless a higher one is
    /// known.
    #[test]
    fn in_quarantine_a_holder_re_registers_unless_a_higher_token_is_known() {
        let mut record = LeaseRecord::default();
        let (low, high) = (FencingToken::new(5), FencingToken::new(7));
        let acquire = record.acquire(&claim(3, 1), quarantined(0));
        assert!(matches!(acquire, Err(Refusal::Quarantined(_))));
        let renewal = record.renew(&claim(1, 1), high, quarantined(0));
        assert!(matches!(renewal, Ok(Renewal::Renewed)));
        let renewal = record.renew(&claim(2, 1), low, quarantined(1));
        assert!(matches!(renewal, Ok(Renewal::Lost)));
        let holder = record.holder(context(1).now).unwrap();
        assert_eq!((holder.token, holder.owner.as_str()), (high, "m1"));
    }

    /// T3, I6: the grant expired before its holder received it, and another member may trust a
    /// later one.
    #[test]
    fn in_quarantine_a_grant_that_nobody_trusts_is_not_renewed() {
        let mut record = LeaseRecord::default();
        let claim = claim(1, 1);
        let token = granted_token(record.acquire(&claim, context(0)));
        record.mark_inherited();
        // At 5 s the grant has not expired yet, as by the clock of a new primary that is behind.
        for at in [5, 12] {
            let renewal = record.renew(&claim.clone().untrusted(), token, quarantined(at));
            assert!(
                matches!(renewal, Err(Refusal::Quarantined(_))),
                "{renewal:?}"
            );
        }
        let renewal = record.renew(&claim, token, quarantined(12));
        assert!(matches!(renewal, Ok(Renewal::Renewed)), "{renewal:?}");
    }

    /// I6, R2: a grant that was registered again in quarantine, and has expired there, is over.
    #[test]
    fn in_quarantine_a_late_renewal_revives_no_grant_that_has_expired_since() {
        let (mut record, claim) = (LeaseRecord::default(), claim(1, 1));
        let token = granted_token(record.acquire(&claim, context(0)));
        record.mark_inherited();
        let renew =
            |record: &mut LeaseRecord, at| record.renew(&claim, token, quarantined(at)).unwrap();
        assert_eq!(
            renew(&mut record, 12),
            Renewal::Renewed,
            "its renewals were lost"
        );
        assert_eq!(renew(&mut record, 21), Renewal::Renewed, "it lasts");
        assert_eq!(renew(&mut record, 31), Renewal::Lost, "it has expired");
    }

    /// I6: a grant that the store lost can be registered again only during the quarantine.
    #[test]
    fn outside_of_quarantine_an_unknown_token_is_lost() {
        let mut record = LeaseRecord::default();
        let renewal = record.renew(&claim(1, 1), FencingToken::new(7), context(0));
        assert!(matches!(renewal, Ok(Renewal::Lost)));
    }

    /// A late renewal does not bring a released grant back, not even in quarantine.
    #[test]
    fn a_released_grant_stays_released_in_quarantine() {
        let mut record = LeaseRecord::default();
        let token = granted_token(record.acquire(&claim(1, 1), context(0)));
        record.release(&claim(1, 1), token, None, context(1).now);
        let renewal = record.renew(&claim(1, 1), token, quarantined(2));
        assert!(matches!(renewal, Ok(Renewal::Lost)));
    }

    /// P10.
    #[test]
    fn a_lease_that_is_handed_over_is_reserved_for_a_second() {
        let mut record = LeaseRecord::default();
        let token = granted_token(record.acquire(&claim(1, 1), context(0)));
        record.release(&claim(1, 1), token, Some(&"m2".into()), context(1).now);
        let other = record.acquire(&claim(3, 1), context(1));
        assert!(matches!(other, Ok(Acquisition::HeldBy(by)) if by.owner.as_str() == "m2"));
        granted_token(record.clone().acquire(&claim(2, 1), context(1)));
        granted_token(record.acquire(&claim(3, 1), context(2)));
    }

    /// K3.
    #[test]
    fn a_record_is_obsolete_when_the_clock_alone_makes_the_next_token_higher() {
        let mut record = LeaseRecord::default();
        granted_token(record.acquire(&claim(1, 1), context(0)));
        assert!(!record.is_obsolete(context(0).now + NUMBER_RETENTION));
        assert!(record.is_obsolete(context(1).now + NUMBER_RETENTION));
    }
}
