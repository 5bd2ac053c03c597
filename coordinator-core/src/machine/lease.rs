//! One campaign for a lease, and the term that follows it. Elections by lease and locks are built
//! on this state machine.
//!
//! It acquires, holds, renews, drains and releases the lease. `trust` computes until when a holder
//! may act. The safety rests on rules T1 to T6 (trust is counted from before the request was sent, and nothing revives it) and W1 to W6 (the
//! work stops, then trust ends, then the lease is released). A new campaign is a new machine, with
//! a claim of its own.

mod campaign;
mod protocol;
#[cfg(test)]
mod tests;

use std::time::Duration;

use rand::rngs::StdRng;

pub use self::protocol::{Action, Config, Event, Outcome, Patience};
use crate::backoff::Backoff;
use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// Hints that follow each other faster than this are delayed, because a backend may send hints for
/// no reason.
const HINT_SPACING: Duration = Duration::from_secs(1);
/// The first few hints are followed at once nevertheless: where many want a lease, another claim
/// may have been faster.
const HINT_BURST: u32 = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// No request is pending.
    Waiting { ask_at: Moment },
    /// An acquire is pending.
    Asking { request: u64 },
    /// The lease was granted after the trust window had ended. It is ours, but trusted only after a
    /// renewal (T3).
    Confirming {
        token: FencingToken,
        renewal: Renewal,
    },
    /// The term has begun.
    Leading(Leading),
    /// The term has ended, and its work may still run.
    Ended {
        token: FencingToken,
        next: Option<MemberId>,
    },
    /// The lease is being released.
    Releasing(Releasing),
    /// Nothing is left to do.
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Leading {
    token: FencingToken,
    until: Moment,
    renewal: Renewal,
    progress: Moment,
    draining: Option<Draining>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Draining {
    since: Moment,
    deadline: Moment,
    next: Option<MemberId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Releasing {
    token: FencingToken,
    next: Option<MemberId>,
    in_flight: Option<u64>,
    retry_at: Moment,
    give_up_at: Moment,
}

/// When to renew next, or which renewal is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Renewal {
    At(Moment),
    InFlight { request: u64, sent_at: Moment },
}

/// One campaign and its term. Does no IO: [`Lease::step`] returns the actions to perform.
#[derive(Debug)]
pub struct Lease {
    config: Config,
    phase: Phase,
    random: StdRng,
    requests: u64,
    /// When the first acquire was sent whose grant we may not know of. Trust in a grant is counted
    /// from here, because the grant may be the answer to any acquire since.
    sent_at: Option<Moment>,
    /// When the last acquire was sent before the campaign was withdrawn. For a TTL after that, a
    /// withdrawn campaign looks for a grant that it does not know of.
    wanted_at: Moment,
    /// Whether an earlier acquire got no answer, and may still take effect.
    unknown: bool,
    /// When the first renewal of an untrusted grant was sent that may have taken effect.
    confirming_since: Option<Moment>,
    withdrawn: bool,
    retries: Backoff,
    hints: Backoff,
    hinted_at: Option<Moment>,
    /// The number of successive hints that came within [`HINT_SPACING`] of the one before.
    close_hints: u32,
    /// The actions of the present step. Empty between steps.
    actions: Vec<Action>,
}

impl Lease {
    /// A campaign that sends its first acquire at the first tick. `random` spreads retries.
    pub fn new(config: Config, now: Moment, random: StdRng) -> Self {
        Self {
            config,
            phase: Phase::Waiting { ask_at: now },
            random,
            requests: 0,
            sent_at: None,
            wanted_at: now,
            unknown: false,
            confirming_since: None,
            withdrawn: false,
            retries: Backoff::new(Duration::from_millis(50), Duration::from_secs(2)),
            hints: Backoff::new(Duration::from_millis(10), Duration::from_secs(1)),
            hinted_at: None,
            close_hints: 0,
            actions: Vec::new(),
        }
    }

    /// A copy of the machine with another random generator, to explore the ways in which a campaign
    /// can go on.
    pub fn fork(&self, random: StdRng) -> Self {
        Self {
            config: self.config.clone(),
            phase: self.phase.clone(),
            random,
            retries: self.retries.clone(),
            hints: self.hints.clone(),
            actions: Vec::new(),
            ..*self
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        // Progress is reported when a renewal is due, and must count for that renewal (W3).
        if let Event::Progress { at } = event {
            self.progressed(at);
        }
        // Expired deadlines come first: an answer that was in the queue when trust ended extends
        // nothing (T2).
        self.tick(now);
        match event {
            Event::Tick | Event::Progress { .. } => {}
            Event::Turn => self.turn(now),
            Event::Alarm => self.alarmed(now),
            Event::Withdraw => self.withdraw(now),
            Event::Granted { request, token } => self.granted(now, request, token),
            Event::Held { request, holder } => self.held(now, request, holder),
            Event::Renewed { request } => self.renewed(now, request),
            Event::Gone { request } => self.gone(now, request),
            Event::Released { request } => self.released(request),
            Event::Failed { request, kind } => self.failed(now, request, kind),
            Event::Drain { within, next } => self.drain(now, now + within, next),
            Event::TrustEnded { cause } => self.lose(cause),
            Event::WorkStopped => self.work_stopped(now),
        }
        std::mem::take(&mut self.actions)
    }

    /// When the driver must next deliver [`Event::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Waiting { ask_at } => Some(*ask_at),
            Phase::Confirming {
                renewal: Renewal::At(at),
                ..
            } => Some(*at),
            Phase::Leading(term) => Some(term.deadline()),
            Phase::Releasing(Releasing {
                in_flight: None,
                retry_at,
                ..
            }) => Some(*retry_at),
            // Requests have deadlines of their own, and the driver reports the end of the work.
            Phase::Asking { .. }
            | Phase::Confirming { .. }
            | Phase::Releasing(_)
            | Phase::Ended { .. }
            | Phase::Finished => None,
        }
    }

    /// Checks the invariants, for tests, after each step.
    ///
    /// # Errors
    /// A sentence that names the violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let Phase::Leading(term) = &self.phase else {
            return Ok(());
        };
        match (self.sent_at, term.renewal) {
            (Some(sent_at), _) => Err(format!(
                "leads, and still counts the acquire of {sent_at:?}"
            )),
            (None, Renewal::InFlight { sent_at, .. })
                if self.config.trust.until(sent_at) < term.until =>
            {
                Err(format!(
                    "trusts until {:?}, further than the renewal of {sent_at:?}",
                    term.until
                ))
            }
            (None, Renewal::InFlight { .. } | Renewal::At(_)) => Ok(()),
        }
    }

    fn tick(&mut self, now: Moment) {
        match &self.phase {
            Phase::Waiting { ask_at } if now >= *ask_at => self.ask(now),
            Phase::Confirming {
                token,
                renewal: Renewal::At(at),
            } if now >= *at => {
                self.confirm(now, *token);
            }
            Phase::Leading(_) => self.tick_term(now),
            Phase::Releasing(Releasing {
                in_flight: None,
                retry_at,
                give_up_at,
                ..
            }) if now >= *retry_at => {
                let by = *give_up_at;
                if now >= by {
                    self.finish(Outcome::Unconfirmed { by });
                } else {
                    self.send_release(now);
                }
            }
            Phase::Waiting { .. }
            | Phase::Asking { .. }
            | Phase::Confirming { .. }
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    /// Handles the deadlines of a term. The end of trust comes first, because safety rests on it.
    fn tick_term(&mut self, now: Moment) {
        let Phase::Leading(term) = &self.phase else {
            return;
        };
        let (token, until) = (term.token, term.until);
        let stalled = self.stalled(now, term);
        if now >= until {
            let cause = if stalled {
                LostCause::Stalled
            } else {
                LostCause::Expired
            };
            return self.lose(cause);
        }
        let overran = |draining: &Draining| now >= draining.deadline;
        if term.draining.as_ref().is_some_and(overran) {
            return self.lose(LostCause::Overran);
        }
        let Renewal::At(at) = term.renewal else {
            return;
        };
        if now < at {
            return;
        }
        let renewal = if stalled {
            // Check again soon: the lease is kept if progress resumes before trust ends.
            Renewal::At((now + self.config.trust.clock_check_interval()).min(until))
        } else {
            self.renew(now, token, until)
        };
        self.set_renewal(renewal);
    }

    /// Whether the work has stalled (W3). The time of a drain does not count, because its deadline
    /// applies instead. But a drain does not revive work that had stalled before.
    fn stalled(&self, now: Moment, term: &Leading) -> bool {
        let now = term.draining.as_ref().map_or(now, |drain| drain.since);
        let limit = self.config.stall_limit;
        limit.is_some_and(|limit| now.since(term.progress) > limit)
    }

    /// Whether to stop looking for a grant that an acquire may have left behind. A TTL after the last
    /// wanted acquire, its grant has expired. A later one expires by itself.
    fn leaves_no_grant(&self, now: Moment) -> bool {
        self.sent_at.is_none() || now.since(self.wanted_at) >= self.config.trust.ttl()
    }

    fn lead(&mut self, now: Moment, token: FencingToken, until: Moment) {
        let renewal = self.renewal_after(until, now);
        self.sent_at = None;
        self.retries.reset();
        // The first alarm of a term is followed at once.
        self.hinted_at = None;
        self.phase = Phase::Leading(Leading {
            token,
            until,
            renewal,
            progress: now,
            draining: None,
        });
        self.actions.push(Action::Elected { token, until });
    }

    /// Renews now, to learn whether the lease is still ours. If a renewal is pending, its answer
    /// will tell. Only an answer or the end of trust ends the term.
    fn alarmed(&mut self, now: Moment) {
        let Phase::Leading(Leading {
            renewal: Renewal::At(at),
            ..
        }) = self.phase
        else {
            return;
        };
        let heeded = now + self.hint_pause(now);
        self.set_renewal(Renewal::At(heeded.min(at)));
        self.tick(now);
    }

    /// The next renewal: a third of the TTL after the request on which trust until `until` rests.
    fn renewal_after(&self, until: Moment, now: Moment) -> Renewal {
        let sent_at = until - self.config.trust.window();
        Renewal::At((sent_at + self.config.trust.renew_every()).max(now))
    }

    /// Handles a successful renewal. Of the old and the renewed window, the later end holds (T4).
    fn renewed(&mut self, now: Moment, request: u64) {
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
                    // The answer was so slow that the renewed window has ended as well: renew
                    // again.
                    self.confirm(now, token);
                }
            }
            Phase::Leading(term) => {
                // Windows only grow (T4). The tick has checked that this one had not ended.
                let until = term.until.max(renewed_until);
                term.until = until;
                let renewal = self.renewal_after(until, now);
                self.retries.reset();
                self.set_renewal(renewal);
                self.actions.push(Action::Trust { until });
            }
            Phase::Waiting { .. }
            | Phase::Asking { .. }
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    fn gone(&mut self, now: Moment, request: u64) {
        if self.renewal_sent_at(request).is_none() {
            return;
        }
        if let Phase::Leading(_) = self.phase {
            return self.lose(LostCause::Superseded);
        }
        // The grant ended before it was trusted: go on with the campaign.
        self.sent_at = None;
        self.unknown = false;
        self.confirming_since = None;
        match self.config.patience {
            Patience::Once => self.finish(Outcome::NoAnswer(ErrorKind::Unavailable)),
            Patience::Wait => self.phase = Phase::Waiting { ask_at: now },
        }
    }

    /// When the pending renewal was sent, if `request` is that one. A term that has ended has no
    /// pending renewal, so nothing revives it (T2).
    fn renewal_sent_at(&self, request: u64) -> Option<Moment> {
        let (Phase::Confirming { renewal, .. } | Phase::Leading(Leading { renewal, .. })) =
            &self.phase
        else {
            return None;
        };
        match renewal {
            Renewal::InFlight {
                request: sent,
                sent_at,
            } if *sent == request => Some(*sent_at),
            Renewal::InFlight { .. } | Renewal::At(_) => None,
        }
    }

    fn set_renewal(&mut self, next: Renewal) {
        if let Phase::Confirming { renewal, .. } | Phase::Leading(Leading { renewal, .. }) =
            &mut self.phase
        {
            *renewal = next;
        }
    }

    fn failed(&mut self, now: Moment, request: u64, kind: ErrorKind) {
        if self.phase == (Phase::Asking { request }) {
            return self.ask_failed(now, kind);
        }
        if let Some(sent_at) = self.renewal_sent_at(request) {
            let is_confirming = matches!(self.phase, Phase::Confirming { .. });
            if is_confirming
                && kind == ErrorKind::Indeterminate
                && self.lets_grant_expire(now, sent_at)
            {
                return;
            }
            // An unknown outcome counts as not renewed (T6).
            let pause = self.retries.next(&mut self.random);
            let wait = match (&self.phase, kind) {
                // A grant that is not trusted cannot be renewed before the quarantine has passed
                // (I6).
                (Phase::Confirming { .. }, ErrorKind::Quarantined { ends_within }) => {
                    ends_within.saturating_add(pause)
                }
                _ => pause.min(self.config.trust.clock_check_interval()),
            };
            return self.set_renewal(Renewal::At(now + wait));
        }
        let pause = self.retries.next(&mut self.random);
        if let Phase::Releasing(releasing) = &mut self.phase
            && releasing.in_flight == Some(request)
        {
            releasing.in_flight = None;
            releasing.retry_at = (now + pause).min(releasing.give_up_at);
        }
    }

    fn progressed(&mut self, at: Moment) {
        if let Phase::Leading(term) = &mut self.phase {
            term.progress = term.progress.max(at);
        }
    }

    /// Starts to drain the work. If that is requested twice, the earlier deadline holds, and the
    /// latest successor. The end of trust still comes before either (W2).
    fn drain(&mut self, since: Moment, deadline: Moment, next: Option<MemberId>) {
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
                term.draining = Some(Draining {
                    since,
                    deadline,
                    next,
                });
            }
        }
        self.actions.push(Action::Drain { deadline });
    }

    fn work_stopped(&mut self, now: Moment) {
        // The work has stopped, so trust ends, and then the lease may be released (W1).
        self.lose(LostCause::Released);
        if let Phase::Ended { token, next } = &self.phase {
            let (token, next) = (*token, next.clone());
            self.release(now, token, next);
        }
    }

    /// Ends the term. The work may still run, so nothing is released yet (W1).
    fn lose(&mut self, cause: LostCause) {
        let Phase::Leading(term) = &mut self.phase else {
            return;
        };
        let next = term.draining.take().and_then(|draining| draining.next);
        self.phase = Phase::Ended {
            token: term.token,
            next,
        };
        self.actions.push(Action::Lose { cause });
    }

    fn release(&mut self, now: Moment, token: FencingToken, next: Option<MemberId>) {
        // After a TTL the lease has ended by itself, and there is nothing left to release.
        let give_up_at = now + LeaseTiming::with_drift(self.config.trust.ttl());
        self.retries.reset();
        let releasing = Releasing {
            token,
            next,
            in_flight: None,
            retry_at: now,
            give_up_at,
        };
        self.phase = Phase::Releasing(releasing);
        self.send_release(now);
    }

    fn send_release(&mut self, now: Moment) {
        let request = self.next_request();
        let patience = self.config.trust.renew_every();
        let Phase::Releasing(releasing) = &mut self.phase else {
            return;
        };
        releasing.in_flight = Some(request);
        self.actions.push(Action::Release {
            request,
            token: releasing.token,
            next: releasing.next.clone(),
            deadline: (now + patience).min(releasing.give_up_at),
        });
    }

    fn released(&mut self, request: u64) {
        if let Phase::Releasing(releasing) = &self.phase
            && releasing.in_flight == Some(request)
        {
            self.finish(Outcome::Released);
        }
    }

    /// Sends a renewal. Its deadline is a third of the TTL, so that after a lost answer there is
    /// time for another try, and never later than `end`.
    fn renew(&mut self, now: Moment, token: FencingToken, end: Moment) -> Renewal {
        let request = self.next_request();
        let deadline = (now + self.config.trust.renew_every()).min(end);
        self.actions.push(Action::Renew {
            request,
            token,
            deadline,
        });
        Renewal::InFlight {
            request,
            sent_at: now,
        }
    }

    fn finish(&mut self, outcome: Outcome) {
        self.phase = Phase::Finished;
        self.actions.push(Action::Finish(outcome));
    }

    fn next_request(&mut self) -> u64 {
        self.requests += 1;
        self.requests
    }
}

impl Leading {
    fn deadline(&self) -> Moment {
        let renew_at = match self.renewal {
            Renewal::At(at) => at,
            Renewal::InFlight { .. } => self.until,
        };
        let draining = self.draining.as_ref();
        let drained = draining.map_or(self.until, |draining| draining.deadline);
        renew_at.min(self.until).min(drained)
    }
}
