//! The store for the members of a group, with its requests and answers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use async_trait::async_trait;

use crate::errors::MembershipError;
use crate::guarantees::Guarantees;
use crate::names::{Group, Keyspace, MemberId, MemoryId, StoreId};
use crate::numbers::{Epoch, Incarnation, Instance, ShardId, Version};
use crate::trust::MAX_TTL;

/// The most members a group can have (rule S10).
pub const MAX_MEMBERS: usize = 4_096;
/// The largest metadata of a member, in bytes of keys and values together.
pub const MAX_METADATA_BYTES: usize = 16 * 1024;
/// The least time for which a tombstone is kept.
pub const TOMBSTONE_RETENTION: Duration = Duration::from_hours(1);

/// The data that a member publishes about itself, and may change at any time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// Free text, for people and programs: an address, a version, ….
    pub metadata: BTreeMap<String, String>,
    /// The zone in which it runs. Among equal members, the planner spreads shards over zones.
    pub zone: Option<String>,
    /// Its share of the shards, relative to the others'. With zero it takes none.
    pub weight: u32,
    /// The keyspaces that it serves now.
    pub keyspaces: BTreeSet<Keyspace>,
    /// The newest format of documents that it can read. Nodes announce
    /// [`MEMBER_FORMAT`](crate::MEMBER_FORMAT).
    pub format: u16,
}

impl Profile {
    /// A profile of weight 1, without metadata, zone or keyspaces, and with the first document
    /// format.
    pub fn new() -> Self {
        Self {
            metadata: BTreeMap::new(),
            zone: None,
            weight: 1,
            keyspaces: BTreeSet::new(),
            format: 1,
        }
    }
}

impl Default for Profile {
    fn default() -> Self {
        Self::new()
    }
}

/// How far a member has followed the assignment of one keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceReport {
    /// The newest epoch that the member has acted on. A store never lets it go back.
    pub seen: Epoch,
    /// The shards that were revoked at or before `seen`, and on which work still runs.
    pub draining: BTreeSet<ShardId>,
}

/// The part of a heartbeat about shards: one report for each keyspace that the member serves, or of
/// which it still has shards.
pub type Report = BTreeMap<Keyspace, KeyspaceReport>;

/// A request to become a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Join {
    /// The group to join.
    pub group: Group,
    /// The name of the new member.
    pub id: MemberId,
    /// The instance that joins.
    pub instance: Instance,
    /// Whether the name is static: it belongs to this member for ever, also after a restart.
    pub fixed: bool,
    /// How long the member is live without a heartbeat, by the store's clock.
    pub ttl: Duration,
    /// The profile of the member.
    pub profile: Profile,
    /// The highest incarnation of this name that the caller has seen (K1).
    pub floor: Option<Incarnation>,
}

impl Join {
    /// A request with an empty profile, under a name that is not static.
    pub fn new(group: Group, id: MemberId, instance: Instance, ttl: Duration) -> Self {
        Self {
            group,
            id,
            instance,
            fixed: false,
            ttl,
            profile: Profile::new(),
            floor: None,
        }
    }
}

/// The answer to [`MembershipStore::join`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// The instance is a member.
    Member {
        /// The incarnation of the member. It identifies the time from this join to its end.
        incarnation: Incarnation,
        /// The store identity: see [`HeartbeatOutcome::Alive`].
        memory: MemoryId,
        /// All members, including the new one.
        snapshot: Snapshot,
    },
    /// Another live instance has this name. Ask again after its end. If its `beat` has grown by
    /// then, the name is used twice.
    Taken(Box<Member>),
}

/// A heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The group.
    pub group: Group,
    /// The member.
    pub id: MemberId,
    /// The incarnation that is alive.
    pub incarnation: Incarnation,
    /// Rises with each heartbeat. A heartbeat changes nothing unless its number is higher than all
    /// that the store has seen.
    pub beat: u64,
    /// How long the member is live from now on, by the store's clock.
    pub ttl: Duration,
    /// The versions that the member knows. The answer has a snapshot only if there are newer ones.
    pub known: Versions,
    /// Whether the answer has a snapshot also if only reports have changed. Planners need that.
    pub wants_reports: bool,
    /// The profile, if it has changed since the last answered heartbeat.
    pub profile: Option<Profile>,
    /// How far the member has followed the assignments.
    pub report: Report,
}

impl Heartbeat {
    /// A heartbeat without known versions and reports.
    pub fn new(
        group: Group,
        id: MemberId,
        incarnation: Incarnation,
        beat: u64,
        ttl: Duration,
    ) -> Self {
        Self {
            group,
            id,
            incarnation,
            beat,
            ttl,
            known: Versions::default(),
            wants_reports: false,
            profile: None,
            report: Report::new(),
        }
    }
}

/// The answer to [`MembershipStore::heartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The member is live for another TTL.
    Alive {
        /// The store identity. If it has changed, the store may have lost data (S12).
        memory: MemoryId,
        /// All members, if there is a change that the member wants to know.
        news: Option<Snapshot>,
    },
    /// This incarnation has ended. Join again.
    Expired,
    /// The planner has evicted this incarnation. Stop all work, then join again.
    Evicted,
}

/// The answer to [`MembershipStore::leave`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leave {
    /// The member has left.
    Left,
    /// This incarnation had ended already, or never existed.
    NotLive,
}

/// The answer to [`MembershipStore::evict`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// Its heartbeats are refused from now on. It is due when its last TTL has passed.
    Marked,
    /// The store had no record of the member, and has created one that is due after `max_ttl` (G7).
    Entered,
    /// The member had ended already.
    Ended,
}

/// The versions of a snapshot. Ordinary heartbeats change neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Versions {
    /// Grows on a join, leave, tombstone or eviction, and on a change of a profile.
    pub members: Version,
    /// Grows on a change of a report.
    pub reports: Version,
}

/// All members of a group, including the tombstones that are still kept.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The versions of this state.
    pub versions: Versions,
    /// Live, due and ended members, sorted by id and incarnation.
    pub members: Vec<Member>,
}

impl Snapshot {
    /// The members that are live, by the store's clock at the answer.
    pub fn live(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| matches!(member.state, MemberState::Live { .. }))
    }

    /// The record of one incarnation of a member.
    pub fn get(&self, id: &MemberId, incarnation: Incarnation) -> Option<&Member> {
        self.members
            .iter()
            .find(|member| member.id == *id && member.incarnation == incarnation)
    }
}

/// The record of one incarnation of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The name.
    pub id: MemberId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The instance.
    pub instance: Instance,
    /// Whether the name is static.
    pub fixed: bool,
    /// The TTL.
    pub ttl: Duration,
    /// The number of its last heartbeat, as of the last change of the record. Ordinary heartbeats
    /// are not reported.
    pub beat: u64,
    /// Whether the member is live.
    pub state: MemberState,
    /// The profile.
    pub profile: Profile,
    /// How far the member has followed the assignments.
    pub report: Report,
}

impl Member {
    /// A live member that has just joined, with an empty profile.
    pub fn new(id: MemberId, incarnation: Incarnation, instance: Instance, ttl: Duration) -> Self {
        Self {
            id,
            incarnation,
            instance,
            fixed: false,
            ttl,
            beat: 0,
            state: MemberState::Live {
                expires_in: ttl,
                evicted: false,
            },
            profile: Profile::new(),
            report: Report::new(),
        }
    }
}

/// Whether a member is live, by the store's clock at the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// Its TTL has not passed.
    Live {
        /// The rest of the TTL. The store does not report when it has passed, so set a timer.
        expires_in: Duration,
        /// Whether the member was evicted. Its heartbeats are refused, so this is its last TTL.
        evicted: bool,
    },
    /// Its TTL has passed, but the store has not recorded its end yet.
    Due,
    /// It has ended, and never comes back.
    Ended {
        /// How long ago it has ended.
        ago: Duration,
        /// How it has ended.
        reason: EndReason,
        /// How many incarnations of this id expired within the ten minutes before, including this
        /// one.
        flaps: u32,
    },
}

/// How a member has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndReason {
    /// It left.
    Left,
    /// It sent no heartbeat for its TTL.
    Expired,
    /// The planner has evicted it.
    Evicted,
    /// The store has noticed the death of its process.
    Died,
}

/// Keeps the members of groups, and notices when they end.
///
/// # Contract
/// 1. A member is live for its TTL from its join or last heartbeat, by the store's clock. Then it
///    is due. A due or ended incarnation never comes back: its heartbeat is `Expired` (rule G1),
///    unless it was evicted (clause 6). All processes share that clock and the members.
///    Work may outlive the async runtime on which the store was connected. So any evidence that a
///    member's process is alive must last until the last `Arc` of this object is dropped. Each
///    guard of a shard holds one. The last one may be dropped on any thread, without a runtime.
/// 2. The incarnations of one id strictly increase, through restart and data loss (K1). A new
///    one is at least the store's clock in milliseconds.
/// 3. If one (id, instance) calls `join` twice while it is live, the incarnation stays the same. If
///    another live instance has the name, `join` is `Taken`. If the name is free or its member is
///    due, the old incarnation becomes a tombstone and a new one begins, also for the same
///    instance. The reason in the tombstone is `Evicted` after an eviction, else `Expired`.
/// 4. A heartbeat with a `beat` no higher than the last one changes nothing. `seen` never goes
///    back. `draining` is taken only from the newest heartbeat (S3).
/// 5. `leave` ends the incarnation at once. It is a tombstone from then on. `leave` of a due, ended
///    or unknown incarnation is `NotLive` and changes nothing: a due one stays due.
/// 6. After `evict` the heartbeats of that incarnation are `Evicted`. It is due when the TTL of its
///    last accepted heartbeat has passed, not before. If there is no record, one is created as
///    evicted and due `max_ttl` later, because a missing record does not prove an end (G7). The
///    heartbeat of an incarnation that is both evicted and due is `Evicted`.
/// 7. The versions grow as [`Versions`] says, and for no other reason. An answer has a snapshot if,
///    and only if, the caller does not know the newest version of the members or, if it wants
///    reports, of those.
/// 8. Tombstones are kept for [`TOMBSTONE_RETENTION`] at least. The store measures how long ago
///    they ended by its own clock. Of those that no document names, only the newest [`MAX_MEMBERS`]
///    need be kept. A tombstone may lose its report.
/// 9. Groups are independent of each other.
/// 10. A store that lost its data has another identity. During its quarantine members can
///     join and send heartbeats, but none is counted as ended (I2). A member that the store does
///     not know is `Expired`. A join under a static name without a floor is `Quarantined`, because
///     the store may have lost a higher incarnation of that name (K1).
/// 11. A malformed name, a TTL out of bounds, a group of over [`MAX_MEMBERS`], or metadata over
///     [`MAX_METADATA_BYTES`] is `Rejected`. Every live record counts as a member, also one that
///     `evict` marked or created.
/// 12. `changed` is a hint. It may return at any time, for no reason.
///
/// # Fencing
/// A snapshot shows the past. Work that must not overlap is protected by the swap of the
/// assignment, in the same store.
///
/// # Ordering
/// Calls on one group are linearizable. Nothing is promised across groups.
///
/// # Cancel safety
/// Not cancel safe, except for `changed` and `snapshot`: a dropped call may still take effect.
///
/// # Errors
/// An error means that there was no answer.
#[async_trait]
pub trait MembershipStore: Send + Sync + 'static {
    /// `async fn join(&self, join: &Join) -> Result<Joined, MembershipError>`
    ///
    /// Begins a new incarnation of a member.
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError>;

    /// `async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError>`
    ///
    /// Keeps the member live for a full TTL from now.
    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError>;

    /// `async fn leave(&self, group, id, incarnation) -> Result<Leave, MembershipError>`
    ///
    /// Ends an incarnation. Sent when all its work has stopped.
    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError>;

    /// `async fn evict(&self, group, id, incarnation) -> Result<Eviction, MembershipError>`
    ///
    /// Evicts an incarnation: its heartbeats are refused from now on.
    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, MembershipError>;

    /// `async fn snapshot(&self, group: &Group) -> Result<Snapshot, MembershipError>`
    ///
    /// Reads all members.
    async fn snapshot(&self, group: &Group) -> Result<Snapshot, MembershipError>;

    /// `async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError>`
    ///
    /// Waits until the versions may differ from `known`. A hint. Cancel safe. The default never
    /// returns. After a hint without a change, the runtime waits for a tenth of a TTL before it
    /// calls this again. So compare the versions before you return, if that costs little.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError> {
        let _ = (group, known);
        pending().await
    }

    /// Identifies the store and its namespace.
    fn store(&self) -> StoreId;

    /// The guarantees that the store was found to give.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }

    /// The longest TTL that the store accepts, which is the namespace's `max_ttl` (I4). Nodes reject
    /// a longer one without asking the store. 30 s by default.
    fn ttl_limit(&self) -> Duration {
        MAX_TTL
    }
}
