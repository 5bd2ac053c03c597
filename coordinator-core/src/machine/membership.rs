//! The membership of one member: it joins, sends heartbeats, and knows how long it may trust its
//! membership.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::names::MemoryId;
use crate::numbers::Incarnation;
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// Changes within this time are sent in one heartbeat.
const COALESCE: Duration = Duration::from_millis(2);
/// The first wait after an error. It doubles up to the interval of heartbeats.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// The input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// The answer to [`MembershipAction::Join`].
    JoinAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: JoinAnswer,
    },
    /// The answer to [`MembershipAction::Beat`].
    BeatAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: BeatAnswer,
    },
    /// The answer to [`MembershipAction::Leave`].
    LeaveAnswered {
        /// The number of the request.
        request: u64,
        /// Whether the store has confirmed it.
        confirmed: bool,
    },
    /// There is something to report or to ask: send a heartbeat soon.
    Urge,
    /// Every shard runner has read its document under this store identity, and nothing is missing
    /// (S12).
    DocumentsRead(MemoryId),
    /// A shard runner has found that the store lost swaps that it acted on (S12).
    Rejoin,
    /// The work on all shards has ended.
    WorkGone,
    /// All work has stopped: leave for good.
    Leave,
    /// A deadline has come.
    Tick,
}

/// The result of a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinAnswer {
    /// The member has joined.
    Member {
        /// Its new incarnation.
        incarnation: Incarnation,
        /// The store identity.
        memory: MemoryId,
        /// How long the member is live without a heartbeat, by the store's clock at the answer.
        expires_in: Duration,
    },
    /// Another live instance has the name.
    Taken {
        /// The incarnation of that instance.
        incarnation: Incarnation,
        /// The number of its last heartbeat.
        beat: u64,
        /// How long that instance is live without a heartbeat.
        expires_in: Duration,
    },
    /// The request failed.
    Failed(ErrorKind),
}

/// The result of a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeatAnswer {
    /// The member is live for another TTL.
    Alive {
        /// The store identity.
        memory: MemoryId,
    },
    /// This incarnation has ended.
    Expired,
    /// The planner has evicted this incarnation.
    Evicted,
    /// The request failed.
    Failed(ErrorKind),
}

/// The actions that the driver must perform, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipAction {
    /// Send a join.
    Join {
        /// The number to repeat in the answer.
        request: u64,
        /// The highest incarnation that we know of (K1).
        floor: Option<Incarnation>,
    },
    /// Send a heartbeat.
    Beat {
        /// The number to repeat in the answer.
        request: u64,
        /// The incarnation of the member.
        incarnation: Incarnation,
        /// The number of the heartbeat.
        beat: u64,
    },
    /// Tell the store that this incarnation leaves.
    Leave {
        /// The number to repeat in the answer.
        request: u64,
        /// The incarnation of the member.
        incarnation: Incarnation,
    },
    /// We have joined.
    Entered {
        /// Our incarnation.
        incarnation: Incarnation,
        /// The end of trust.
        until: Moment,
        /// The store identity.
        memory: MemoryId,
    },
    /// The membership was renewed.
    Trusted {
        /// The end of trust.
        until: Moment,
    },
    /// The membership has ended: everything that rests on it stops at once.
    Ended {
        /// The cause.
        cause: LostCause,
    },
    /// Let every shard runner read its document under this store identity, then answer by
    /// [`MembershipEvent::DocumentsRead`]. Until then trust is not renewed.
    ReadDocuments(MemoryId),
    /// Another live process uses our static name (G2). We go on asking.
    Duplicate,
    /// We have left for good.
    Left,
}

#[derive(Debug, Clone)]
enum Phase {
    Out(Outside),
    In(Inside),
    Leaving(Leaving),
    Left,
}

/// The state of a process that has not joined: a join is pending, or due later.
#[derive(Debug, Clone, Default)]
struct Outside {
    ask_at: Moment,
    asking: Option<(u64, Moment)>,
    /// The incarnation that has our name, and its last heartbeat, as of when we began to wait for
    /// its end.
    incumbent: Option<(Incarnation, u64)>,
    /// An ended incarnation of ours that the store still counts as live, and that must leave first
    /// (S12).
    resign: Option<Incarnation>,
    resigning: Option<u64>,
}

#[derive(Debug, Clone)]
struct Inside {
    incarnation: Incarnation,
    until: Moment,
    /// The store identity under which the membership is trusted.
    identity: MemoryId,
    beat_at: Moment,
    sent_at: Moment,
    urged: Option<Moment>,
    /// The pending heartbeats, and when each was sent.
    asked: BTreeMap<u64, Moment>,
    /// A new store identity, and the end of trust that takes effect when the documents were read
    /// under it.
    unverified: Option<(MemoryId, Moment)>,
}

#[derive(Debug, Clone)]
struct Leaving {
    incarnation: Incarnation,
    request: Option<u64>,
    ask_at: Moment,
}

/// Decides when to join and when to send heartbeats, and how long to trust the membership (T1 to
/// T6, G1, G2, S12). Does no IO.
#[derive(Debug)]
pub struct Membership {
    trust: LeaseTiming,
    random: StdRng,
    phase: Phase,
    requests: u64,
    beats: u64,
    /// The number of successive failures in the present phase.
    failures: u32,
    /// Our newest incarnation. It never comes back (G1), and the next one is higher (K1).
    last: Option<Incarnation>,
    /// The actions of the present step. Empty between steps.
    actions: Vec<MembershipAction>,
}

impl Membership {
    /// A membership that asks to join at the first tick.
    pub fn new(trust: LeaseTiming, random: StdRng, now: Moment) -> Self {
        Self {
            trust,
            random,
            phase: Phase::Out(Outside::asking_at(now)),
            requests: 0,
            beats: 0,
            failures: 0,
            last: None,
            actions: Vec::new(),
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: MembershipEvent) -> Vec<MembershipAction> {
        // First of all: when trust has ended, nothing that arrives later revives it (T2).
        if matches!(&self.phase, Phase::In(inside) if now >= inside.until) {
            // The store may still count us as live for the length of the margin. We do not come
            // back to an incarnation that we gave up, so we wait until it has certainly ended.
            let rest = self.trust.margin() + self.trust.ttl() / 500;
            self.end(now, LostCause::Expired, rest);
        }
        match event {
            MembershipEvent::JoinAnswered { request, answer } => {
                self.join_answered(now, request, answer);
            }
            MembershipEvent::BeatAnswered { request, answer } => {
                self.beat_answered(now, request, answer);
            }
            MembershipEvent::LeaveAnswered { request, confirmed } => {
                self.leave_answered(now, request, confirmed);
            }
            MembershipEvent::Urge => {
                if let Phase::In(inside) = &mut self.phase {
                    inside.urged.get_or_insert(now);
                }
            }
            MembershipEvent::DocumentsRead(memory) => self.verified(&memory),
            MembershipEvent::Rejoin => self.rejoin(now),
            MembershipEvent::WorkGone => self.resign(),
            MembershipEvent::Leave => self.leave(now),
            MembershipEvent::Tick => {}
        }
        self.ask_if_due(now);
        std::mem::take(&mut self.actions)
    }

    /// When the driver must next deliver [`MembershipEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Out(outside) => Some(match outside.asking {
                // Requests have a deadline on our side, too (T6).
                Some((_, asked)) => self.trust.until(asked),
                None => outside.ask_at,
            }),
            Phase::In(inside) => Some(self.next_beat(inside).min(inside.until)),
            Phase::Leaving(leaving) => leaving.request.is_none().then_some(leaving.ask_at),
            Phase::Left => None,
        }
    }

    /// The present incarnation, and until when it is trusted.
    pub fn life(&self) -> Option<(Incarnation, Moment)> {
        match &self.phase {
            Phase::In(inside) => Some((inside.incarnation, inside.until)),
            Phase::Out(_) | Phase::Leaving(_) | Phase::Left => None,
        }
    }

    /// Checks the invariants. For tests, after each step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        match &self.phase {
            Phase::In(inside) if now >= inside.until => Err("an incarnation outlives its trust"),
            Phase::In(inside) if inside.until.since(now) > self.trust.window() => {
                Err("trust is longer than its window")
            }
            Phase::In(inside) if inside.asked.len() > 64 => Err("requests pile up"),
            Phase::In(_) | Phase::Out(_) | Phase::Leaving(_) | Phase::Left => Ok(()),
        }
    }

    /// Sends the request of the present phase, if it is due. Trust has not ended, because `step`
    /// checks that first.
    fn ask_if_due(&mut self, now: Moment) {
        if self.deadline().is_none_or(|due| now < due) {
            return;
        }
        self.requests += 1;
        let (request, trust) = (self.requests, self.trust);
        match &mut self.phase {
            Phase::Out(outside) => {
                outside.asking = Some((request, now));
                let floor = self.last;
                self.actions.push(MembershipAction::Join { request, floor });
            }
            Phase::In(inside) => {
                self.beats += 1;
                // The answers to these heartbeats could no longer extend trust.
                inside.asked.retain(|_, asked| now < trust.until(*asked));
                inside.asked.insert(request, now);
                inside.urged = None;
                inside.sent_at = now;
                inside.beat_at = now + trust.renew_every();
                self.actions.push(MembershipAction::Beat {
                    request,
                    incarnation: inside.incarnation,
                    beat: self.beats,
                });
            }
            Phase::Leaving(leaving) => {
                leaving.request = Some(request);
                self.actions.push(MembershipAction::Leave {
                    request,
                    incarnation: leaving.incarnation,
                });
            }
            Phase::Left => {}
        }
    }

    fn join_answered(&mut self, now: Moment, request: u64, answer: JoinAnswer) {
        let Phase::Out(outside) = &mut self.phase else {
            return; // Both requests get the same incarnation, and the other one was answered.
        };
        let Some((_, asked)) = outside.asking.take_if(|(asking, _)| *asking == request) else {
            return; // This request was given up, and a newer one is pending.
        };
        match answer {
            JoinAnswer::Member {
                incarnation,
                memory,
                expires_in,
            } => {
                // The incarnation may have begun with an earlier, unanswered request.
                let until = asked
                    + expires_in
                        .min(self.trust.ttl())
                        .saturating_sub(self.trust.margin());
                if self.last.is_some_and(|last| incarnation <= last) || now >= until {
                    // The incarnation has ended for us already, or the answer came too late to
                    // trust it.
                    outside.ask_at = now + LeaseTiming::with_drift(expires_in);
                } else {
                    self.enter(now, incarnation, memory, until);
                }
            }
            JoinAnswer::Taken {
                incarnation,
                beat,
                expires_in,
            } => {
                let waited = outside.incumbent.take_if(|(life, _)| *life == incarnation);
                // Our own evicted incarnation may have the name, too, but it is no duplicate.
                if self.last != Some(incarnation) && waited.is_some_and(|(_, seen)| beat > seen) {
                    self.actions.push(MembershipAction::Duplicate);
                }
                outside.incumbent = Some((incarnation, beat));
                self.failures = 0;
                outside.ask_at = now + LeaseTiming::with_drift(expires_in) + COALESCE;
            }
            JoinAnswer::Failed(kind) => {
                outside.ask_at = now + backoff(self.trust, self.failures, kind, &mut self.random);
                self.failures += 1;
            }
        }
    }

    fn enter(&mut self, now: Moment, incarnation: Incarnation, identity: MemoryId, until: Moment) {
        self.last = Some(incarnation);
        self.failures = 0;
        self.phase = Phase::In(Inside {
            incarnation,
            until,
            identity: identity.clone(),
            // If trust ends early, the first heartbeat is sent halfway to that end.
            beat_at: now + self.trust.renew_every().min(until.since(now) / 2),
            sent_at: now,
            urged: None,
            asked: BTreeMap::new(),
            unverified: None,
        });
        self.actions.push(MembershipAction::Entered {
            incarnation,
            until,
            memory: identity,
        });
    }

    /// When to send the next heartbeat. Changes are sent at once, but with one pending request at a
    /// time, and an unanswered one delays them only for a short time.
    fn next_beat(&self, inside: &Inside) -> Moment {
        let Some(urged) = inside.urged else {
            return inside.beat_at;
        };
        let soon = if inside.asked.is_empty() && self.failures == 0 {
            urged + COALESCE
        } else {
            inside.sent_at + self.trust.clock_check_interval()
        };
        inside.beat_at.min(soon)
    }

    fn beat_answered(&mut self, now: Moment, request: u64, answer: BeatAnswer) {
        let Phase::In(inside) = &mut self.phase else {
            return; // The incarnation that sent the heartbeat has ended (T2).
        };
        let Some(asked) = inside.asked.remove(&request) else {
            return;
        };
        match answer {
            BeatAnswer::Alive { memory } => {
                let until = self.trust.until(asked);
                self.failures = 0;
                renew(inside, memory, until, &mut self.actions);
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
                let wait = backoff(self.trust, self.failures, kind, &mut self.random);
                self.failures += 1;
                inside.beat_at = inside.beat_at.min(now + wait);
            }
        }
    }

    fn verified(&mut self, identity: &MemoryId) {
        let Phase::In(inside) = &mut self.phase else {
            return;
        };
        if let Some((identity, until)) = inside.unverified.take_if(|(it, _)| it == identity) {
            inside.identity = identity;
            extend(inside, until, &mut self.actions);
        }
    }

    fn rejoin(&mut self, now: Moment) {
        let Phase::In(inside) = &self.phase else {
            return;
        };
        let incarnation = inside.incarnation;
        // If its work does not stop, the old incarnation expires by itself.
        let wait = LeaseTiming::with_drift(self.trust.ttl());
        self.end(now, LostCause::StoreReset, wait);
        if let Phase::Out(outside) = &mut self.phase {
            outside.resign = Some(incarnation);
        }
    }

    /// The work has stopped: leaves an incarnation that has ended for us, but not for the store.
    fn resign(&mut self) {
        let Phase::Out(outside) = &mut self.phase else {
            return;
        };
        let Some(incarnation) = outside.resign.take() else {
            return;
        };
        self.requests += 1;
        let request = self.requests;
        outside.resigning = Some(request);
        self.actions.push(MembershipAction::Leave {
            request,
            incarnation,
        });
    }

    fn leave(&mut self, now: Moment) {
        match &self.phase {
            Phase::In(inside) => {
                let incarnation = inside.incarnation;
                self.actions.push(MembershipAction::Ended {
                    cause: LostCause::Released,
                });
                self.failures = 0;
                self.phase = Phase::Leaving(Leaving {
                    incarnation,
                    request: None,
                    ask_at: now,
                });
            }
            Phase::Out(_) => {
                self.phase = Phase::Left;
                self.actions.push(MembershipAction::Left);
            }
            Phase::Leaving(_) | Phase::Left => {}
        }
    }

    fn leave_answered(&mut self, now: Moment, request: u64, confirmed: bool) {
        let wait = backoff(
            self.trust,
            self.failures,
            ErrorKind::Unavailable,
            &mut self.random,
        );
        match &mut self.phase {
            Phase::Leaving(leaving) if leaving.request == Some(request) => {
                leaving.request = None;
                self.failures += 1;
                leaving.ask_at = now + wait;
                if confirmed {
                    self.phase = Phase::Left;
                    self.actions.push(MembershipAction::Left);
                }
            }
            Phase::Out(outside) if outside.resigning == Some(request) => {
                outside.resigning = None;
                if confirmed {
                    outside.ask_at = now;
                }
            }
            Phase::Out(_) | Phase::In(_) | Phase::Leaving(_) | Phase::Left => {}
        }
    }

    /// Ends the present incarnation, and asks for a new one after `wait`.
    fn end(&mut self, now: Moment, cause: LostCause, wait: Duration) {
        let ask_at = now + wait + self.jitter();
        self.failures = 0;
        self.phase = Phase::Out(Outside::asking_at(ask_at));
        self.actions.push(MembershipAction::Ended { cause });
    }

    /// A random delay, which spreads members that all lost the same store (M7).
    fn jitter(&mut self) -> Duration {
        let most = self.trust.clock_check_interval() / 2;
        self.random.random_range(Duration::ZERO..=most)
    }
}

impl Outside {
    fn asking_at(ask_at: Moment) -> Self {
        Self {
            ask_at,
            ..Self::default()
        }
    }
}

/// The wait after one more failure.
fn backoff(trust: LeaseTiming, failures: u32, kind: ErrorKind, random: &mut StdRng) -> Duration {
    let wait = match kind {
        ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Rejected => {
            FIRST_BACKOFF * 2_u32.pow(failures.min(8))
        }
        ErrorKind::Quarantined { ends_within } => ends_within,
    };
    let wait = wait.clamp(COALESCE, trust.renew_every());
    random.random_range(wait / 2..=wait)
}

/// Handles an answered heartbeat. Under a new store identity, trust is renewed only when the
/// documents were read under it (S12).
fn renew(inside: &mut Inside, identity: MemoryId, until: Moment, out: &mut Vec<MembershipAction>) {
    match &mut inside.unverified {
        Some((unverified, waiting)) if *unverified == identity => *waiting = (*waiting).max(until),
        Some(_) | None if inside.identity != identity => {
            out.push(MembershipAction::ReadDocuments(identity.clone()));
            inside.unverified = Some((identity, until));
        }
        // A delayed answer from before the change of identity proves nothing any more.
        Some(_) => {}
        None => extend(inside, until, out),
    }
}

fn extend(inside: &mut Inside, until: Moment, out: &mut Vec<MembershipAction>) {
    inside.until = inside.until.max(until);
    out.push(MembershipAction::Trusted {
        until: inside.until,
    });
}

#[cfg(test)]
#[path = "membership_tests.rs"]
mod tests;
