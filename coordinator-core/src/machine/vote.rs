//! Election by vote, with nothing but a bus: the state machine of one member.
//!
//! The protocol is a relative of Raft's leader election (Ongaro and Ousterhout, 2014, with the
//! pre-vote of Ongaro's thesis, section 9.6), for members without a disk. Votes alone make no
//! leader, but the *promises* that follow them do. A voter that acks a heartbeat promises to follow
//! that leader, and no other, for one window `E` of its own clock (V1). A leader trusts itself for
//! the shorter window `T`, counted from when it sent the heartbeat that a quorum acked (V2), as in
//! leader leases (Gray and Cheriton, 1989). Two quorums of one list share a voter, so the windows
//! of two leaders never overlap. A voter that has just started may have forgotten a promise, so it
//! abstains until any such promise has ended (V4).
//!
//! This machine decides who may lead. [`lease::Lease`](super::lease::Lease) on top of it decides
//! what that means for the work: [`Event::Confirm`] is its acquire and its renewal,
//! [`Event::Resign`] its release.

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
use crate::renamed::renamed;
use crate::time::Moment;

renamed!(
    self::protocol::VoterStatus as Standing,
    "renamed to `VoterStatus`"
);
#[deprecated(note = "renamed to `ClockReading`")]
#[doc(hidden)]
pub type Reading = ClockReading;
#[deprecated(note = "renamed to `LeaderId`")]
#[doc(hidden)]
pub type Reign = LeaderId;
#[deprecated(note = "renamed to `ElectionFingerprint`")]
#[doc(hidden)]
pub type Envelope = ElectionFingerprint;

/// The promise of a voter to follow this leader, and to vote for nobody, until that time of the
/// steady clock (V1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Promise {
    to: LeaderId,
    until: Moment,
}

/// One reading of both clocks, which tells how far the clock is ahead of the steady one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ClockLead {
    now: Moment,
    steady: Moment,
}

impl ClockLead {
    const fn at(at: ClockReading) -> Self {
        Self {
            now: at.now,
            steady: at.steady,
        }
    }

    /// The time on the clock when the steady clock shows `steady`, unless the clock jumps before.
    fn now(&self, steady: Moment) -> Moment {
        self.now + steady.since(self.steady)
    }
}

/// The present role of this member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Role {
    Following,
    /// Asks the others whether they would vote for it.
    PreVoting(campaign::Ballot),
    /// Asks the others for their votes.
    Campaigning(campaign::Ballot),
    /// Has the votes of a quorum.
    Leading(LeaderState),
}

/// One member of an election by vote. Does no IO: [`Vote::step`] returns the actions to perform.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Vote<R = StdRng> {
    config: Config,
    random: R,
    role: Role,
    /// The highest term in which this voter has voted or followed.
    term: u64,
    /// The highest term that this voter has heard of. Every reply carries it (V8).
    highest: u64,
    /// The vote that it has cast in `term` (V6).
    voted: Option<(MemberId, LeaderId)>,
    /// The leader that it follows in `term`.
    leader_of_term: Option<LeaderId>,
    promise: Option<Promise>,
    /// The newest leader that is known to have resigned. Its late messages are ignored (V7).
    ended: Option<LeaderId>,
    /// The last term that this member has won.
    reigned: Option<u64>,
    /// Until this time of the steady clock the voter neither votes nor acks (V4).
    abstains_until: Moment,
    /// How far the clock is ahead of the steady one. Grows when the clock jumps.
    clock_lead: ClockLead,
    /// When to campaign, if there is no leader to follow by then.
    campaign_at: Moment,
    /// The latest time until which the campaign is postponed for candidates that ask first.
    yields_until: Moment,
    /// Whether this member wants to lead.
    wants_to_lead: bool,
    /// The highest fencing token that this member has seen (K1).
    floor: Option<u64>,
    leader: Option<Leader>,
    /// Requests to confirm the leadership, by number: the heartbeat that must be acked, and the
    /// deadline.
    confirming: BTreeMap<u64, leader::Confirmation>,
    /// The actions of the present step. Empty between steps.
    actions: Vec<Action>,
}

impl<R: Rng> Vote<R> {
    /// A member that has just started, and so abstains for `E`. `random` spreads the campaigns.
    pub fn new(config: Config, at: ClockReading, random: R) -> Self {
        let window = config.trust.ttl();
        let mut vote = Self {
            config,
            random,
            role: Role::Following,
            term: 0,
            highest: 0,
            voted: None,
            leader_of_term: None,
            promise: None,
            ended: None,
            reigned: None,
            abstains_until: at.steady + window,
            clock_lead: ClockLead::at(at),
            campaign_at: at.now,
            yields_until: at.now,
            wants_to_lead: false,
            floor: None,
            leader: None,
            confirming: BTreeMap::new(),
            actions: Vec::new(),
        };
        let wait = window + vote.draw(Duration::ZERO, vote.spread());
        vote.campaign_after(at.now, wait);
        vote
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, at: ClockReading, event: Event) -> Vec<Action> {
        self.clock_lead = ClockLead::at(at);
        // First, end what has expired by now: an ack that was in the queue when trust ended extends
        // nothing (T2, V3).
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
                let floor = floor.map(crate::numbers::FencingToken::get);
                self.wants_to_lead = true;
                self.floor = self.floor.max(floor);
            }
            Event::StandDown => self.stand_down(at),
            Event::Confirm { request } => self.confirm(at, request),
            Event::Resign { term, next } => self.resign(at, term, next),
        }
        std::mem::take(&mut self.actions)
    }

    /// When the driver must next deliver [`Event::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        let role = match &self.role {
            Role::Following | Role::PreVoting(_) => None,
            Role::Campaigning(ballot) => Some(ballot.asked + self.config.trust.window()),
            Role::Leading(state) => Some(state.deadline(&self.config.trust)),
        };
        let campaign = (self.wants_to_lead && self.is_voter() && !self.is_leading()).then(|| {
            (self.clock_lead)
                .now(self.promised_until())
                .max(self.campaign_at)
        });
        let confirming = self.confirming.values().map(|waiting| waiting.until).min();
        let repeat = self.repeat_at();
        let leader = self.leader.as_ref().map(|leader| leader.until);
        [role, campaign, confirming, repeat, leader]
            .into_iter()
            .flatten()
            .min()
    }

    /// The present leader, as far as this member knows.
    pub fn leader(&self, now: Moment) -> Option<&Leader> {
        self.leader.as_ref().filter(|leader| now < leader.until)
    }

    /// The status of this member in the election.
    pub fn status(&self, at: ClockReading) -> VoterStatus {
        if !self.is_voter() {
            return VoterStatus::Observing;
        }
        if self.abstains(at) {
            let left = self.abstains_until.since(at.steady);
            return VoterStatus::Abstaining { left };
        }
        match &self.role {
            Role::Following => VoterStatus::Following,
            Role::PreVoting(_) | Role::Campaigning(_) => VoterStatus::Campaigning,
            Role::Leading(state) => VoterStatus::Reigning { term: state.term },
        }
    }

    /// The old name of [`Self::status`].
    #[deprecated(note = "renamed to `status`")]
    #[doc(hidden)]
    pub fn standing(&self, at: ClockReading) -> VoterStatus {
        self.status(at)
    }

    /// The end of trust in our own leadership, if a quorum has confirmed it.
    pub fn trusted_until(&self) -> Option<Moment> {
        match &self.role {
            Role::Leading(state) => state.trusted_until,
            Role::Following | Role::PreVoting(_) | Role::Campaigning(_) => None,
        }
    }

    /// The size of a quorum: more than half of the known voters, including this member.
    pub fn quorum(&self) -> usize {
        let names = self.config.electorate.names();
        let count = names.len() + usize::from(!names.contains(&self.config.me));
        count / 2 + 1
    }

    /// Checks the invariants, for tests, after each step.
    ///
    /// # Errors
    /// A sentence that names the violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let Role::Leading(state) = &self.role else {
            return Ok(());
        };
        state.check(&self.config.trust)?;
        let own = self.own_id(state.term);
        if state.term != self.term {
            return Err(format!(
                "leads in term {}, and is in {}",
                state.term, self.term
            ));
        }
        // The leader's own ack is as binding as any other.
        match (state.trusted_until, self.promise) {
            (Some(_), Some(promise)) if promise.to == own => Ok(()),
            (Some(until), promise) => Err(format!(
                "trusts until {until:?}, and has promised to follow {promise:?}"
            )),
            (None, _) => Ok(()),
        }
    }

    /// Ends the leadership, the known leader and the promise, if they have expired.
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
            return; // The bus delivers our own messages to us as well.
        }
        let from = message.from;
        // Members that are not on the list have no vote, and messages of two lists never count
        // together (V9).
        if !self.counts_messages_of(&from) {
            return;
        }
        let (instance, term) = (message.instance, message.body.term());
        let leader_id = LeaderId { instance, term };
        match message.body {
            Body::PreVote { .. } => self.pre_vote(at, from, leader_id),
            Body::PreVoteReply {
                granted, highest, ..
            } => {
                self.highest = self.highest.max(highest);
                if granted {
                    self.pre_vote_granted(at, from, term);
                }
            }
            Body::VoteRequest { release, .. } => self.vote(at, from, leader_id, release),
            Body::VoteReply {
                granted, highest, ..
            } => {
                self.highest = self.highest.max(highest);
                if granted {
                    self.vote_granted(at, from, term);
                }
            }
            Body::Heartbeat { seq, leads, .. } => self.heartbeat(at, from, leader_id, seq, leads),
            Body::HeartbeatReply {
                seq,
                acked,
                highest,
                ..
            } => {
                self.highest = self.highest.max(highest);
                if acked {
                    self.acked(at, from, term, seq);
                }
            }
            Body::Resigned { next, .. } => self.resigned(at, leader_id, next),
        }
    }

    /// Whether messages of this member count.
    fn counts_messages_of(&self, from: &MemberId) -> bool {
        match &self.config.electorate {
            Electorate::Fixed(names) => names.contains(from),
            // Views differ: a member that we do not see yet may still lead, or campaign.
            Electorate::Seen(_) => true,
        }
    }

    /// Whether this member is a voter.
    fn is_voter(&self) -> bool {
        self.counts_messages_of(&self.config.me)
    }

    /// This member as the leader of a term.
    fn own_id(&self, term: u64) -> LeaderId {
        let instance = self.config.instance;
        LeaderId { instance, term }
    }

    /// Whether this voter abstains: for `E` after its start, it may have forgotten a promise (V4).
    fn abstains(&self, at: ClockReading) -> bool {
        at.steady < self.abstains_until
    }

    fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    /// Whether no promise of this voter is still valid.
    fn is_free(&self, at: ClockReading) -> bool {
        at.steady >= self.promised_until()
    }

    /// Until this time of the steady clock the voter votes for nobody, including itself.
    fn promised_until(&self) -> Moment {
        let promised = self.promise.map_or(Moment::ZERO, |promise| promise.until);
        promised.max(self.abstains_until)
    }

    /// Voids the promise to a leader that has resigned, and to no other (V7).
    fn void_promises_to(&mut self, leader_id: LeaderId) {
        self.promise.take_if(|promise| promise.to == leader_id);
        if self.ended.is_none_or(|ended| ended.term <= leader_id.term) {
            self.ended = Some(leader_id);
        }
    }

    /// The time over which campaigns are spread, so that the first candidate has its votes before
    /// the second one asks.
    fn spread(&self) -> Duration {
        let window = self.config.trust.ttl();
        self.hand_over_spread().max(window)
    }

    fn hand_over_spread(&self) -> Duration {
        let voters = u32::try_from(self.config.electorate.names().len()).unwrap_or(u32::MAX);
        let spread = self.config.round_trip.saturating_mul(4);
        spread.saturating_mul(voters)
    }

    /// Sets the next time to campaign, if no leader is heard until then.
    fn postpone_campaign(&mut self, now: Moment) {
        let wait = self.draw(self.config.trust.ttl(), self.spread());
        self.campaign_after(now, wait);
    }

    fn campaign_after(&mut self, now: Moment, wait: Duration) {
        self.campaign_at = now + wait;
        self.yields_until = self.campaign_at + self.config.trust.ttl();
    }

    /// A random span from `least` to `least + spread`.
    fn draw(&mut self, least: Duration, spread: Duration) -> Duration {
        least.saturating_add(spread.mul_f64(self.random.random::<f64>()))
    }
}
