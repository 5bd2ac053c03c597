//! The part of the store's state that is replicated.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, GroupRecord, LeaseRecord, TimedRecord,
};
use coordinator_core::{
    FencingToken, Group, Holder, Key, Keyspace, Moment, ShardId, Snapshot, StoredDocument, Version,
    Versions,
};

use crate::log::Log;
use crate::time::millis;

/// A point in the store's history (I10).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WritePosition {
    /// The number of the store identity.
    pub(crate) identity: u64,
    /// The number of writes that have opened or extended a trust window.
    pub(crate) writes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CheckpointKey {
    pub(crate) group: Group,
    pub(crate) keyspace: Keyspace,
    pub(crate) shard: ShardId,
}

impl CheckpointKey {
    pub(crate) fn new(group: &Group, keyspace: &Keyspace, shard: ShardId) -> Self {
        Self { group: group.clone(), keyspace: keyspace.clone(), shard }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct StoreData {
    pub(crate) position: WritePosition,
    /// The operator's promise. It is part of the data, so an emptied store forgets it (I10).
    pub(crate) is_lossless: bool,
    leases: BTreeMap<Key, LeaseRecord>,
    /// The highest token of any deleted lease record (K3).
    pub(crate) high_water: FencingToken,
    pub(crate) groups: BTreeMap<Group, GroupRecord>,
    /// A lower bound for versions, higher than any version reported before the last data loss.
    version_floor: Version,
    pub(crate) assignments: BTreeMap<(Group, Keyspace), AssignmentRecord>,
    pub(crate) checkpoints: BTreeMap<CheckpointKey, CheckpointRecord>,
    pub(crate) log: Log,
}

impl StoreData {
    pub(crate) fn lease(&mut self, key: &Key) -> &mut LeaseRecord {
        self.leases.entry(key.clone()).or_default()
    }

    /// Deletes the lease records that match. Returns their keys and last tokens.
    pub(crate) fn remove_leases(
        &mut self,
        matches: impl Fn(&Key, &LeaseRecord) -> bool,
    ) -> Vec<(Key, FencingToken)> {
        let removed: Vec<_> = self
            .leases
            .extract_if(.., |key, lease| matches(key, lease))
            .map(|(key, lease)| (key, lease.token()))
            .collect();
        for (_, token) in &removed {
            self.high_water = self.high_water.max(*token);
        }
        removed
    }

    pub(crate) fn highest_token(&self) -> FencingToken {
        self.leases.values().map(LeaseRecord::token).fold(self.high_water, Ord::max)
    }

    /// Caps every expiry at one TTL from now after the clock is set back (R3).
    pub(crate) fn clamp_to(&mut self, now: Moment, max_ttl: Duration) {
        for lease in self.leases.values_mut() {
            lease.clamp_to(now, max_ttl);
        }
        for group in self.groups.values_mut() {
            group.clamp_to(now, max_ttl);
        }
    }

    pub(crate) fn group(&mut self, group: &Group) -> &mut GroupRecord {
        let record = self.groups.entry(group.clone()).or_default();
        record.raise_versions(self.version_floor);
        record
    }

    pub(crate) fn holder(&self, key: &Key, now: Moment) -> Option<Holder> {
        self.leases.get(key)?.holder(now)
    }

    pub(crate) fn holders(&self, prefix: &Key, now: Moment) -> BTreeMap<Key, Holder> {
        self.leases
            .range(prefix..)
            .take_while(|(key, _)| key.as_str().starts_with(prefix.as_str()))
            .filter_map(|(key, lease)| Some((key.clone(), lease.holder(now)?)))
            .collect()
    }

    pub(crate) fn snapshot(&self, group: &Group, now: Moment) -> Snapshot {
        self.groups.get(group).map_or_else(Snapshot::default, |record| record.snapshot(now))
    }

    pub(crate) fn versions(&self, group: &Group) -> Versions {
        self.groups.get(group).map_or_default(GroupRecord::versions)
    }

    pub(crate) fn document(&self, group: &Group, keyspace: &Keyspace) -> Option<StoredDocument> {
        self.assignments.get(&(group.clone(), keyspace.clone()))?.load()
    }

    /// Prepares this data to replace `former` after data loss. Raises versions above any previously
    /// reported, so members that saw a lost version still notice the change.
    pub(crate) fn take_over_from(&mut self, former: &Self, now: Moment) {
        let highest_reported = former
            .groups
            .values()
            .map(GroupRecord::versions)
            .map(|versions| versions.members.max(versions.reports))
            .fold(former.version_floor, Ord::max);
        self.version_floor = Version::new((highest_reported.get() + 1).max(millis(now)));
        for group in self.groups.values_mut() {
            group.raise_versions(self.version_floor);
        }
        self.log.last_number = self.log.last_number.max(former.log.last_number);
        for lease in self.leases.values_mut() {
            lease.mark_inherited();
        }
    }
}

/// A snapshot of the store's data, created by [`MemoryStore::replica`].
///
/// [`MemoryStore::replica`]: crate::MemoryStore::replica
#[derive(Debug, Clone)]
pub struct Replica(pub(crate) StoreData);
