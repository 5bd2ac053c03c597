//! The vote machine's events and actions, and the messages members exchange.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::names::MemberId;
use crate::numbers::{FencingToken, Instance};
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// One member's settings for a vote-based election.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Config {
    /// This member's name.
    pub me: MemberId,
    /// This process instance. Use a new, random one after every restart.
    pub instance: Instance,
    /// The voters.
    pub electorate: Electorate,
    /// The lease timing. A voter's promise lasts for its TTL. This must be the same on all members.
    pub trust: LeaseTiming,
    /// The typical round-trip time. When the leader fails, campaigns are staggered over one TTL,
    /// or longer if the voters need more time to exchange their messages.
    pub round_trip: Duration,
}

/// The members that vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Electorate {
    /// A fixed list, in which any two majorities share a voter. Other members only observe.
    Fixed(BTreeSet<MemberId>),
    /// The currently visible members, as reported by [`Event::Seen`]. Views can differ, so this
    /// isn't safe on its own.
    Seen(BTreeSet<MemberId>),
}

impl Electorate {
    /// Returns the currently known voters.
    pub fn names(&self) -> &BTreeSet<MemberId> {
        match self {
            Self::Fixed(names) | Self::Seen(names) => names,
        }
    }
}

/// A simultaneous reading of all of a member's clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClockReading {
    /// The main clock, which measures the trust window and may jump ahead.
    pub now: Moment,
    /// A clock that never jumps ahead, used to time promises. Without it, a clock jump could let a
    /// voter support a different candidate while the leader still relies on that voter's ack.
    pub steady: Moment,
    /// The Unix time in milliseconds, which is the lower bound for new terms.
    // See V5.
    pub wall_millis: u64,
}

/// An input to the vote machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The deadline may have been reached.
    Tick,
    /// A message arrived.
    Received(Message),
    /// The set of visible members changed. Ignored with a fixed electorate.
    Seen(BTreeSet<MemberId>),
    /// This member wants to lead.
    Stand {
        /// The highest fencing token that this member has seen.
        // See K1.
        floor: Option<FencingToken>,
    },
    /// This member no longer wants to lead, and stops campaigning. A confirmed leader keeps its
    /// term, so follow this with [`Event::Resign`].
    StandDown,
    /// Ask a quorum to confirm our leadership by acking a new heartbeat. Results in
    /// [`Action::Confirmed`] or [`Action::Refused`] within one TTL.
    Confirm {
        /// An id that no pending request has.
        request: u64,
    },
    /// Resign from this term. The work must have stopped, and the member must no longer rely on the
    /// lease. The member can win again unless you also deliver [`Event::StandDown`].
    // See V7.
    Resign {
        /// The term.
        term: u64,
        /// The preferred successor.
        next: Option<MemberId>,
    },
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Send to all other members. The machine ignores its own messages if they are echoed.
    Broadcast(Body),
    /// Send to one member.
    Send {
        /// The recipient's name.
        to: MemberId,
        /// The recipient's instance. The driver must not deliver the message to any other
        /// instance, even one with the same name, or there can be two leaders.
        instance: Instance,
        /// The message.
        body: Body,
    },
    /// A quorum voted for this member, which doesn't lead yet. Respond with [`Event::Confirm`], and
    /// repeat that every [`LeaseTiming::renew_every`] until [`Action::Deposed`].
    Won {
        /// The term, which is also the fencing token.
        term: u64,
    },
    /// A quorum acked a heartbeat that was sent after the request. The member may lead until
    /// [`Vote::trusted_until`](super::Vote::trusted_until).
    Confirmed {
        /// The request id.
        request: u64,
        /// The term.
        term: u64,
    },
    /// An [`Event::Confirm`] failed, because we aren't the leader or no quorum responded in time.
    /// This needs no response. If the term ends, the machine emits [`Action::Deposed`].
    Refused {
        /// The request id.
        request: u64,
    },
    /// Our term has ended permanently. This is emitted even if the term was never confirmed.
    // See V3.
    Deposed {
        /// The term.
        term: u64,
    },
    /// The result of [`Vote::leader`](super::Vote::leader) has changed.
    Changed,
}

/// A message and its sender.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message {
    /// The sender.
    pub from: MemberId,
    /// The sender's instance.
    pub instance: Instance,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Body {
    /// Asks all voters whether they would vote for the sender. The reply isn't binding.
    PreVote {
        /// The term of the planned campaign.
        term: u64,
    },
    /// The response to [`Body::PreVote`].
    PreVoteReply {
        /// The term from the request.
        term: u64,
        /// Whether the sender would vote for the candidate.
        granted: bool,
        /// The highest term the sender has seen.
        highest: u64,
    },
    /// Asks all voters to vote for the sender.
    VoteRequest {
        /// The term.
        term: u64,
        /// The leader that resigned in favor of the sender. Promises made to that leader no longer
        /// apply.
        // See V7.
        release: Option<LeaderId>,
    },
    /// The response to [`Body::VoteRequest`].
    VoteReply {
        /// The term from the request.
        term: u64,
        /// Whether the sender votes for the candidate.
        granted: bool,
        /// The highest term the sender has seen.
        highest: u64,
    },
    /// Asserts the sender's leadership. Acks from a quorum extend its trust window.
    ///
    /// This message carries no member list because members are discovered from their own
    /// heartbeats.
    Heartbeat {
        /// The term.
        term: u64,
        /// The heartbeat's sequence number within the term, starting at 1.
        seq: u64,
        /// Whether a quorum has acked an earlier heartbeat. Observers use this to identify the
        /// leader.
        leads: bool,
    },
    /// The response to [`Body::Heartbeat`].
    HeartbeatReply {
        /// The heartbeat's term.
        term: u64,
        /// The heartbeat's sequence number.
        seq: u64,
        /// Whether the sender promises to follow the leader.
        // See V1.
        acked: bool,
        /// The highest term the sender has seen.
        highest: u64,
    },
    /// Announces that the sender has resigned, releasing voters from their promises.
    // See V7.
    Resigned {
        /// The term.
        term: u64,
        /// The preferred successor.
        next: Option<MemberId>,
    },
}

impl Body {
    /// Returns the message's term.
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

/// Identifies a leader by instance and term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderId {
    /// The leader's instance.
    pub instance: Instance,
    /// The term.
    pub term: u64,
}

/// The current leader, as far as this member knows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leader {
    /// The leader's name.
    pub member: MemberId,
    /// The leader's instance and term.
    pub reign: LeaderId,
    /// When this information expires unless another heartbeat arrives.
    pub until: Moment,
}

/// The status of a member in the election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterStatus {
    /// The member isn't a voter.
    Observing,
    /// The member has just started and may have forgotten a promise, so it can't vote or lead yet.
    // See V4.
    Abstaining {
        /// The time until it can vote.
        left: Duration,
    },
    /// The member is following a leader or waiting for one.
    Following,
    /// The member is campaigning.
    Campaigning,
    /// The member has won the vote, but a quorum may not have confirmed its leadership yet.
    Reigning {
        /// The term.
        term: u64,
    },
}
