//! The [`MembershipStore`] trait and its request and response types.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use async_trait::async_trait;

use crate::errors::MembershipError;
use crate::guarantees::Guarantees;
use crate::names::{Group, Keyspace, MemberId, MemoryId, StoreId};
use crate::numbers::{Epoch, Incarnation, Instance, ShardId, Version};
use crate::ttl::MAX_TTL;

/// The maximum number of members in a group.
// See S10.
pub const MAX_MEMBERS: usize = 4_096;
/// The maximum combined size of a member's metadata keys and values, in bytes.
pub const MAX_METADATA_BYTES: usize = 16 * 1024;
/// The minimum time a store keeps a tombstone.
pub const TOMBSTONE_RETENTION: Duration = Duration::from_hours(1);

/// Information that a member publishes about itself and can update at any time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Profile {
    /// Free-form key-value pairs, such as an address or a version.
    pub metadata: BTreeMap<String, String>,
    /// The member's zone. The planner uses zones to break ties when placing shards.
    pub zone: Option<String>,
    /// The member's relative share of the shards. A member with weight 0 gets none.
    pub weight: u32,
    /// The keyspaces the member currently serves.
    pub keyspaces: BTreeSet<Keyspace>,
    /// The newest document format the member can read. Nodes advertise
    /// [`MEMBER_FORMAT`](crate::MEMBER_FORMAT).
    #[cfg_attr(feature = "serde", serde(skip))]
    pub format: u16,
}

impl Profile {
    /// Creates a profile with weight 1, format 1, and no metadata, zone or keyspaces.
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

/// A member's progress in applying a keyspace's assignment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceReport {
    /// The newest epoch the member has acted on. The store never lets this decrease.
    pub seen: Epoch,
    /// Shards revoked at or before `seen` whose work is still running, and shards whose work has
    /// stalled.
    pub draining: BTreeSet<ShardId>,
}

/// A heartbeat's shard reports, one for each keyspace the member serves or still owns shards in.
pub type Report = BTreeMap<Keyspace, KeyspaceReport>;

/// A request to join a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Join {
    /// The group to join.
    pub group: Group,
    /// The member's name.
    pub id: MemberId,
    /// The member's process instance.
    pub instance: Instance,
    /// Whether the name is static, meaning that the member keeps it across restarts.
    pub fixed: bool,
    /// How long the member stays live without a heartbeat, measured on the store's clock.
    pub ttl: Duration,
    /// The member's profile.
    pub profile: Profile,
    /// The highest incarnation the caller has seen for this name.
    // See K1.
    pub floor: Option<Incarnation>,
}

impl Join {
    /// Creates a request with an empty profile and a non-static name.
    pub fn new(group: Group, id: MemberId, instance: Instance, ttl: Duration) -> Self {
        Self { group, id, instance, fixed: false, ttl, profile: Profile::new(), floor: None }
    }
}

/// The result of [`MembershipStore::join`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// The instance has joined.
    Member {
        /// The member's incarnation, which identifies this period of membership.
        incarnation: Incarnation,
        /// The store identity. See [`HeartbeatOutcome::Alive`].
        memory: MemoryId,
        /// All members, including the new one.
        snapshot: Snapshot,
    },
    /// Another live instance is using this name. Retry when its membership is due to expire. If its
    /// `beat` has increased by then, two running processes have the same name.
    Taken(Box<Member>),
}

/// A request to extend a membership.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The group.
    pub group: Group,
    /// The member.
    pub id: MemberId,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// The sequence number. A heartbeat has no effect unless this is the highest the store has
    /// seen.
    pub beat: u64,
    /// How long the member should stay live after this heartbeat, measured on the store's clock.
    pub ttl: Duration,
    /// The versions the member already has. The response includes a snapshot only if these versions
    /// are out of date.
    pub known: Versions,
    /// Whether to return a snapshot even if only reports have changed. Planners set this.
    pub wants_reports: bool,
    /// The profile, if it has changed since the last successful heartbeat.
    pub profile: Option<Profile>,
    /// The member's progress in applying shard assignments.
    pub report: Report,
}

impl Heartbeat {
    /// Creates a heartbeat with no known versions or reports.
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

/// The result of [`MembershipStore::heartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The membership was extended by another TTL.
    Alive {
        /// The store identity. If it changes, the store may have lost data.
        // See S12.
        memory: MemoryId,
        /// A new snapshot, if the caller's copy is out of date.
        news: Option<Snapshot>,
    },
    /// This incarnation has ended. Join again.
    Expired,
    /// The planner has evicted this incarnation. Stop all work, then rejoin.
    Evicted,
}

/// The result of [`MembershipStore::leave`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leave {
    /// The member has left.
    Left,
    /// This incarnation had already ended or never existed.
    NotLive,
}

/// The result of [`MembershipStore::evict`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// The member's heartbeats will now be rejected. The member becomes due when its current TTL
    /// runs out.
    Marked,
    /// The store had no record of the member, so it created one. The new record is marked as
    /// evicted and becomes due after `max_ttl`.
    // See G7.
    Entered,
    /// The membership had already ended.
    Ended,
}

/// A group's version counters. Routine heartbeats don't change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Versions {
    /// Increases on every join, leave, tombstone, eviction and profile change.
    pub members: Version,
    /// Increases whenever a report changes.
    pub reports: Version,
}

/// All members of a group, including retained tombstones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The group's versions when the snapshot was taken.
    pub versions: Versions,
    /// Live, due and ended members, sorted by id and incarnation.
    pub members: Vec<Member>,
}

impl Snapshot {
    /// Iterates over the members that were live when the snapshot was taken.
    pub fn live(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| matches!(member.state, MemberState::Live { .. }))
    }

    /// Returns the record for the given incarnation.
    pub fn get(&self, id: &MemberId, incarnation: Incarnation) -> Option<&Member> {
        self.members.iter().find(|member| member.id == *id && member.incarnation == incarnation)
    }
}

/// One incarnation of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Member {
    /// The member's name.
    pub id: MemberId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The member's process instance.
    pub instance: Instance,
    /// Whether the name is static.
    pub fixed: bool,
    /// The TTL.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "ttl_seconds", serialize_with = "crate::time::serialize_seconds")
    )]
    pub ttl: Duration,
    /// The member's heartbeat sequence number as of the last change to the record. Routine
    /// heartbeats may not be reflected here.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub beat: u64,
    /// Whether the member is live.
    pub state: MemberState,
    /// Whether a member that is reported as live may have died long ago. See
    /// [`Holder::unconfirmed`](crate::Holder::unconfirmed).
    pub unconfirmed: bool,
    /// The profile.
    pub profile: Profile,
    /// The member's progress in applying shard assignments.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub report: Report,
}

impl Member {
    /// Creates a newly joined member with an empty profile.
    pub fn new(id: MemberId, incarnation: Incarnation, instance: Instance, ttl: Duration) -> Self {
        Self {
            id,
            incarnation,
            instance,
            fixed: false,
            ttl,
            beat: 0,
            state: MemberState::Live { expires_in: ttl, evicted: false },
            unconfirmed: false,
            profile: Profile::new(),
            report: Report::new(),
        }
    }
}

/// A member's liveness at the time the store responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize),
    serde(tag = "status", rename_all = "snake_case")
)]
pub enum MemberState {
    /// The member's TTL hasn't elapsed yet.
    Live {
        /// The time until the membership expires. The store doesn't send expiry notifications, so
        /// callers need their own timer.
        #[cfg_attr(
            feature = "serde",
            serde(
                rename = "expires_in_seconds",
                serialize_with = "crate::time::serialize_seconds"
            )
        )]
        expires_in: Duration,
        /// Whether the member has been evicted and can no longer extend its TTL.
        evicted: bool,
    },
    /// The member's TTL has elapsed, but the store hasn't created its tombstone yet.
    Due,
    /// The incarnation has ended permanently.
    Ended {
        /// How long ago it ended.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "ago_seconds", serialize_with = "crate::time::serialize_seconds")
        )]
        ago: Duration,
        /// Why it ended.
        reason: EndReason,
        /// How many incarnations of this id expired or died in the preceding ten minutes, including
        /// this one.
        flaps: u32,
    },
}

/// Why a membership ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum EndReason {
    /// The member left.
    Left,
    /// The member sent no heartbeat within its TTL.
    Expired,
    /// The planner evicted the member.
    Evicted,
    /// The store detected that the member's process died.
    Died,
}

/// Tracks the members of each group and their liveness.
///
/// # Contract
/// 1. A member is live for one TTL after its join or last heartbeat, as measured by the store's
///    clock, and then becomes *due*. A due or ended incarnation is never revived: its heartbeats
///    return `Expired`, unless it was evicted (clause 6). All processes share the store's clock and
///    see the same members. Work can outlive the async runtime on which the store was connected, so
///    any liveness signal must stay active until the last `Arc` to this object is dropped. Every
///    shard guard holds such an `Arc`, and the last one may be dropped on any thread, even outside
///    a runtime.
/// 2. The incarnation numbers for a member id strictly increase, even across restarts and data
///    loss. A new incarnation number is never lower than the store's current timestamp in
///    milliseconds. During a quarantine, a delayed `join` with an outdated floor may get a lower
///    number than one that the store has lost. The member never uses that incarnation.
/// 3. Repeating `join` with the id and instance of a live member returns the same incarnation. If
///    another live instance has the name, `join` returns `Taken`. Otherwise it starts a new
///    incarnation, even for the same instance, and tombstones any due predecessor. The tombstone's
///    reason is `Evicted` after an eviction, and `Expired` otherwise.
/// 4. A heartbeat has no effect unless its `beat` is higher than the last one. `seen` never
///    decreases, and `draining` always comes from the newest heartbeat.
/// 5. `leave` tombstones a live incarnation immediately. For a due, ended or unknown incarnation,
///    it returns `NotLive` and changes nothing, so a due member stays due.
/// 6. After `evict`, heartbeats return `Evicted`, even once the incarnation is due. The incarnation
///    doesn't become due until the TTL of its last accepted heartbeat has elapsed. A missing record
///    doesn't prove that a membership has ended, so if there is no record, `evict` creates one that
///    is marked as evicted and becomes due after `max_ttl`.
/// 7. Versions increase only as described in [`Versions`]. A heartbeat returns a snapshot if and
///    only if the caller's members version is out of date, or `wants_reports` is set and the
///    caller's reports version is out of date.
/// 8. Tombstones are kept for at least [`TOMBSTONE_RETENTION`], and their age is measured on the
///    store's clock. For tombstones that no document refers to, the store only needs to keep the
///    newest [`MAX_MEMBERS`]. A tombstone's report may be discarded. A store with limited space may
///    delete older tombstones and due members early, which can delay a takeover by its maximum
///    TTL. This may also increase the members version.
/// 9. Groups are independent of each other.
/// 10. The store's identity changes after data loss. During the quarantine, members can join and
///     send heartbeats, but no membership is treated as ended. Heartbeats from unknown members
///     return `Expired`. Joining with a static name and no floor returns `Quarantined`, because the
///     store may have lost a higher incarnation of that name.
/// 11. A request is `Rejected` if it has a malformed name or an out-of-range TTL, or would exceed
///     [`MAX_MEMBERS`] or [`MAX_METADATA_BYTES`]. Every live record counts toward the member limit,
///     including those marked or created by `evict`.
/// 12. `changed` is only a hint and may return spuriously.
///
/// # Fencing
/// A snapshot may be stale by the time it arrives. Exclusive ownership is enforced by a
/// compare-and-swap on the assignment, which is kept in the same store.
///
/// # Ordering
/// Calls on one group are linearizable. There is no ordering across groups.
///
/// # Cancel safety
/// `changed` and `snapshot` are cancel safe. Any other call may still take effect after it is
/// dropped.
///
/// # Errors
/// `Taken`, `Expired` and `Evicted` are normal outcomes and are returned as `Ok`.
// See G1, K1, S3, G7 and I2.
#[async_trait]
pub trait MembershipStore: Send + Sync + 'static {
    /// `async fn join(&self, join: &Join) -> Result<Joined, MembershipError>`
    ///
    /// Starts a new incarnation of a member.
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError>;

    /// `async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError>`
    ///
    /// Extends the membership to a full TTL from now.
    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError>;

    /// `async fn leave(&self, group, id, incarnation) -> Result<Leave, MembershipError>`
    ///
    /// Ends an incarnation. Nodes call this once all its work has stopped.
    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError>;

    /// `async fn evict(&self, group, id, incarnation) -> Result<Eviction, MembershipError>`
    ///
    /// Evicts an incarnation, so that its future heartbeats are rejected.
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
    /// Waits until the versions may differ from `known`.
    ///
    /// This method is cancel safe and may return spuriously. After a spurious wakeup, the node
    /// waits 10% of the TTL before the next call. Implementations should therefore check the
    /// versions before returning, provided that the check is cheap. The default implementation
    /// never returns.
    async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError> {
        let _ = (group, known);
        pending().await
    }

    /// Identifies the store and its namespace.
    fn store(&self) -> StoreId;

    /// Returns the guarantees detected for this store.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }

    /// Returns the namespace's `max_ttl`, which defaults to 30 s. Nodes reject longer TTLs without
    /// contacting the store.
    // See I4.
    fn ttl_limit(&self) -> Duration {
        MAX_TTL
    }
}
