//! The data of the store, which a replica copies.

use std::collections::BTreeMap;

use coordinator_core::rules::{AssignmentRecord, CheckpointRecord, GroupRecord, LeaseRecord};
use coordinator_core::{
    Group, Holder, Key, Keyspace, Moment, ShardId, Snapshot, StoredDocument, Version, Versions,
};

use crate::time::millis;

/// Leases are swept when their number has doubled since the last sweep, and is at least this.
const MIN_SWEEP: usize = 1024;

/// The records of the store, which a replica copies.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoreData {
    leases: BTreeMap<Key, LeaseRecord>,
    sweep_at: usize,
    pub(crate) groups: BTreeMap<Group, GroupRecord>,
    /// Higher than every version that was reported before the last data loss.
    version_floor: Version,
    pub(crate) assignments: BTreeMap<(Group, Keyspace), AssignmentRecord>,
    pub(crate) checkpoints: BTreeMap<(Group, Keyspace, ShardId), CheckpointRecord>,
}

impl StoreData {
    pub(crate) fn lease(&mut self, key: &Key, now: Moment) -> &mut LeaseRecord {
        if self.leases.len() >= self.sweep_at.max(MIN_SWEEP) {
            self.leases.retain(|_, lease| !lease.is_obsolete(now));
            self.sweep_at = self.leases.len() * 2;
        }
        self.leases.entry(key.clone()).or_default()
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
        let record = self.groups.get(group);
        record.map_or_else(Snapshot::default, |record| record.snapshot(now))
    }

    pub(crate) fn versions(&self, group: &Group) -> Versions {
        let record = self.groups.get(group);
        record.map(GroupRecord::versions).unwrap_or_default()
    }

    pub(crate) fn document(&self, group: &Group, keyspace: &Keyspace) -> Option<StoredDocument> {
        let key = (group.clone(), keyspace.clone());
        self.assignments.get(&key)?.load()
    }

    /// Takes the place of `former` after a data loss. The versions rise above all that were
    /// reported, so a member that knows a lost version still notices the change.
    pub(crate) fn succeed(&mut self, former: &Self, now: Moment) {
        let reported = former.groups.values().map(GroupRecord::versions);
        let reported = reported
            .map(|it| it.members.max(it.reports))
            .fold(former.version_floor, Ord::max);
        self.version_floor = Version::new((reported.get() + 1).max(millis(now)));
        for group in self.groups.values_mut() {
            group.raise_versions(self.version_floor);
        }
        self.leases
            .values_mut()
            .for_each(LeaseRecord::mark_inherited);
    }
}

/// A copy of the store's data at one moment: see [`MemoryStore::replica`].
///
/// [`MemoryStore::replica`]: crate::MemoryStore::replica
#[derive(Debug, Clone)]
pub struct Replica(pub(crate) StoreData);
