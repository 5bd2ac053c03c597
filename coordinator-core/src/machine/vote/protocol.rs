//! The events and actions of the state machine, and the messages between members.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::names::MemberId;
use crate::numbers::{FencingToken, Instance};
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// The settings of one member of an election by vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Config {
    /// The name of this member.
    pub me: MemberId,
    /// This start of its process. It does not know the promises of an earlier one.
    pub instance: Instance,
    /// The voters.
    pub electorate: Electorate,
    /// The ttl is the window `E` of the election, and the trust window that follows from it is `T`.
    /// The same for all members.
    pub trust: LeaseTiming,
    /// How long a message and its answer usually take. When the leader is gone, the members
    /// campaign one after the other, spread over `max(E, 4·N·round_trip)`.
    pub round_trip: Duration,
}

/// The members that vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Electorate {
    /// A list of names. Two majorities of one list always share a voter. Other members only
    /// observe.
    Fixed(BTreeSet<MemberId>),
    /// The members that are seen now, as reported by [`Event::Seen`]. Views differ, so this alone
    /// makes nothing safe.
    Seen(BTreeSet<MemberId>),
}

impl Electorate {
    /// The names that are known now.
    pub fn names(&self) -> &BTreeSet<MemberId> {
        match self {
            Self::Fixed(names) | Self::Seen(names) => names,
        }
    }
}

/// Readings of all clocks of a member, taken together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClockReading {
    /// The member's clock, which decides how long it trusts itself. It may jump ahead.
    pub now: Moment,
    /// A clock that never runs ahead, which decides how long promises last. Otherwise a voter whose
    /// clock jumped could vote for another candidate while a leader still trusts its ack.
    pub steady: Moment,
    /// The wall clock in milliseconds since 1970. New terms are no lower than this (V5).
    pub wall_millis: u64,
}

/// The input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A deadline has come, or may have.
    Tick,
    /// A message arrived.
    Received(Message),
    /// The members that are seen now. Ignored by a fixed electorate.
    Seen(BTreeSet<MemberId>),
    /// This member wants to lead.
    Stand {
        /// The highest fencing token that it has seen (K1).
        floor: Option<FencingToken>,
    },
    /// This member no longer wants to lead.
    StandDown,
    /// Ask a quorum to confirm the leadership, by acks of a heartbeat that is sent now or later.
    /// Answered by [`Action::Confirmed`] or [`Action::Refused`] within `E`.
    Confirm {
        /// The number to repeat in the answer.
        request: u64,
    },
    /// The leadership of this term is over: trust has ended, and the work has stopped (V7).
    Resign {
        /// The term.
        term: u64,
        /// The member that is to lead next.
        next: Option<MemberId>,
    },
}

/// The actions to perform, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Send to all members.
    Broadcast(Body),
    /// Send to one member.
    Send {
        /// Its name.
        to: MemberId,
        /// The instance that is meant. Any other one drops the message.
        instance: Instance,
        /// The message.
        body: Body,
    },
    /// A quorum voted for us. We may lead as soon as a heartbeat is confirmed.
    Won {
        /// The term, which is also the fencing token.
        term: u64,
    },
    /// A quorum acked a heartbeat that was sent after the request.
    Confirmed {
        /// The request.
        request: u64,
        /// The term.
        term: u64,
    },
    /// We do not lead, or no quorum confirmed it in time.
    Refused {
        /// The request.
        request: u64,
    },
    /// The leadership of this term has ended for good, even if it was never confirmed (V3).
    Deposed {
        /// The term.
        term: u64,
    },
    /// The result of [`Vote::leader`](super::Vote::leader) has changed.
    Changed,
}

/// A message, and its sender.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message {
    /// The sender.
    pub from: MemberId,
    /// The instance of the sender.
    pub instance: Instance,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Body {
    /// To all: would you vote for me in this term? The answer binds nobody.
    PreVote {
        /// The term of the planned campaign.
        term: u64,
    },
    /// The answer to [`Body::PreVote`].
    PreVoteReply {
        /// The term of the question.
        term: u64,
        /// Whether the sender would vote for the candidate.
        granted: bool,
        /// The highest term that the sender has heard of.
        highest: u64,
    },
    /// To all: vote for me in this term.
    VoteRequest {
        /// The term.
        term: u64,
        /// The leader that resigned in favour of the sender. Promises to it are void (V7).
        release: Option<LeaderId>,
    },
    /// The answer to [`Body::VoteRequest`].
    VoteReply {
        /// The term of the request.
        term: u64,
        /// Whether the sender votes for the candidate.
        granted: bool,
        /// The highest term that the sender has heard of.
        highest: u64,
    },
    /// To all: I lead in this term. Trust rests on the acks of a quorum.
    Heartbeat {
        /// The term.
        term: u64,
        /// The number of the heartbeat within its term, from 1.
        seq: u64,
        /// Whether a quorum has confirmed an earlier heartbeat. For observers.
        leads: bool,
    },
    /// The answer to [`Body::Heartbeat`].
    HeartbeatReply {
        /// The term of the heartbeat.
        term: u64,
        /// The number of the heartbeat.
        seq: u64,
        /// Whether the sender promises to follow (V1).
        acked: bool,
        /// The highest term that the sender has heard of.
        highest: u64,
    },
    /// To all: I have resigned, and promises to me are void (V7).
    Resigned {
        /// The term.
        term: u64,
        /// The member that is to lead next.
        next: Option<MemberId>,
    },
}

impl Body {
    /// The term of the message.
    pub const fn term(&self) -> u64 {
        match self {
            Self::PreVote { term }
            | Self::PreVoteReply { term, .. }
            | Self::VoteRequest { term, .. }
            | Self::VoteReply { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::Resigned { term, .. } => *term,
        }
    }
}

/// Identifies a leader: one term of one instance of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderId {
    /// The instance of the member.
    pub instance: Instance,
    /// The term.
    pub term: u64,
}

/// The present leader, as far as this member knows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leader {
    /// The name of the leader.
    pub member: MemberId,
    /// The instance and the term of the leader.
    pub reign: LeaderId,
    /// Until when it counts as the leader without another message.
    pub until: Moment,
}

/// The status of a member in the election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterStatus {
    /// It is no voter, and only observes.
    Observing,
    /// It has just started and may have forgotten a promise, so it neither votes nor leads for now
    /// (V4).
    Abstaining {
        /// How long it still abstains.
        left: Duration,
    },
    /// It follows a leader, or waits for one.
    Following,
    /// It campaigns.
    Campaigning,
    /// It has the votes of a quorum. A confirmation may still be missing.
    Reigning {
        /// The term.
        term: u64,
    },
}
