//! The membership machine's inputs and outputs.

use std::time::Duration;

use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::names::MemoryId;
use crate::numbers::Incarnation;
use crate::time::Moment;

/// An input to the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// The response to [`MembershipAction::Join`].
    JoinAnswered {
        /// The request id.
        request: u64,
        /// The result.
        answer: JoinAnswer,
    },
    /// The response to [`MembershipAction::Beat`].
    BeatAnswered {
        /// The request id.
        request: u64,
        /// The result.
        answer: BeatAnswer,
    },
    /// The response to [`MembershipAction::Leave`].
    LeaveAnswered {
        /// The request id.
        request: u64,
        /// Whether the store confirmed that the member has left.
        confirmed: bool,
    },
    /// Requests an early heartbeat, to send or fetch an update.
    Urge,
    /// Every shard runner has reread its document from the store with this identity, and none of
    /// them detected data loss (S12).
    DocumentsRead(MemoryId),
    /// A shard runner acted on assignments that the store has since lost, so the member must rejoin
    /// (S12).
    Rejoin,
    /// All shard work has stopped. The machine doesn't remember this, so repeat it after each join
    /// that doesn't start an incarnation.
    WorkGone,
    /// All work has stopped, so leave the group permanently.
    Leave,
    /// The deadline was reached.
    Tick,
}

/// The result of a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinAnswer {
    /// The member has joined.
    Member {
        /// The member's new incarnation.
        incarnation: Incarnation,
        /// The store identity.
        memory: MemoryId,
        /// The time left on the membership when the store responded.
        expires_in: Duration,
    },
    /// Another live instance is using the name.
    Taken {
        /// That instance's incarnation.
        incarnation: Incarnation,
        /// The sequence number of its last heartbeat.
        beat: u64,
        /// The time left on its membership.
        expires_in: Duration,
    },
    /// The request failed.
    Failed(ErrorKind),
}

/// The result of a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeatAnswer {
    /// The membership was extended by another TTL.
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

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipAction {
    /// Send a join request.
    Join {
        /// The request id.
        request: u64,
        /// Our highest incarnation so far (K1).
        floor: Option<Incarnation>,
    },
    /// Send a heartbeat.
    Beat {
        /// The request id.
        request: u64,
        /// Our incarnation.
        incarnation: Incarnation,
        /// The heartbeat's sequence number.
        beat: u64,
    },
    /// Tell the store that this incarnation is leaving.
    Leave {
        /// The request id.
        request: u64,
        /// Our incarnation.
        incarnation: Incarnation,
    },
    /// This member has joined the group.
    Entered {
        /// Our incarnation.
        incarnation: Incarnation,
        /// The end of the trust window.
        until: Moment,
        /// The store identity.
        memory: MemoryId,
    },
    /// The membership was renewed.
    Trusted {
        /// The end of the trust window.
        until: Moment,
    },
    /// The membership has ended. Immediately stop everything that depends on it.
    Ended {
        /// Why the membership ended.
        cause: LostCause,
    },
    /// Tell every shard runner to reread its document from the store with this identity, then
    /// respond with [`MembershipEvent::DocumentsRead`]. The trust window isn't extended until then.
    ReadDocuments(MemoryId),
    /// Another live process is using our static name (G2). The machine keeps trying to join.
    Duplicate,
    /// This member has left the group permanently.
    Left,
}
