//! Implements the campaign phase: acquiring the lease, waiting for it, and withdrawing without
//! orphaning a grant.

use std::time::Duration;

use rand::RngExt;

use super::{
    Action, HINT_BURST, HINT_SPACING, LeaseMachine, Outcome, Patience, Phase, RenewalState,
    quarantine_delay,
};
use crate::errors::ErrorKind;
use crate::lock::Holder;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;
use crate::ttl::DEFAULT_TTL;

/// Whether the caller still wants the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    /// The caller wants the lease, so a term starts once it is granted.
    Wanted { last_sent_at: Moment },
    /// The caller has withdrawn, so any grant is released immediately. Acquire requests are sent
    /// only to find an orphaned grant, and they don't update `last_sent_at`.
    Withdrawn { last_sent_at: Moment },
}

impl Intent {
    fn is_withdrawn(self) -> bool {
        matches!(self, Self::Withdrawn { .. })
    }

    fn withdraw(&mut self) {
        if let Self::Wanted { last_sent_at } = *self {
            *self = Self::Withdrawn { last_sent_at };
        }
    }
}

/// Tracks acquire requests that may have been granted but haven't started a term yet.
///
/// ```text
///            sent             indeterminate
/// Nothing ---------> Latest ----------------> Indeterminate
///    ^                 |
///    +---- denied -----+
/// ```
///
/// A request can be delayed for any time, so `Indeterminate` lasts until the term starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unresolved {
    Nothing,
    /// Only the most recent acquire is unresolved.
    Latest {
        sent_at: Moment,
    },
    /// An acquire request got no response, or its grant was never confirmed. The store may have a
    /// grant for it at any later time, even after another request is denied.
    Indeterminate {
        sent_at: Moment,
    },
}

impl Unresolved {
    /// Returns the earliest time at which the lease could have been granted. The trust window is
    /// measured from this time.
    pub(super) fn oldest_sent_at(self) -> Option<Moment> {
        match self {
            Self::Nothing => None,
            Self::Latest { sent_at } | Self::Indeterminate { sent_at } => Some(sent_at),
        }
    }

    fn sent(&mut self, now: Moment) {
        if *self == Self::Nothing {
            *self = Self::Latest { sent_at: now };
        }
    }

    /// Records that the latest acquire definitely had no effect.
    fn denied(&mut self) {
        if let Self::Latest { .. } = self {
            *self = Self::Nothing;
        }
    }

    /// Records that the latest acquire has an unknown outcome.
    pub(super) fn indeterminate(&mut self) {
        if let Self::Latest { sent_at } = *self {
            *self = Self::Indeterminate { sent_at };
        }
    }
}

impl LeaseMachine {
    pub(super) fn send_acquire(&mut self, now: Moment) {
        let request = self.next_request();
        // Measure the trust window from the request's send time, so that a slow response can't
        // extend it (T1).
        self.unresolved.sent(now);
        if let Intent::Wanted { last_sent_at } = &mut self.intent {
            *last_sent_at = now;
        }
        self.phase = Phase::Acquiring { request };
        let deadline = now + self.config.trust.request_timeout();
        self.actions.push(Action::Acquire { request, floor: self.config.claim.floor, deadline });
    }

    pub(super) fn turn(&mut self, now: Moment) {
        // In any other phase, the hint is stale.
        let Phase::Waiting { .. } = self.phase else {
            return;
        };
        let delay = self.hint_delay(now);
        if delay.is_zero() {
            return self.send_acquire(now);
        }
        self.phase = Phase::Waiting { retry_at: now + delay };
    }

    /// Records a hint and returns how long to delay it for rate limiting.
    pub(super) fn hint_delay(&mut self, now: Moment) -> Duration {
        let spaced = self.last_hint_at.is_none_or(|at| now.since(at) >= HINT_SPACING);
        self.last_hint_at = Some(now);
        self.rapid_hints = if spaced { 0 } else { self.rapid_hints.saturating_add(1) };
        if self.rapid_hints < HINT_BURST {
            self.hint_backoff.reset();
            Duration::ZERO
        } else {
            self.hint_backoff.next(&mut self.random)
        }
    }

    pub(super) fn withdraw(&mut self, now: Moment) {
        self.intent.withdraw();
        match &self.phase {
            Phase::Waiting { .. } => self.finish_withdrawal(now),
            Phase::Confirming { token, .. } => self.release(now, *token, None),
            // Either the in-flight response will finish the withdrawal, or the campaign is already
            // over.
            Phase::Acquiring { .. }
            | Phase::Leading(_)
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    /// Finishes a withdrawal without orphaning a grant (W4). While an acquire is unresolved, this
    /// resends the claim so that any resulting grant can be released.
    pub(super) fn finish_withdrawal(&mut self, now: Moment) {
        if self.is_withdrawal_complete(now) {
            self.finish(Outcome::Withdrawn);
        } else {
            self.send_acquire(now);
        }
    }

    /// Returns whether the campaign is withdrawn and can stop looking for an orphaned grant. It
    /// gives up one TTL after its last regular acquire, and leaves any later grant to expire.
    fn is_withdrawal_complete(&self, now: Moment) -> bool {
        let Intent::Withdrawn { last_sent_at } = self.intent else {
            return false;
        };
        self.unresolved == Unresolved::Nothing || now.since(last_sent_at) >= self.config.trust.ttl()
    }

    pub(super) fn granted(&mut self, now: Moment, request: u64, token: FencingToken) {
        // Ignore responses to abandoned requests. The retry uses the same claim, so it returns the
        // same grant.
        if self.phase != (Phase::Acquiring { request }) {
            return;
        }
        let Some(sent_at) = self.unresolved.oldest_sent_at() else {
            return;
        };
        let until = self.config.trust.until(sent_at);
        if self.intent.is_withdrawn() {
            self.release(now, token, None);
        } else if now + self.config.trust.request_timeout() <= until {
            self.lead(now, token, until);
        } else {
            // The trust window would end before a slow renewal completes, so renew the lease before
            // starting the term (T3).
            self.confirm(now, token);
        }
    }

    pub(super) fn confirm(&mut self, now: Moment, token: FencingToken) {
        let end = now + self.config.trust.ttl();
        let renewal = self.renew(now, token, end);
        if let Phase::Confirming { .. } = self.phase {
            self.set_renewal(renewal);
        } else {
            self.phase = Phase::Confirming { token, renewal, unconfirmed_since: None };
        }
    }

    /// Records a renewal that may have extended the lease but got no timely response.
    ///
    /// If renewals keep failing this way for a full TTL, this returns `true` and the campaign backs
    /// off until the lease expires. Without the backoff, a process that never gets a timely
    /// response would keep every other process from acquiring the lease (T3).
    pub(super) fn lets_grant_expire(&mut self, now: Moment, sent_at: Moment) -> bool {
        let Phase::Confirming { unconfirmed_since, .. } = &mut self.phase else {
            return false;
        };
        let ttl = self.config.trust.ttl();
        let first_sent_at = *unconfirmed_since.get_or_insert(sent_at);
        if now.since(first_sent_at) < ttl {
            return false;
        }
        *unconfirmed_since = None;
        // The store may still apply the last renewal after the request has timed out on our side.
        let delay = LeaseTiming::with_drift(ttl) + self.config.trust.request_timeout();
        self.set_renewal(RenewalState::At(now + delay));
        true
    }

    pub(super) fn held(&mut self, now: Moment, request: u64, holder: Holder) {
        if self.phase != (Phase::Acquiring { request }) {
            return;
        }
        self.unresolved.denied();
        self.config.claim.floor = self.config.claim.floor.max(Some(holder.token));
        if self.intent.is_withdrawn() {
            return self.finish(Outcome::Withdrawn);
        }
        // If every caller gave up on an unconfirmed holder, its lease would never expire (Y8).
        if self.config.patience == Patience::Once && !holder.unconfirmed {
            return self.finish(Outcome::HeldBy(holder));
        }
        self.retry_backoff.reset();
        let retry_at = now + self.poll_delay(&holder);
        self.phase = Phase::Waiting { retry_at };
        self.actions.push(Action::WaitTurn);
    }

    /// Returns how long to wait if no hint arrives: until the holder's lease expires, plus jitter
    /// to spread out the waiters.
    pub(super) fn poll_delay(&mut self, holder: &Holder) -> Duration {
        // A long TTL must not slow down a takeover once the lease is free.
        let ttl = self.config.trust.ttl().min(DEFAULT_TTL);
        let spread = if self.config.wakes { ttl / 4 } else { ttl / 20 };
        let jitter = spread.mul_f64(self.random.random::<f64>());
        let free_in = holder.free_in.unwrap_or_else(|| (ttl / 2).max(Duration::from_secs(1)));
        LeaseTiming::with_drift(free_in).saturating_add(jitter + Duration::from_millis(1))
    }

    pub(super) fn acquire_failed(&mut self, now: Moment, kind: ErrorKind) {
        let delay = self.retry_backoff.next(&mut self.random);
        let wait = match kind {
            ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Rejected => delay,
            ErrorKind::Quarantined { ends_within } => quarantine_delay(ends_within, delay),
        };
        if kind == ErrorKind::Indeterminate {
            self.unresolved.indeterminate();
        } else {
            self.unresolved.denied();
        }

        if kind == ErrorKind::Rejected || self.config.patience == Patience::Once {
            if self.unresolved == Unresolved::Nothing && !self.intent.is_withdrawn() {
                return self.finish(Outcome::NoAnswer(kind));
            }
            self.intent.withdraw();
        }
        if self.is_withdrawal_complete(now) {
            return self.finish(Outcome::Withdrawn);
        }

        self.phase = Phase::Waiting { retry_at: now + wait };
        if !self.intent.is_withdrawn() {
            // A hint may arrive sooner, for example when the store recovers or we win a vote.
            self.actions.push(Action::WaitTurn);
        }
    }
}
