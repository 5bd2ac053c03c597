//! Maintains one process's membership: joining, sending heartbeats, and tracking the trust window.

mod protocol;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

pub use self::protocol::{BeatAnswer, JoinAnswer, MembershipAction, MembershipEvent};
use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::names::MemoryId;
use crate::numbers::Incarnation;
use crate::time::Moment;
use crate::trust::LeaseTiming;
use crate::ttl::DEFAULT_TTL;

/// Changes within this interval are coalesced into one heartbeat.
const COALESCE_INTERVAL: Duration = Duration::from_millis(2);
/// The initial retry delay. It doubles up to [`LeaseTiming::max_retry_delay`].
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
enum Phase {
    Joining(JoiningState),
    Joined(JoinedState),
    Leaving(Leaving),
    Left,
}

/// The state before joining, with a join request either scheduled or in flight.
#[derive(Debug, Clone, Default)]
struct JoiningState {
    send_at: Moment,
    in_flight: Option<PendingJoin>,
    incumbent: Option<Incumbent>,
    /// Our previous incarnation, if the store still considers it live. It must leave or expire
    /// before we can rejoin (G1, S12).
    abandoned: Option<Incarnation>,
    /// The id of the in-flight leave request for that incarnation.
    leave_request: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct PendingJoin {
    request: u64,
    sent_at: Moment,
}

/// The incarnation that is using our name.
#[derive(Debug, Clone, Copy)]
struct Incumbent {
    incarnation: Incarnation,
    /// The last heartbeat sequence number we saw from it.
    beat: u64,
}

#[derive(Debug, Clone)]
struct JoinedState {
    incarnation: Incarnation,
    until: Moment,
    /// The store identity that the current trust window is based on.
    identity: MemoryId,
    next_heartbeat_at: Moment,
    sent_at: Moment,
    changed_at: Option<Moment>,
    /// The send time of each in-flight heartbeat, by request id.
    in_flight: BTreeMap<u64, Moment>,
    /// Zero unless the latest response was slow, and no heartbeat has failed or been repeated since.
    exclusive_time: Duration,
    unverified: Option<UnverifiedIdentity>,
}

/// A new store identity that hasn't been verified yet.
#[derive(Debug, Clone)]
struct UnverifiedIdentity {
    identity: MemoryId,
    /// The trust window's new deadline once the documents have been reread.
    until: Moment,
}

#[derive(Debug, Clone)]
struct Leaving {
    incarnation: Incarnation,
    request: Option<u64>,
    send_at: Moment,
}

/// Decides when to join, when to send heartbeats, and how long to trust the membership (T1 to T6,
/// G1, G2, S12).
#[derive(Debug)]
pub struct Membership {
    timing: LeaseTiming,
    random: StdRng,
    phase: Phase,
    requests: u64,
    beats: u64,
    /// The number of consecutive failures in the current phase.
    failures: u32,
    /// Our latest incarnation. It is never reused (G1), and the next one must be higher (K1).
    last_incarnation: Option<Incarnation>,
    /// Actions collected during the current step.
    actions: Vec<MembershipAction>,
}

impl Membership {
    /// Creates a machine that sends a join request on its first tick.
    pub fn new(timing: LeaseTiming, random: StdRng, now: Moment) -> Self {
        Self {
            timing,
            random,
            phase: Phase::Joining(JoiningState::scheduled_at(now)),
            requests: 0,
            beats: 0,
            failures: 0,
            last_incarnation: None,
            actions: Vec::new(),
        }
    }

    /// Handles an event and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: MembershipEvent) -> Vec<MembershipAction> {
        // Check for expiry first, so that a late event can't revive the membership (T2).
        if matches!(&self.phase, Phase::Joined(joined) if now >= joined.until) {
            // The store may consider us live for the rest of the safety margin. We never resume an
            // abandoned incarnation, so wait for ours to expire in the store too. The extra 0.2% of
            // the TTL allows for drift on both clocks.
            let wait = self.timing.margin() + self.timing.ttl() / 500;
            self.end(now, LostCause::Expired, wait);
        }
        match event {
            MembershipEvent::JoinAnswered { request, answer } => {
                self.join_completed(now, request, answer);
            }
            MembershipEvent::BeatAnswered { request, answer } => {
                self.heartbeat_completed(now, request, answer);
            }
            MembershipEvent::LeaveAnswered { request, confirmed } => {
                self.leave_completed(now, request, confirmed);
            }
            MembershipEvent::Urge => {
                if let Phase::Joined(joined) = &mut self.phase {
                    joined.changed_at.get_or_insert(now);
                }
            }
            MembershipEvent::DocumentsRead(identity) => self.verified(&identity),
            MembershipEvent::Rejoin => self.rejoin(now),
            MembershipEvent::WorkGone => self.leave_abandoned(),
            MembershipEvent::Leave => self.leave(now),
            MembershipEvent::Tick => {}
        }
        self.send_if_due(now);
        std::mem::take(&mut self.actions)
    }

    /// Returns when the driver must next deliver [`MembershipEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Joining(joining) => Some(match joining.in_flight {
                // Time out the in-flight request (T6).
                Some(PendingJoin { sent_at, .. }) => self.timing.until(sent_at),
                None => joining.send_at,
            }),
            Phase::Joined(joined) => Some(self.next_beat(joined).min(joined.until)),
            Phase::Leaving(leaving) => leaving.request.is_none().then_some(leaving.send_at),
            Phase::Left => None,
        }
    }

    /// Returns the current incarnation and the end of its trust window.
    pub fn life(&self) -> Option<(Incarnation, Moment)> {
        match &self.phase {
            Phase::Joined(joined) => Some((joined.incarnation, joined.until)),
            Phase::Joining(_) | Phase::Leaving(_) | Phase::Left => None,
        }
    }

    /// Checks the invariants. Tests call this after every step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        match &self.phase {
            Phase::Joined(joined) if now >= joined.until => {
                Err("an incarnation outlived its trust window")
            }
            Phase::Joined(joined) if joined.until.since(now) > self.timing.window() => {
                Err("the trust window is too long")
            }
            Phase::Joined(joined) if joined.in_flight.len() > 64 => {
                Err("too many heartbeats are in flight")
            }
            Phase::Joined(_) | Phase::Joining(_) | Phase::Leaving(_) | Phase::Left => Ok(()),
        }
    }

    /// Sends the current phase's request if it is due. `step` has already checked for expiry.
    fn send_if_due(&mut self, now: Moment) {
        if self.deadline().is_none_or(|due| now < due) {
            return;
        }
        self.requests += 1;
        let request = self.requests;
        let timing = self.timing;
        match &mut self.phase {
            Phase::Joining(joining) => {
                joining.in_flight = Some(PendingJoin { request, sent_at: now });
                self.actions.push(MembershipAction::Join { request, floor: self.last_incarnation });
            }
            Phase::Joined(joined) => {
                self.beats += 1;
                if joined.awaits_latest() {
                    joined.exclusive_time = Duration::ZERO;
                }
                // Drop heartbeats that are too old to extend the trust window.
                joined.in_flight.retain(|_, sent_at| now < timing.until(*sent_at));
                joined.in_flight.insert(request, now);
                joined.changed_at = None;
                joined.sent_at = now;
                joined.next_heartbeat_at = now + timing.renew_every();
                self.actions.push(MembershipAction::Beat {
                    request,
                    incarnation: joined.incarnation,
                    beat: self.beats,
                });
            }
            Phase::Leaving(leaving) => {
                leaving.request = Some(request);
                self.actions
                    .push(MembershipAction::Leave { request, incarnation: leaving.incarnation });
            }
            Phase::Left => {}
        }
    }

    fn join_completed(&mut self, now: Moment, request: u64, answer: JoinAnswer) {
        let Phase::Joining(joining) = &mut self.phase else {
            return; // A duplicate request already returned this incarnation.
        };
        let Some(PendingJoin { sent_at, .. }) =
            joining.in_flight.take_if(|join| join.request == request)
        else {
            return; // This request was superseded by a newer one.
        };
        match answer {
            JoinAnswer::Member { incarnation, memory, expires_in } => {
                // An earlier request whose response was lost may have created the incarnation.
                let until = sent_at
                    + expires_in.min(self.timing.ttl()).saturating_sub(self.timing.margin());
                if self.last_incarnation.is_some_and(|last| incarnation <= last) || now >= until {
                    // We have already abandoned this incarnation, or its trust window expired
                    // before the response arrived.
                    joining.send_at = now + LeaseTiming::with_drift(expires_in);
                    // A delayed heartbeat may have renewed it for a whole TTL. A lower one may be new
                    // after a rollback, and leaving it would only get us another one.
                    if self.last_incarnation == Some(incarnation) && !expires_in.is_zero() {
                        joining.abandoned = Some(incarnation);
                    }
                } else {
                    self.enter(sent_at, now, incarnation, memory, until);
                }
            }
            JoinAnswer::Taken { incarnation, beat, expires_in } => {
                let is_beating = joining.incumbent.is_some_and(|previous| {
                    previous.incarnation == incarnation && beat > previous.beat
                });
                // Don't report our own evicted incarnation as a duplicate.
                if self.last_incarnation != Some(incarnation) && is_beating {
                    self.actions.push(MembershipAction::Duplicate);
                }
                joining.incumbent = Some(Incumbent { incarnation, beat });
                self.failures = 0;
                joining.send_at = now + LeaseTiming::with_drift(expires_in) + COALESCE_INTERVAL;
            }
            JoinAnswer::Failed(kind) => {
                joining.send_at = now + backoff(self.timing, self.failures, kind, &mut self.random);
                self.failures += 1;
            }
        }
    }

    fn enter(
        &mut self,
        sent_at: Moment,
        now: Moment,
        incarnation: Incarnation,
        identity: MemoryId,
        until: Moment,
    ) {
        // The trust window began with the request, so the heartbeat interval does too. If that
        // window is short, send a heartbeat halfway through the rest of it.
        let first_heartbeat_at =
            (sent_at + self.timing.renew_every()).clamp(now, now + until.since(now) / 2);
        self.last_incarnation = Some(incarnation);
        self.failures = 0;
        self.phase = Phase::Joined(JoinedState {
            incarnation,
            until,
            identity: identity.clone(),
            next_heartbeat_at: first_heartbeat_at,
            sent_at: now,
            changed_at: None,
            in_flight: BTreeMap::new(),
            exclusive_time: self.timing.exclusive_time(now.since(sent_at)),
            unverified: None,
        });
        self.actions.push(MembershipAction::Entered { incarnation, until, memory: identity });
    }

    /// Returns when to send the next heartbeat. Changes are normally sent almost immediately, but
    /// are delayed briefly if a heartbeat is in flight or the last one failed.
    fn next_beat(&self, joined: &JoinedState) -> Moment {
        let mut due = joined.next_heartbeat_at;
        if joined.awaits_latest() {
            // Repeat an unanswered heartbeat (T7).
            due = due.min(self.timing.repeat_at(joined.sent_at, joined.until));
        }
        if let Some(changed_at) = joined.changed_at {
            due = due.min(if joined.in_flight.is_empty() && self.failures == 0 {
                changed_at + COALESCE_INTERVAL
            } else {
                joined.sent_at + self.timing.clock_check_interval()
            });
        }
        if !joined.exclusive_time.is_zero() && joined.awaits_latest() {
            let exclusive_until =
                self.timing.exclusive_until(joined.sent_at, joined.exclusive_time, joined.until);
            due = due.max(exclusive_until);
        }
        due
    }

    fn heartbeat_completed(&mut self, now: Moment, request: u64, answer: BeatAnswer) {
        let Phase::Joined(joined) = &mut self.phase else {
            return; // The incarnation that sent the heartbeat has ended (T2).
        };
        let Some(sent_at) = joined.in_flight.remove(&request) else {
            return;
        };
        match answer {
            BeatAnswer::Alive { memory } => {
                let until = self.timing.until(sent_at);
                self.failures = 0;
                joined.exclusive_time = self.timing.exclusive_time(now.since(sent_at));
                renew(joined, memory, until, &mut self.actions);
            }
            BeatAnswer::Expired => {
                let wait = self.jitter();
                self.end(now, LostCause::Expired, wait);
            }
            BeatAnswer::Evicted => {
                let wait = self.jitter();
                self.end(now, LostCause::Superseded, wait);
            }
            BeatAnswer::Failed(kind) => {
                let wait = backoff(self.timing, self.failures, kind, &mut self.random);
                self.failures += 1;
                joined.exclusive_time = Duration::ZERO;
                // If a later heartbeat is in flight, it already serves as the retry.
                if !joined.awaits_latest() {
                    let retry_at = now + wait.min(self.timing.renewal_retry_delay());
                    joined.next_heartbeat_at = joined.next_heartbeat_at.min(retry_at);
                }
            }
        }
    }

    fn verified(&mut self, identity: &MemoryId) {
        let Phase::Joined(joined) = &mut self.phase else {
            return;
        };
        if let Some(verified) = joined.unverified.take_if(|pending| pending.identity == *identity) {
            joined.identity = verified.identity;
            extend(joined, verified.until, &mut self.actions);
        }
    }

    fn rejoin(&mut self, now: Moment) {
        let Phase::Joined(joined) = &self.phase else {
            return;
        };
        let incarnation = joined.incarnation;
        // If the work never stops, wait for the old incarnation to expire.
        let wait = LeaseTiming::with_drift(self.timing.ttl());
        self.end(now, LostCause::StoreReset, wait);
        if let Phase::Joining(joining) = &mut self.phase {
            joining.abandoned = Some(incarnation);
        }
    }

    /// Sends a leave request for an abandoned incarnation, now that its work has stopped.
    fn leave_abandoned(&mut self) {
        let Phase::Joining(joining) = &mut self.phase else {
            return;
        };
        let Some(incarnation) = joining.abandoned.take() else {
            return;
        };
        self.requests += 1;
        let request = self.requests;
        joining.leave_request = Some(request);
        self.actions.push(MembershipAction::Leave { request, incarnation });
    }

    fn leave(&mut self, now: Moment) {
        match &self.phase {
            Phase::Joined(joined) => {
                let incarnation = joined.incarnation;
                self.actions.push(MembershipAction::Ended { cause: LostCause::Released });
                self.failures = 0;
                self.phase = Phase::Leaving(Leaving { incarnation, request: None, send_at: now });
            }
            Phase::Joining(_) => {
                self.phase = Phase::Left;
                self.actions.push(MembershipAction::Left);
            }
            Phase::Leaving(_) | Phase::Left => {}
        }
    }

    fn leave_completed(&mut self, now: Moment, request: u64, confirmed: bool) {
        let wait = backoff(self.timing, self.failures, ErrorKind::Unavailable, &mut self.random);
        match &mut self.phase {
            Phase::Leaving(leaving) if leaving.request == Some(request) => {
                leaving.request = None;
                self.failures += 1;
                leaving.send_at = now + wait;
                if confirmed {
                    self.phase = Phase::Left;
                    self.actions.push(MembershipAction::Left);
                }
            }
            Phase::Joining(joining) if joining.leave_request == Some(request) => {
                joining.leave_request = None;
                if confirmed {
                    joining.send_at = now;
                } else {
                    // The next join shows whether the incarnation still has to leave.
                    joining.send_at = joining.send_at.min(now + wait);
                    self.failures += 1;
                }
            }
            Phase::Joining(_) | Phase::Joined(_) | Phase::Leaving(_) | Phase::Left => {}
        }
    }

    /// Ends the current incarnation and schedules a rejoin after `wait`.
    fn end(&mut self, now: Moment, cause: LostCause, wait: Duration) {
        let send_at = now + wait + self.jitter();
        self.failures = 0;
        self.phase = Phase::Joining(JoiningState::scheduled_at(send_at));
        self.actions.push(MembershipAction::Ended { cause });
    }

    /// Returns a random delay, so that members don't all rejoin together after an outage (M7).
    fn jitter(&mut self) -> Duration {
        let max = self.timing.ttl().min(DEFAULT_TTL) / 20;
        self.random.random_range(Duration::ZERO..=max)
    }
}

impl JoinedState {
    /// Returns whether the most recent heartbeat is still in flight.
    fn awaits_latest(&self) -> bool {
        self.in_flight.values().next_back() == Some(&self.sent_at)
    }
}

impl JoiningState {
    fn scheduled_at(send_at: Moment) -> Self {
        Self { send_at, ..Self::default() }
    }
}

/// Returns the delay before the next retry.
fn backoff(timing: LeaseTiming, failures: u32, kind: ErrorKind, random: &mut StdRng) -> Duration {
    let wait = match kind {
        ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Rejected => {
            FIRST_BACKOFF * 2_u32.pow(failures.min(8))
        }
        ErrorKind::Quarantined { ends_within } => ends_within,
    };
    let wait = wait.clamp(COALESCE_INTERVAL, timing.max_retry_delay());
    random.random_range(wait / 2..=wait)
}

/// Handles a successful heartbeat. If the store identity has changed, the trust window isn't
/// extended until the documents have been reread (S12).
fn renew(
    joined: &mut JoinedState,
    identity: MemoryId,
    until: Moment,
    out: &mut Vec<MembershipAction>,
) {
    match &mut joined.unverified {
        Some(pending) if pending.identity == identity => pending.until = pending.until.max(until),
        Some(_) | None if joined.identity != identity => {
            out.push(MembershipAction::ReadDocuments(identity.clone()));
            joined.unverified = Some(UnverifiedIdentity { identity, until });
        }
        // Ignore a delayed response from before the identity changed.
        Some(_) => {}
        None => extend(joined, until, out),
    }
}

fn extend(joined: &mut JoinedState, until: Moment, out: &mut Vec<MembershipAction>) {
    joined.until = joined.until.max(until);
    out.push(MembershipAction::Trusted { until: joined.until });
}

#[cfg(test)]
mod tests;
