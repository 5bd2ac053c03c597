//! Elects a leader by majority vote. Members only exchange messages, and need no store or disk.
//!
//! Each member runs one [`Vote`], and [`Vote::status`] reports its state:
//!
//! ```text
//!              one TTL               no leader is heard
//! Abstaining ----------> Following ----------------------> Campaigning
//!                         ^     ^                            |     |
//!                         |     +------- no quorum ----------+     | Won
//!                         |                                        v
//!                         +------------- Deposed ------------- Reigning <--+
//!                                                                  |       |
//!                                                                  +-------+
//!                                                            Confirm, Confirmed
//! ```
//!
//! A member that isn't one of the voters stays in `Observing`, and only learns who leads.
//!
//! # Driving the machine
//!
//! Besides [ticks](super#driving-a-machine), the driver has four jobs:
//!
//! 1. Deliver [`Event::Stand`] once if this member wants to lead. Otherwise, it only votes.
//! 2. Send each [`Action::Broadcast`] and [`Action::Send`], and deliver incoming messages as
//!    [`Event::Received`]. [`ElectionFingerprint`] converts messages to and from bytes. **Drop a
//!    message that is addressed to another instance.** The machine can't tell, and would count
//!    another candidate's votes as its own.
//! 3. **Answer [`Action::Won`] with [`Event::Confirm`], and repeat it** every
//!    [`renew_every`](crate::trust::LeaseTiming::renew_every) until [`Action::Deposed`]. The machine
//!    starts no heartbeats by itself, so a winner that isn't confirmed never leads.
//! 4. Act as the leader only while the clock is before [`Vote::trusted_until`]. [`Vote::leader`] is
//!    for finding the leader, and can be out of date.
//!
//! A member abstains for one TTL after it starts, so the first election takes at least that long.
//! A deposed member campaigns again by itself. To stop leading for good, stop the work, and deliver
//! [`Event::StandDown`] and then [`Event::Resign`].
//!
//! # Guarantees
//!
//! With [`Electorate::Fixed`], at most one member is within its trust window at any time, even if
//! messages are lost, delayed, duplicated or reordered, and members pause or restart. This requires
//! that all members have the same voters and timing, that no two running processes share a name,
//! that each start uses a new [`Config::instance`], and that only its recipient receives an
//! [`Action::Send`].
//!
//! Each leader has a higher term than the one before, so you can use the term as a fencing token.
//! Across restarts, that requires the voters' wall clocks to be within one TTL of each other.
//!
//! # Example
//!
//! Three voters elect a leader in simulated time. The repository's `vote_machine` example adds
//! message encoding and a network partition.
//!
//! ```
//! use std::collections::VecDeque;
//! use std::time::Duration;
//!
//! use coordinator_core::machine::vote::{
//!     Action, ClockReading, Config, Electorate, Event, Message, Vote,
//! };
//! use coordinator_core::trust::LeaseTiming;
//! use coordinator_core::{Instance, MemberId, Moment};
//! use rand::{SeedableRng, rngs::StdRng};
//!
//! let trust = LeaseTiming::new(Duration::from_secs(3))?;
//! let names = ["a", "b", "c"].map(MemberId::new);
//! let instances = [1, 2, 3].map(Instance::from_random);
//! let clocks = |millis| {
//!     let now = Moment::since_origin(Duration::from_millis(millis));
//!     ClockReading { now, steady: now, wall_millis: millis }
//! };
//! let mut voters = [0, 1, 2].map(|me| {
//!     let config = Config {
//!         me: names[me].clone(),
//!         instance: instances[me],
//!         electorate: Electorate::Fixed(names.clone().into()),
//!         trust,
//!         round_trip: Duration::from_millis(10),
//!     };
//!     Vote::new(config, clocks(0), StdRng::seed_from_u64(me as u64))
//! });
//!
//! let mut events = VecDeque::from([0, 1, 2].map(|me| (me, Event::Stand { floor: None })));
//! let mut confirm_at = [None; 3];
//! for millis in (0..=30_000).step_by(10) {
//!     let at = clocks(millis);
//!     for me in 0..3 {
//!         events.push_back((me, Event::Tick));
//!         if confirm_at[me].is_some_and(|due| at.now >= due) {
//!             events.push_back((me, Event::Confirm { request: millis }));
//!             confirm_at[me] = Some(at.now + trust.renew_every());
//!         }
//!     }
//!     while let Some((me, event)) = events.pop_front() {
//!         let (from, instance) = (&names[me], instances[me]);
//!         let received = |body| Event::Received(Message { from: from.clone(), instance, body });
//!         for action in voters[me].step(at, event) {
//!             match action {
//!                 Action::Broadcast(body) => {
//!                     events.extend((0..3).map(|to| (to, received(body.clone()))));
//!                 }
//!                 Action::Send { instance, body, .. } => {
//!                     let to = instances.iter().position(|it| *it == instance);
//!                     events.extend(to.map(|to| (to, received(body))));
//!                 }
//!                 Action::Won { .. } => confirm_at[me] = Some(at.now),
//!                 Action::Deposed { .. } => confirm_at[me] = None,
//!                 Action::Confirmed { .. } | Action::Refused { .. } | Action::Changed => {}
//!             }
//!         }
//!     }
//! }
//!
//! let now = clocks(30_000).now;
//! let leaders = voters.iter().filter(|it| it.trusted_until().is_some_and(|until| now < until));
//! assert_eq!(leaders.count(), 1);
//! # Ok::<(), coordinator_core::BadTtl>(())
//! ```
//!
//! # How it works
//!
//! The protocol adapts Raft's leader election (Ongaro and Ousterhout, 2014, with the pre-vote from
//! section 9.6 of Ongaro's thesis) to members without persistent storage.
//!
//! Safety comes from *promises* rather than votes. By acking a heartbeat, a voter promises to
//! follow only that leader for one TTL on its own clock. Once a quorum has acked, the leader may act
//! for a shorter [trust window](crate::trust), measured from when it sent the heartbeat, as with
//! leases (Gray and Cheriton, 1989). Any two quorums share a voter, so two leaders' windows never
//! overlap. A restarted voter may have forgotten a promise, so it abstains until any such promise
//! has expired.
//!
//! This machine only decides who may lead. To also manage the leader's work, run a
//! [`LeaseMachine`](super::lease::LeaseMachine) on top of it, using [`Event::Confirm`] to acquire and
//! renew, and [`Event::Resign`] to release.

// See V1, V2 and V4. The rules and the private comments call the TTL `E`, and the trust window `T`.

mod campaign;
mod leader;
mod protocol;
#[cfg(test)]
mod tests;
mod voter;
mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngExt};

use self::leader::LeaderState;
pub use self::protocol::{
    Action, Body, ClockReading, Config, Electorate, Event, Leader, LeaderId, Message, VoterStatus,
};
pub use self::wire::{BadMessage, ElectionFingerprint, MESSAGE_VERSION};
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;

/// A voter's promise to follow a leader and not cast any votes. It expires at `until` on the steady
/// clock (V1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Promise {
    to: LeaderId,
    until: Moment,
}

/// A simultaneous reading of both clocks, which gives the offset between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ClockOffset {
    now: Moment,
    steady: Moment,
}

impl ClockOffset {
    const fn at(at: ClockReading) -> Self {
        Self { now: at.now, steady: at.steady }
    }

    /// Converts a timestamp from the steady clock to the main clock, assuming that the main clock
    /// doesn't jump again.
    fn to_main_clock(self, steady: Moment) -> Moment {
        self.now + steady.since(self.steady)
    }
}

/// This member's current role.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Role {
    Following,
    /// Checking whether the other voters would vote for this member.
    PreVoting(campaign::Ballot),
    /// Requesting votes.
    Campaigning(campaign::Ballot),
    /// Elected by a quorum.
    Leading(LeaderState),
}

/// One member's state in a vote-based election.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Vote<R = StdRng> {
    config: Config,
    random: R,
    role: Role,
    /// The highest term in which this voter has cast a vote or followed a leader.
    term: u64,
    /// The highest term this voter has seen. It is included in every reply (V8).
    highest: u64,
    /// Our vote in `term` (V6).
    voted_for: Option<(MemberId, LeaderId)>,
    /// The leader we follow in `term`.
    leader_of_term: Option<LeaderId>,
    promise: Option<Promise>,
    /// The most recent leader known to have resigned. Any delayed messages from it are ignored
    /// (V7).
    resigned_leader: Option<LeaderId>,
    /// The last term that this member has won.
    won_term: Option<u64>,
    /// When the startup abstention period ends, on the steady clock. Until then, the voter neither
    /// votes nor acks heartbeats (V4).
    abstains_until: Moment,
    /// The main clock's offset from the steady clock. It grows when the main clock jumps.
    clock_offset: ClockOffset,
    /// When to start a campaign if there is still no leader.
    campaign_at: Moment,
    /// The latest time to which our campaign can be postponed in favor of other candidates.
    yields_until: Moment,
    /// Whether this member wants to lead.
    wants_to_lead: bool,
    /// The highest fencing token that this member has seen (K1).
    floor: Option<u64>,
    leader: Option<Leader>,
    /// Pending requests to confirm leadership, by request id.
    confirming: BTreeMap<u64, leader::Confirmation>,
    /// Actions collected during the current step.
    actions: Vec<Action>,
}

impl<R: Rng> Vote<R> {
    /// Creates the state for a member that has just started. It abstains from voting for one TTL.
    /// `random` is used to stagger campaigns.
    pub fn new(config: Config, at: ClockReading, random: R) -> Self {
        let window = config.trust.ttl();
        let mut vote = Self {
            config,
            random,
            role: Role::Following,
            term: 0,
            highest: 0,
            voted_for: None,
            leader_of_term: None,
            promise: None,
            resigned_leader: None,
            won_term: None,
            abstains_until: at.steady + window,
            clock_offset: ClockOffset::at(at),
            campaign_at: at.now,
            yields_until: at.now,
            wants_to_lead: false,
            floor: None,
            leader: None,
            confirming: BTreeMap::new(),
            actions: Vec::new(),
        };
        let wait = window + vote.random_delay(Duration::ZERO, vote.spread());
        vote.campaign_after(at.now, wait);
        vote
    }

    /// Handles an event and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, at: ClockReading, event: Event) -> Vec<Action> {
        self.clock_offset = ClockOffset::at(at);
        // Handle expiry first, so that a queued ack can't extend a trust window that has already
        // ended (T2, V3).
        self.expire(at);
        match event {
            Event::Tick => self.campaign_if_due(at),
            Event::Received(message) => self.received(at, message),
            Event::Seen(names) => {
                if let Electorate::Seen(seen) = &mut self.config.electorate {
                    *seen = names;
                }
            }
            Event::Stand { floor } => {
                self.wants_to_lead = true;
                self.floor = self.floor.max(floor.map(FencingToken::get));
            }
            Event::StandDown => self.stand_down(at),
            Event::Confirm { request } => self.confirm(at, request),
            Event::Resign { term, next } => self.resign(at, term, next),
        }
        std::mem::take(&mut self.actions)
    }

    /// Returns when the driver must next deliver [`Event::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        let role = match &self.role {
            Role::Following | Role::PreVoting(_) => None,
            Role::Campaigning(ballot) => Some(ballot.requested_at + self.config.trust.window()),
            Role::Leading(state) => Some(state.deadline(&self.config.trust)),
        };
        let campaign = self
            .may_campaign()
            .then(|| self.clock_offset.to_main_clock(self.promised_until()).max(self.campaign_at));
        let confirming = self.confirming.values().map(|waiting| waiting.until).min();
        let repeat = self.repeat_at();
        let leader = self.leader.as_ref().map(|leader| leader.until);
        [role, campaign, confirming, repeat, leader].into_iter().flatten().min()
    }

    /// Returns the current leader, as far as this member knows.
    pub fn leader(&self, now: Moment) -> Option<&Leader> {
        self.leader.as_ref().filter(|leader| now < leader.until)
    }

    /// Returns this member's status in the election.
    pub fn status(&self, at: ClockReading) -> VoterStatus {
        if !self.is_voter() {
            return VoterStatus::Observing;
        }
        if self.abstains(at) {
            return VoterStatus::Abstaining { left: self.abstains_until.since(at.steady) };
        }
        match &self.role {
            Role::Following => VoterStatus::Following,
            Role::PreVoting(_) | Role::Campaigning(_) => VoterStatus::Campaigning,
            Role::Leading(state) => VoterStatus::Reigning { term: state.term },
        }
    }

    /// Returns the end of our trust window, if a quorum has confirmed our leadership. Compare it with
    /// the clock before every use, because the window may have ended since the last step.
    pub fn trusted_until(&self) -> Option<Moment> {
        match &self.role {
            Role::Leading(state) => state.trusted_until,
            Role::Following | Role::PreVoting(_) | Role::Campaigning(_) => None,
        }
    }

    /// Returns the quorum size: a majority of the known voters, including this member.
    pub fn quorum(&self) -> usize {
        let names = self.config.electorate.names();
        let count = if names.contains(&self.config.me) { names.len() } else { names.len() + 1 };
        count / 2 + 1
    }

    /// Checks the invariants. Tests call this after every step.
    ///
    /// # Errors
    /// Returns a description of the violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let Role::Leading(state) = &self.role else {
            return Ok(());
        };
        state.check(&self.config.trust)?;
        let own_id = self.own_id(state.term);
        if state.term != self.term {
            return Err(format!(
                "leading term {}, but the current term is {}",
                state.term, self.term
            ));
        }
        // The leader is bound by its own ack, just like any other voter.
        match (state.trusted_until, self.promise) {
            (Some(_), Some(promise)) if promise.to == own_id => Ok(()),
            (Some(until), promise) => {
                Err(format!("trusted until {until:?}, but promised to follow {promise:?}"))
            }
            (None, _) => Ok(()),
        }
    }

    /// Clears any of the following that have expired: our leadership, the known leader and our
    /// promise.
    fn expire(&mut self, at: ClockReading) {
        self.expire_term(at);
        self.forget_leader_if(|leader| at.now >= leader.until);
        self.promise.take_if(|promise| at.steady >= promise.until);
    }

    fn forget_leader_if(&mut self, is_over: impl FnOnce(&mut Leader) -> bool) {
        if self.leader.take_if(is_over).is_some() {
            self.actions.push(Action::Changed);
        }
    }

    fn received(&mut self, at: ClockReading, message: Message) {
        if message.instance == self.config.instance {
            return; // The bus echoes our own messages.
        }
        let from = message.from;
        // Ignore non-voters, so that votes from different voter lists are never combined (V9).
        if !self.counts_messages_of(&from) {
            return;
        }

        let term = message.body.term();
        let leader_id = LeaderId { instance: message.instance, term };
        match message.body {
            Body::PreVote { .. } => self.pre_vote(at, from, leader_id),
            Body::PreVoteReply { granted, highest, .. } => {
                self.highest = self.highest.max(highest);
                if granted {
                    self.pre_vote_granted(at, from, term);
                }
            }
            Body::VoteRequest { release, .. } => self.vote(at, from, leader_id, release),
            Body::VoteReply { granted, highest, .. } => {
                self.highest = self.highest.max(highest);
                if granted {
                    self.vote_granted(at, from, term);
                }
            }
            Body::Heartbeat { seq, leads, .. } => self.heartbeat(at, from, leader_id, seq, leads),
            Body::HeartbeatReply { seq, acked, highest, .. } => {
                self.highest = self.highest.max(highest);
                if acked {
                    self.acked(at, from, term, seq);
                }
            }
            Body::Resigned { next, .. } => self.resigned(at, leader_id, next),
        }
    }

    fn counts_messages_of(&self, from: &MemberId) -> bool {
        match &self.config.electorate {
            Electorate::Fixed(names) => names.contains(from),
            // Views can differ, so a member we haven't seen yet may be leading or campaigning.
            Electorate::Seen(_) => true,
        }
    }

    fn is_voter(&self) -> bool {
        self.counts_messages_of(&self.config.me)
    }

    /// Returns our id as the leader of `term`.
    fn own_id(&self, term: u64) -> LeaderId {
        LeaderId { instance: self.config.instance, term }
    }

    /// Returns whether we started less than `E` ago, and so may have forgotten a promise (V4).
    fn abstains(&self, at: ClockReading) -> bool {
        at.steady < self.abstains_until
    }

    fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    fn may_campaign(&self) -> bool {
        self.wants_to_lead && self.is_voter() && !self.is_leading()
    }

    /// Returns whether all our promises have expired.
    fn is_free(&self, at: ClockReading) -> bool {
        at.steady >= self.promised_until()
    }

    /// Returns the earliest steady-clock time at which we can vote for any candidate, including
    /// ourselves.
    fn promised_until(&self) -> Moment {
        self.promise.map_or(Moment::ZERO, |promise| promise.until).max(self.abstains_until)
    }

    /// Cancels our promise if it was made to the leader that resigned (V7).
    fn void_promises_to(&mut self, leader_id: LeaderId) {
        self.promise.take_if(|promise| promise.to == leader_id);
        if self.resigned_leader.is_none_or(|resigned| resigned.term <= leader_id.term) {
            self.resigned_leader = Some(leader_id);
        }
    }

    /// Returns the interval over which campaigns are staggered, so that one candidate usually wins
    /// before the next one starts.
    fn spread(&self) -> Duration {
        self.handoff_spread().max(self.config.trust.ttl())
    }

    fn handoff_spread(&self) -> Duration {
        let voters = u32::try_from(self.config.electorate.names().len()).unwrap_or(u32::MAX);
        self.config.round_trip.saturating_mul(4).saturating_mul(voters)
    }

    /// Resets the election timeout.
    fn postpone_campaign(&mut self, now: Moment) {
        let wait = self.random_delay(self.config.trust.ttl(), self.spread());
        self.campaign_after(now, wait);
    }

    fn campaign_after(&mut self, now: Moment, wait: Duration) {
        self.campaign_at = now + wait;
        self.yields_until = self.campaign_at + self.config.trust.ttl();
    }

    /// Returns a random duration between `min` and `min + spread`.
    fn random_delay(&mut self, min: Duration, spread: Duration) -> Duration {
        min.saturating_add(spread.mul_f64(self.random.random::<f64>()))
    }
}
