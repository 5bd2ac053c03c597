//! Vocabulary, backend traits, errors and state machines of Coordinator.
//!
//! This crate does no IO, reads no clock and spawns no task, so the same inputs give the same
//! outputs. Authors of a backend implement its traits:
//!
//! | trait | what it gives |
//! |---|---|
//! | [`LockBackend`] | leases with fencing tokens, for elections and locks |
//! | [`MembershipStore`] | the members of a group, and whether they are alive |
//! | [`AssignmentStore`] | shard assignments, replaced by compare-and-swap |
//! | [`CheckpointStore`] | fenced positions of shards |
//! | [`ClusterBus`] | messages to all members |
//!
//! [`rules`] has the decisions behind the first four, as pure functions.
//!
//! Each trait's documentation is its contract, in numbered clauses; `coordinator-conformance`
//! checks them one by one. Users of Coordinator import `coordinator-node` instead.

// Comments cite rules by their ids, as T1. docs/protocols.md defines them.

mod assignment;
mod backend;
mod backoff;
mod bus;
mod checkpoint;
mod document;
mod errors;
mod excerpt;
mod frame;
mod guarantees;
mod guard;
mod known;
mod lock;
pub mod machine;
mod member;
mod names;
mod numbers;
pub mod relay;
mod renamed;
mod requests;
mod routing;
pub mod rules;
mod strategy;
mod time;
mod topic;
pub mod trust;
mod urls;
mod wire;

pub use assignment::{
    AssignmentStore, MAX_DOCUMENT_BYTES, PlannerFence, StoredDocument, Swap, Swapped,
};
pub use async_trait::async_trait;
pub use backend::{Backend, Executor, Task};
pub use backoff::Backoff;
pub use bus::{
    BadFrame, Capabilities, ClusterBus, Cursor, Feed, FeedEvent, Frame, FrameKind, Gap, GapCause,
    NotDurable, Payload, Start,
};
pub use bytes::Bytes;
pub use checkpoint::{
    Checkpoint, CheckpointStore, Load, MAX_POSITION_BYTES, Position, Save, StoredCheckpoint,
};
pub use document::{
    BadDocument, DOCUMENT_FORMAT, Document, Evidence, IllegalStep, Layout, MAX_SHARDS,
    MEMBER_FORMAT, MemberIndex, MemberLife, Mismatch, Slot,
};
pub use errors::{
    AssignmentError, BoxError, BusError, CheckpointError, ErrorKind, LockError, MembershipError,
    with_causes,
};
pub use excerpt::excerpt;
pub use frame::{FRAME_VERSION, FrameError, MAX_FRAME_OVERHEAD};
pub use guarantees::{Guarantee, GuaranteeReport, Guarantees};
pub use guard::{Lease, LeaseGuard, Lost, LostCause, ShardGuard};
pub use known::{GroupNews, KnownMembers, KnownSince};
pub use lock::{Acquisition, Claim, Holder, LockBackend, LockCapabilities, Release, Renewal};
pub use member::{
    EndReason, Eviction, Heartbeat, HeartbeatOutcome, Join, Joined, KeyspaceReport, Leave,
    MAX_MEMBERS, MAX_METADATA_BYTES, Member, MemberState, MembershipStore, Profile, Report,
    Snapshot, TOMBSTONE_RETENTION, Versions,
};
pub use names::{
    BadName, Group, Key, Keyspace, MAX_NAME_BYTES, MAX_SCOPED_BYTES, MemberId, MemoryId, StoreId,
    check_name, scoped,
};
pub use numbers::{
    ClaimId, Epoch, FencingToken, Incarnation, Instance, NUMBER_LIMIT, ShardId, Version,
    next_number,
};
pub use requests::{BadRequest, check_key, check_keyspace, check_member, check_ttl};
pub use routing::{Routing, TEST_VECTORS, TestVector};
pub use strategy::{Candidate, PlacementInput, Rendezvous, Sticky, Strategy};
pub use time::{Clock, Moment};
pub use topic::Topic;
pub use urls::{end_of_login, has_stray_question_mark, percent_decoded, without_passwords};
pub use wire::WireError;

use renamed::renamed;

renamed!(
    assignment::PlannerFence as Lead,
    "renamed to `PlannerFence`"
);
renamed!(guard::LeaseGuard as Held, "renamed to `LeaseGuard`");
renamed!(guard::ShardGuard as HeldShard, "renamed to `ShardGuard`");
renamed!(
    member::HeartbeatOutcome as Beat,
    "renamed to `HeartbeatOutcome`"
);

#[deprecated(note = "renamed to `NotDurable`")]
#[doc(hidden)]
pub type KeepsNothing = NotDurable;
#[deprecated(note = "renamed to `MemberLife`")]
#[doc(hidden)]
pub type Life = (MemberId, Incarnation);
#[deprecated(note = "renamed to `GuaranteeReport`")]
#[doc(hidden)]
pub type Finding = GuaranteeReport;
#[deprecated(note = "renamed to `PlacementInput`")]
#[doc(hidden)]
pub type Question<'a> = PlacementInput<'a>;
