//! Implements a term: renewing the lease, tracking the trust window, draining, and ending.

use std::time::Duration;

use super::campaign::Unresolved;
use super::{
    Action, Draining, Leading, LeaseMachine, Outcome, Patience, Phase, RenewalState, Unanswered,
};
use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;

impl LeaseMachine {
    pub(super) fn lead(&mut self, now: Moment, token: FencingToken, until: Moment) {
        let renewal = self.renewal_after(until, now);
        let sent_at = until - self.config.trust.window();
        self.unresolved = Unresolved::Nothing;
        self.retry_backoff.reset();
        // Reset the rate limiter so that the term's first alarm is never delayed.
        self.last_hint_at = None;
        self.phase = Phase::Leading(Leading {
            token,
            until,
            renewal,
            unanswered: Vec::new(),
            exclusive_time: self.config.trust.exclusive_time(now.since(sent_at)),
            progress: now,
            draining: None,
        });
        self.actions.push(Action::Elected { token, until });
    }

    /// Handles a term's deadlines. The trust window is checked first because safety depends on it.
    pub(super) fn tick_term(&mut self, now: Moment) {
        let Phase::Leading(term) = &self.phase else {
            return;
        };
        let token = term.token;
        let until = term.until;
        let stalled = self.stalled(now, term);
        if now >= until {
            let cause = if stalled { LostCause::Stalled } else { LostCause::Expired };
            return self.lose(cause);
        }
        if term.draining.as_ref().is_some_and(|draining| now >= draining.deadline) {
            return self.lose(LostCause::Overran);
        }
        if now < term.renew_at(self.config.trust) {
            return;
        }

        if let Phase::Leading(term) = &mut self.phase
            && let RenewalState::InFlight { request, sent_at } = term.renewal
        {
            term.unanswered.push(Unanswered { request, sent_at });
            term.exclusive_time = Duration::ZERO;
        }
        let renewal = if stalled {
            // Check again soon, in case progress resumes within the trust window.
            RenewalState::At((now + self.config.trust.clock_check_interval()).min(until))
        } else {
            self.renew(now, token, until)
        };
        self.set_renewal(renewal);
    }

    /// Returns whether the work has stalled (W3). Time spent draining doesn't count, because the
    /// drain has its own deadline. Work that stalled before the drain stays stalled.
    fn stalled(&self, now: Moment, term: &Leading) -> bool {
        let now = term.draining.as_ref().map_or(now, |drain| drain.since);
        self.config.stall_limit.is_some_and(|limit| now.since(term.progress) > limit)
    }

    pub(super) fn progressed(&mut self, at: Moment) {
        if let Phase::Leading(term) = &mut self.phase {
            term.progress = term.progress.max(at);
        }
    }

    /// Renews early to find out whether we still hold the lease, unless a renewal is already in
    /// flight. An alarm alone never ends the term.
    pub(super) fn alarmed(&mut self, now: Moment) {
        let Phase::Leading(Leading { renewal: RenewalState::At(at), .. }) = self.phase else {
            return;
        };
        let renew_at = now + self.hint_delay(now);
        self.set_renewal(RenewalState::At(renew_at.min(at)));
        self.tick(now);
    }

    /// Sends a renewal that times out as usual, or at `end` if that is sooner.
    pub(super) fn renew(&mut self, now: Moment, token: FencingToken, end: Moment) -> RenewalState {
        let request = self.next_request();
        let deadline = (now + self.config.trust.request_timeout()).min(end);
        self.actions.push(Action::Renew { request, token, deadline });
        RenewalState::InFlight { request, sent_at: now }
    }

    /// Schedules the next renewal one interval into the trust window that ends at `until`.
    fn renewal_after(&self, until: Moment, now: Moment) -> RenewalState {
        let sent_at = until - self.config.trust.window();
        RenewalState::At((sent_at + self.config.trust.renew_every()).max(now))
    }

    /// Handles a successful renewal.
    pub(super) fn renewed(&mut self, now: Moment, request: u64) {
        let Some(sent_at) = self.renewal_sent_at(request) else {
            return;
        };
        let renewed_until = self.config.trust.until(sent_at);
        match &mut self.phase {
            Phase::Confirming { token, .. } => {
                let token = *token;
                if now < renewed_until {
                    self.lead(now, token, renewed_until);
                } else if !self.lets_grant_expire(now, sent_at) {
                    // The response took so long that the new trust window has also expired. Renew
                    // again.
                    self.confirm(now, token);
                }
            }
            Phase::Leading(term) => {
                // Never shorten the trust window (T4). `tick` has already checked that it hasn't
                // expired.
                let until = term.until.max(renewed_until);
                term.until = until;
                term.unanswered.retain(|renewal| renewal.request > request);
                term.exclusive_time = self.config.trust.exclusive_time(now.since(sent_at));
                if !term.has_repeated(request) {
                    let renewal = self.renewal_after(until, now);
                    self.set_renewal(renewal);
                }
                self.retry_backoff.reset();
                self.actions.push(Action::Trust { until });
            }
            Phase::Waiting { .. }
            | Phase::Acquiring { .. }
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    pub(super) fn gone(&mut self, now: Moment, request: u64) {
        if self.renewal_sent_at(request).is_none() {
            return;
        }
        if let Phase::Leading(_) = self.phase {
            return self.lose(LostCause::Superseded);
        }
        // The grant expired before we could confirm it, so resume the campaign. The claim can still
        // hold the lease again without a new request: a delayed acquire may arrive, or the store's
        // clock may step back. The next grant must therefore be confirmed too (T1).
        self.unresolved.indeterminate();
        match self.config.patience {
            Patience::Once => self.finish(Outcome::NoAnswer(ErrorKind::Unavailable)),
            Patience::Wait => self.phase = Phase::Waiting { retry_at: now },
        }
    }

    /// Returns the send time of `request` if it is an in-flight renewal. No renewal is tracked
    /// once the term has ended, so a late response can't revive the term (T2).
    pub(super) fn renewal_sent_at(&self, request: u64) -> Option<Moment> {
        if let Phase::Leading(term) = &self.phase
            && let Some(earlier) = term.unanswered.iter().find(|renewal| renewal.request == request)
        {
            return Some(earlier.sent_at);
        }
        let (Phase::Confirming { renewal, .. } | Phase::Leading(Leading { renewal, .. })) =
            &self.phase
        else {
            return None;
        };
        match renewal {
            RenewalState::InFlight { request: sent, sent_at } if *sent == request => Some(*sent_at),
            RenewalState::InFlight { .. } | RenewalState::At(_) => None,
        }
    }

    pub(super) fn set_renewal(&mut self, next: RenewalState) {
        if let Phase::Confirming { renewal, .. } | Phase::Leading(Leading { renewal, .. }) =
            &mut self.phase
        {
            *renewal = next;
        }
    }

    /// Starts draining. If called more than once, this keeps the earliest deadline and the most
    /// recently requested successor. The drain is still cut short if the trust window expires (W2).
    pub(super) fn drain(&mut self, since: Moment, deadline: Moment, next: Option<MemberId>) {
        let Phase::Leading(term) = &mut self.phase else {
            return;
        };
        match &mut term.draining {
            Some(draining) => {
                draining.next = next.or(draining.next.take());
                if deadline >= draining.deadline {
                    return;
                }
                draining.deadline = deadline;
            }
            None => {
                term.draining = Some(Draining { since, deadline, next });
            }
        }
        self.actions.push(Action::Drain { deadline });
    }

    pub(super) fn work_stopped(&mut self, now: Moment) {
        // End the term before releasing the lease (W1).
        self.lose(LostCause::Released);
        if let Phase::Ended { token, next } = &self.phase {
            self.release(now, *token, next.clone());
        }
    }

    /// Ends the term without releasing the lease, because the work may still be running (W1).
    pub(super) fn lose(&mut self, cause: LostCause) {
        let Phase::Leading(term) = &mut self.phase else {
            return;
        };
        let next = term.draining.take().and_then(|draining| draining.next);
        self.phase = Phase::Ended { token: term.token, next };
        self.actions.push(Action::Lose { cause });
    }
}

impl Leading {
    /// Returns when to send the next renewal, or to repeat the one in flight (T7).
    fn renew_at(&self, timing: LeaseTiming) -> Moment {
        match self.renewal {
            RenewalState::At(at) => at,
            RenewalState::InFlight { sent_at, .. } => timing
                .repeat_at(sent_at, self.until)
                .max(timing.exclusive_until(sent_at, self.exclusive_time, self.until)),
        }
    }

    /// Returns whether a renewal that was sent after `request` is in flight.
    fn has_repeated(&self, request: u64) -> bool {
        matches!(self.renewal, RenewalState::InFlight { request: latest, .. } if latest > request)
    }

    pub(super) fn deadline(&self, timing: LeaseTiming) -> Moment {
        let renew_at = self.renew_at(timing);
        let drained = self.draining.as_ref().map_or(self.until, |draining| draining.deadline);
        renew_at.min(self.until).min(drained)
    }
}
