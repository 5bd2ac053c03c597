//! The campaign before the term: asking, waiting, and withdrawing without leaving a grant behind.

use std::time::Duration;

use rand::RngExt;

use super::{Action, HINT_BURST, HINT_SPACING, Lease, Outcome, Patience, Phase, Renewal};
use crate::errors::ErrorKind;
use crate::lock::Holder;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;

impl Lease {
    pub(super) fn ask(&mut self, now: Moment) {
        let request = self.next_request();
        // Trust is counted from the request and not from the answer (T1): a slow answer may only
        // shorten our trust in the lease, never stretch it.
        self.sent_at.get_or_insert(now);
        if !self.withdrawn {
            self.wanted_at = now;
        }
        self.phase = Phase::Asking { request };
        let deadline = now + self.config.trust.renew_every();
        self.actions.push(Action::Acquire {
            request,
            floor: self.config.claim.floor,
            deadline,
        });
    }

    pub(super) fn turn(&mut self, now: Moment) {
        // In any other phase the hint is stale: a request is pending, or the lease is not wanted.
        let Phase::Waiting { .. } = self.phase else {
            return;
        };
        let pause = self.hint_pause(now);
        if pause.is_zero() {
            return self.ask(now);
        }
        let ask_at = now + pause;
        self.phase = Phase::Waiting { ask_at };
    }

    /// How long to wait before following a hint, because hints may come for no reason.
    pub(super) fn hint_pause(&mut self, now: Moment) -> Duration {
        let spaced = self
            .hinted_at
            .is_none_or(|at| now.since(at) >= HINT_SPACING);
        self.hinted_at = Some(now);
        self.close_hints = if spaced {
            0
        } else {
            self.close_hints.saturating_add(1)
        };
        if self.close_hints < HINT_BURST {
            self.hints.reset();
            Duration::ZERO
        } else {
            self.hints.next(&mut self.random)
        }
    }

    pub(super) fn withdraw(&mut self, now: Moment) {
        self.withdrawn = true;
        match &self.phase {
            Phase::Waiting { .. } => self.finish_withdrawal(now),
            Phase::Confirming { token, .. } => self.release(now, *token, None),
            // The pending answer decides, or there is nothing to withdraw from.
            Phase::Asking { .. }
            | Phase::Leading(_)
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    /// Makes sure that a withdrawn campaign leaves no unknown grant behind (W4): while an acquire
    /// is unanswered, it asks again, and releases what is granted.
    pub(super) fn finish_withdrawal(&mut self, now: Moment) {
        if self.leaves_no_grant(now) {
            self.finish(Outcome::Withdrawn);
        } else {
            self.ask(now);
        }
    }

    /// Handles a grant. If the trust window has ended by then, the lease is renewed before it is
    /// trusted (T3).
    pub(super) fn granted(&mut self, now: Moment, request: u64, token: FencingToken) {
        // The answer to a request that was given up is ignored. The same claim was sent again, so
        // the same grant is, or will be, answered again.
        let Some(sent_at) = self
            .sent_at
            .filter(|_| self.phase == Phase::Asking { request })
        else {
            return;
        };
        let until = self.config.trust.until(sent_at);
        if self.withdrawn {
            self.release(now, token, None);
        } else if now < until {
            self.lead(now, token, until);
        } else {
            // The lease is ours, but its trust window has ended already (T3).
            self.confirm(now, token);
        }
    }

    pub(super) fn confirm(&mut self, now: Moment, token: FencingToken) {
        let end = now + self.config.trust.ttl();
        let renewal = self.renew(now, token, end);
        self.phase = Phase::Confirming { token, renewal };
    }

    /// Handles a renewal of an untrusted grant that may have taken effect, and brought no trust.
    /// After a TTL of those it pauses until the lease has expired, and returns `true`. Otherwise a
    /// process that gets no answers in time would keep the lease from all others (T3).
    pub(super) fn lets_grant_expire(&mut self, now: Moment, sent_at: Moment) -> bool {
        let ttl = self.config.trust.ttl();
        if now.since(*self.confirming_since.get_or_insert(sent_at)) < ttl {
            return false;
        }
        self.confirming_since = None;
        // The store may apply the last renewal some time after we gave up waiting for it.
        let pause = LeaseTiming::with_drift(ttl) + self.config.trust.renew_every();
        self.set_renewal(Renewal::At(now + pause));
        true
    }

    pub(super) fn held(&mut self, now: Moment, request: u64, holder: Holder) {
        if self.phase != (Phase::Asking { request }) {
            return;
        }
        if !self.unknown {
            self.sent_at = None;
        }
        self.config.claim.floor = self.config.claim.floor.max(Some(holder.token));
        if self.withdrawn {
            return self.finish(Outcome::Withdrawn);
        }
        if self.config.patience == Patience::Once {
            return self.finish(Outcome::HeldBy(holder));
        }
        self.retries.reset();
        let ask_at = now + self.until_free(&holder);
        self.phase = Phase::Waiting { ask_at };
        self.actions.push(Action::WaitTurn);
    }

    /// When to ask without a hint: when the lease ends unless it is renewed, plus some jitter, so
    /// that the waiters do not ask all at once.
    pub(super) fn until_free(&mut self, holder: &Holder) -> Duration {
        let ttl = self.config.trust.ttl();
        let spread = if self.config.wakes { ttl / 4 } else { ttl / 20 };
        let jitter = spread.mul_f64(self.random.random::<f64>());
        let free_in = holder
            .free_in
            .unwrap_or_else(|| (ttl / 2).max(Duration::from_secs(1)));
        LeaseTiming::with_drift(free_in).saturating_add(jitter + Duration::from_millis(1))
    }

    pub(super) fn ask_failed(&mut self, now: Moment, kind: ErrorKind) {
        let pause = self.retries.next(&mut self.random);
        let wait = match kind {
            ErrorKind::Unavailable | ErrorKind::Rejected => pause,
            ErrorKind::Quarantined { ends_within } => ends_within.saturating_add(pause),
            ErrorKind::Indeterminate => {
                self.unknown = true;
                pause
            }
        };
        if !self.unknown {
            self.sent_at = None;
        }
        let hopeless = kind == ErrorKind::Rejected || self.config.patience == Patience::Once;
        if hopeless && self.sent_at.is_none() && !self.withdrawn {
            return self.finish(Outcome::NoAnswer(kind));
        }
        self.withdrawn |= hopeless;
        if self.withdrawn && self.leaves_no_grant(now) {
            return self.finish(Outcome::Withdrawn);
        }
        self.phase = Phase::Waiting { ask_at: now + wait };
        if !self.withdrawn {
            // The lease may be available sooner: when the store is back, or the vote is won.
            self.actions.push(Action::WaitTurn);
        }
    }
}
