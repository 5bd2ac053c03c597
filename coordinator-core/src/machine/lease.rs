//! Acquires, renews and releases one lease. Elections and locks are both built on this machine.
//!
//! A [`LeaseMachine`] runs a single *campaign* (trying to acquire the lease), followed by at most one
//! *term* (holding it). To campaign again, create a new machine with a new claim.
//!
//! ```text
//!               tick or hint                  late grant
//!    Waiting ----------------> Acquiring -------------------> Confirming
//!     ^   ^                     |     |                        |      |
//!     |   +-- held or failed ---+     | granted        renewed |      | gone
//!     |                               v                        |      |
//!     |                            Leading <-------------------+      |
//!     |                               |                               |
//!     |                               | expired, superseded, stalled, |
//!     |                               | drain timeout, or work done   |
//!     |                               v                               |
//!     |                             Ended                             |
//!     |                               | work stopped                  |
//!     |                               v                               |
//!     |                           Releasing                           |
//!     |                               | released, or a TTL elapsed    |
//!     |                               v                               |
//!     |                            Finished                           |
//!     +---------------------------------------------------------------+
//! ```
//!
//! A campaign can also end early if it is withdrawn, if it is permanently rejected, or if its
//! [`Patience`] setting doesn't allow a retry. The machine then moves to `Releasing` if the lease
//! was granted, and to `Finished` otherwise.
//!
//! # Driving the machine
//!
//! Besides [ticks](super#driving-a-machine), the driver has three jobs:
//!
//! 1. Send [`Action::Acquire`], [`Action::Renew`] and [`Action::Release`] to a store that meets the
//!    [`LockBackend`](crate::LockBackend) contract. Answer every request. If its deadline passes,
//!    answer [`Event::Failed`] with [`ErrorKind::Indeterminate`]. Hold back a release while a renewal
//!    is in flight, because a renewal that arrives later can restore the lease after data loss.
//! 2. Start the work at [`Action::Elected`], and let it act only while the clock is before the latest
//!    `until`, which [`Action::Trust`] extends.
//! 3. Stop the work at [`Action::Lose`]. Deliver [`Event::WorkStopped`] once the work has stopped,
//!    for that or any other reason.
//!
//! To give up, deliver [`Event::Withdraw`] before `Elected`, or [`Event::Drain`] after it. Either
//! way, keep driving the machine until [`Action::Finish`], so that it can release the lease.
//!
//! # Guarantees
//!
//! The holder may rely on the lease until `ttl − margin` after it *sent* its request, so its
//! [trust window](crate::trust) ends before the store expires the lease. Each successful renewal
//! extends the window. Once the window expires, the term is over, regardless of any response that
//! arrives later. If a grant arrives after its window has already expired, the machine stays in
//! `Confirming` until a renewal opens a new window.
//!
//! The lease is never released before [`Event::WorkStopped`]. If the work never stops, the lease is
//! left to expire. Renewals continue during a drain, but not while the work is stalled.
//!
//! # Example
//!
//! The store grants the lease, and becomes unreachable after 20 s. The term ends before the store
//! could grant the lease to anyone else.
//!
//! ```
//! use std::collections::VecDeque;
//! use std::time::Duration;
//!
//! use coordinator_core::machine::lease::{Action, Config, Event, LeaseMachine, Patience};
//! use coordinator_core::trust::LeaseTiming;
//! use coordinator_core::{Claim, ClaimId, ErrorKind, FencingToken, Instance, Moment};
//! use rand::{SeedableRng, rngs::StdRng};
//!
//! let trust = LeaseTiming::new(Duration::from_secs(10))?;
//! let instance = Instance::from_random(1);
//! let claim = Claim::new("report".into(), "a".into(), instance, ClaimId::new(1), trust.ttl());
//! let config = Config { claim, trust, patience: Patience::Wait, wakes: false, stall_limit: None };
//! let mut now = Moment::ZERO;
//! let mut machine = LeaseMachine::new(config, now, StdRng::seed_from_u64(1));
//!
//! let outage = now + Duration::from_secs(20);
//! let mut expires_at = now; // when the store would expire the lease
//! let mut lost_at = None;
//! let mut events = VecDeque::new();
//! 'term: loop {
//!     let event = events.pop_front().unwrap_or_else(|| {
//!         now = now.max(machine.deadline().expect("no request is in flight"));
//!         Event::Tick
//!     });
//!     for action in machine.step(now, event) {
//!         match action {
//!             Action::Acquire { request, .. } => {
//!                 expires_at = now + trust.ttl();
//!                 events.push_back(Event::Granted { request, token: FencingToken::new(1) });
//!             }
//!             Action::Renew { request, .. } if now < outage => {
//!                 expires_at = now + trust.ttl();
//!                 events.push_back(Event::Renewed { request });
//!             }
//!             Action::Renew { request, .. } | Action::Release { request, .. } => {
//!                 events.push_back(Event::Failed { request, kind: ErrorKind::Unavailable });
//!             }
//!             // The work may run until then.
//!             Action::Elected { until, .. } | Action::Trust { until } => assert!(until < expires_at),
//!             Action::Lose { .. } => {
//!                 lost_at = Some(now);
//!                 events.push_back(Event::WorkStopped);
//!             }
//!             Action::Finish(_) => break 'term,
//!             Action::WaitTurn | Action::Drain { .. } => {}
//!         }
//!     }
//! }
//! assert!(lost_at.is_some_and(|at| outage < at && at < expires_at));
//! # Ok::<(), coordinator_core::BadTtl>(())
//! ```
//!
//! # Unknown outcomes
//!
//! An acquire that times out may still have succeeded. Every retry uses the same claim, so the
//! store returns the existing grant instead of creating a new one. This has two consequences:
//!
//! - The oldest unresolved acquire may have created the grant, so the trust window is measured from
//!   when that request was sent.
//! - A withdrawn campaign keeps retrying for up to one TTL, to find and release any such grant.
//!
//! A renewal that fails is retried promptly, and one that goes unanswered is repeated. The earlier
//! request stays valid, so a slow response still extends the window.

// See T1, T2, T3, T4, T6 and T7 for the trust window, W4 for unknown outcomes, and W1, W2 and W3 for
// the end of a term.
//
// The driver in `coordinator-node` adds a few rules that this machine doesn't model. The driver
// pauses work after an alarm, holds back the release while a renewal is in flight (W6), and
// rejects grants while a required guarantee is missing.

mod campaign;
mod protocol;
mod term;
#[cfg(test)]
mod tests;

use std::time::Duration;

use rand::rngs::StdRng;

use self::campaign::{Intent, Unresolved};
pub use self::protocol::{Action, Config, Event, Outcome, Patience};
use crate::backoff::Backoff;
use crate::errors::ErrorKind;
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::{LeaseTiming, MAX_RETRY_DELAY};

/// Hints that arrive closer together than this are rate limited because they may be spurious.
const HINT_SPACING: Duration = Duration::from_secs(1);
/// How many hints in a burst are handled without delay. Under contention, a waiter can lose several
/// races in a row.
const HINT_BURST: u32 = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// Waiting to send the next acquire.
    Waiting { retry_at: Moment },
    /// An acquire is in flight.
    Acquiring { request: u64 },
    /// The grant arrived after its trust window had expired, so the lease must be renewed before
    /// use (T3).
    Confirming {
        token: FencingToken,
        renewal: RenewalState,
        /// The send time of the first renewal that may have extended the lease but got no timely
        /// response.
        unconfirmed_since: Option<Moment>,
    },
    /// The trust window is open, so the work may run.
    Leading(Leading),
    /// The term has ended, but its work may still be running.
    Ended { token: FencingToken, next: Option<MemberId> },
    /// The lease is being released.
    Releasing(Releasing),
    /// The final state.
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Leading {
    token: FencingToken,
    /// The end of the trust window.
    until: Moment,
    renewal: RenewalState,
    /// The renewals that have been repeated but may still be answered (T7).
    unanswered: Vec<Unanswered>,
    /// Zero unless the latest response was slow, and no renewal has failed or been repeated since.
    exclusive_time: Duration,
    /// When the work last reported progress.
    progress: Moment,
    draining: Option<Draining>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Unanswered {
    request: u64,
    sent_at: Moment,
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

/// The next renewal, either scheduled or in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RenewalState {
    At(Moment),
    InFlight { request: u64, sent_at: Moment },
}

/// The state machine for one campaign and its term.
#[derive(Debug)]
pub struct LeaseMachine {
    config: Config,
    phase: Phase,
    random: StdRng,
    requests: u64,
    intent: Intent,
    unresolved: Unresolved,
    retry_backoff: Backoff,
    hint_backoff: Backoff,
    last_hint_at: Option<Moment>,
    /// The number of consecutive hints that arrived less than [`HINT_SPACING`] apart.
    rapid_hints: u32,
    /// Actions collected during the current step.
    actions: Vec<Action>,
}

impl LeaseMachine {
    /// Starts a campaign that sends its first acquire on the first tick. `random` provides jitter.
    pub fn new(config: Config, now: Moment, random: StdRng) -> Self {
        Self {
            config,
            phase: Phase::Waiting { retry_at: now },
            random,
            requests: 0,
            intent: Intent::Wanted { last_sent_at: now },
            unresolved: Unresolved::Nothing,
            retry_backoff: Backoff::new(Duration::from_millis(50), MAX_RETRY_DELAY),
            hint_backoff: Backoff::new(Duration::from_millis(10), Duration::from_secs(1)),
            last_hint_at: None,
            rapid_hints: 0,
            actions: Vec::new(),
        }
    }

    /// Copies the machine with a new random generator, so that a model checker can explore
    /// alternatives.
    #[doc(hidden)]
    pub fn fork(&self, random: StdRng) -> Self {
        Self {
            config: self.config.clone(),
            phase: self.phase.clone(),
            random,
            retry_backoff: self.retry_backoff.clone(),
            hint_backoff: self.hint_backoff.clone(),
            actions: Vec::new(),
            ..*self
        }
    }

    /// Handles an event and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        // The driver reports progress just as a renewal is due, so record it before the tick (W3).
        if let Event::Progress { at } = event {
            self.progressed(at);
        }
        // Handle deadlines first, so that a queued response can't extend a trust window that has
        // already expired (T2).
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

    /// Returns when the driver must next deliver [`Event::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Confirming { renewal: RenewalState::At(at), .. } => Some(*at),
            Phase::Leading(term) => Some(term.deadline(self.config.trust)),
            Phase::Waiting { retry_at }
            | Phase::Releasing(Releasing { in_flight: None, retry_at, .. }) => Some(*retry_at),
            // No tick is needed: requests have their own deadlines, and the driver reports when the
            // work stops.
            Phase::Acquiring { .. }
            | Phase::Confirming { .. }
            | Phase::Releasing(_)
            | Phase::Ended { .. }
            | Phase::Finished => None,
        }
    }

    /// Checks the invariants. Tests call this after every step.
    ///
    /// # Errors
    /// Returns a description of the violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let Phase::Leading(term) = &self.phase else {
            return Ok(());
        };
        match (self.unresolved.oldest_sent_at(), term.renewal) {
            (Some(sent_at), _) => {
                Err(format!("leading, but the acquire sent at {sent_at:?} is still unresolved"))
            }
            (None, RenewalState::InFlight { sent_at, .. })
                if self.config.trust.until(sent_at) < term.until =>
            {
                Err(format!(
                    "trusted until {:?}, beyond the window of the renewal sent at {sent_at:?}",
                    term.until
                ))
            }
            (None, RenewalState::InFlight { .. } | RenewalState::At(_)) => Ok(()),
        }
    }

    fn tick(&mut self, now: Moment) {
        match &self.phase {
            Phase::Waiting { retry_at } if now >= *retry_at => self.send_acquire(now),
            Phase::Confirming { token, renewal: RenewalState::At(at), .. } if now >= *at => {
                self.confirm(now, *token);
            }
            Phase::Leading(_) => self.tick_term(now),
            Phase::Releasing(Releasing { in_flight: None, retry_at, give_up_at, .. })
                if now >= *retry_at =>
            {
                let by = *give_up_at;
                if now >= by {
                    self.finish(Outcome::Unconfirmed { by });
                } else {
                    self.send_release(now);
                }
            }
            Phase::Waiting { .. }
            | Phase::Acquiring { .. }
            | Phase::Confirming { .. }
            | Phase::Ended { .. }
            | Phase::Releasing(_)
            | Phase::Finished => {}
        }
    }

    fn failed(&mut self, now: Moment, request: u64, kind: ErrorKind) {
        if self.phase == (Phase::Acquiring { request }) {
            return self.acquire_failed(now, kind);
        }
        if let Phase::Leading(term) = &mut self.phase {
            // These have already been repeated.
            term.unanswered.retain(|renewal| renewal.request != request);
            term.exclusive_time = Duration::ZERO;
        }

        if let Some(sent_at) = self.renewal_sent_at(request) {
            let is_confirming = matches!(self.phase, Phase::Confirming { .. });
            if is_confirming
                && kind == ErrorKind::Indeterminate
                && self.lets_grant_expire(now, sent_at)
            {
                return;
            }
            // Treat a renewal with an unknown outcome as failed (T6).
            let delay = self.retry_backoff.next(&mut self.random);
            let wait = match (&self.phase, kind) {
                // A lease whose trust window has expired can't be renewed until the quarantine ends
                // (I6).
                (Phase::Confirming { .. }, ErrorKind::Quarantined { ends_within }) => {
                    quarantine_delay(ends_within, delay)
                }
                _ => delay.min(self.config.trust.renewal_retry_delay()),
            };
            return self.set_renewal(RenewalState::At(now + wait));
        }

        let delay = self.retry_backoff.next(&mut self.random);
        if let Phase::Releasing(releasing) = &mut self.phase
            && releasing.in_flight == Some(request)
        {
            releasing.in_flight = None;
            releasing.retry_at = (now + delay).min(releasing.give_up_at);
        }
    }

    fn release(&mut self, now: Moment, token: FencingToken, next: Option<MemberId>) {
        // Give up after one TTL because the lease will have expired by then.
        let give_up_at = now + LeaseTiming::with_drift(self.config.trust.ttl());
        self.retry_backoff.reset();
        let releasing = Releasing { token, next, in_flight: None, retry_at: now, give_up_at };
        self.phase = Phase::Releasing(releasing);
        self.send_release(now);
    }

    fn send_release(&mut self, now: Moment) {
        let request = self.next_request();
        let timeout = self.config.trust.request_timeout();
        let Phase::Releasing(releasing) = &mut self.phase else {
            return;
        };
        releasing.in_flight = Some(request);
        self.actions.push(Action::Release {
            request,
            token: releasing.token,
            next: releasing.next.clone(),
            deadline: (now + timeout).min(releasing.give_up_at),
        });
    }

    fn released(&mut self, request: u64) {
        if let Phase::Releasing(releasing) = &self.phase
            && releasing.in_flight == Some(request)
        {
            self.finish(Outcome::Released);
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

/// Returns how long to wait after being refused by a quarantine. A key's quarantine can end early
/// (I9), so this doesn't wait for all of it.
fn quarantine_delay(ends_within: Duration, jitter: Duration) -> Duration {
    ends_within.min(MAX_RETRY_DELAY * 3 / 4) + jitter / 4
}
