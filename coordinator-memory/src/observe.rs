//! Callbacks that let a test watch store events as they happen.

use std::fmt;
use std::sync::Arc;

use coordinator_core::{
    Group, Holder, Incarnation, Key, Keyspace, Member, MemberId, MemberState, Moment, Snapshot,
    StoredDocument,
};

use crate::history::Entry;
use crate::store_data::StoreData;

/// An event and a view of the store immediately after it. See
/// [`MemoryStoreBuilder::observer`](crate::MemoryStoreBuilder::observer).
pub struct Observed<'a> {
    entry: &'a Entry,
    data: &'a StoreData,
    now: Moment,
}

impl<'a> Observed<'a> {
    pub(crate) fn new(entry: &'a Entry, data: &'a StoreData, now: Moment) -> Self {
        Self { entry, data, now }
    }

    /// Returns the event.
    pub fn entry(&self) -> &'a Entry {
        self.entry
    }

    /// Returns a group's members, including tombstones.
    pub fn members(&self, group: &Group) -> Snapshot {
        self.data.snapshot(group, self.now)
    }

    /// Returns an incarnation of a member, or `None` if the store has no record of it.
    pub fn member(&self, group: &Group, id: &MemberId, incarnation: Incarnation) -> Option<Member> {
        self.data.groups.get(group)?.member(id, incarnation, self.now)
    }

    /// Returns whether an incarnation is live, or `None` if the store has no record of it.
    pub fn lives(&self, group: &Group, id: &MemberId, incarnation: Incarnation) -> Option<bool> {
        let record = self.member(group, id, incarnation)?;
        Some(matches!(record.state, MemberState::Live { .. }))
    }

    /// Returns a keyspace's assignment.
    pub fn assignment(&self, group: &Group, keyspace: &Keyspace) -> Option<StoredDocument> {
        self.data.document(group, keyspace)
    }

    /// Returns the current holder of a lease.
    pub fn holder(&self, key: &Key) -> Option<Holder> {
        self.data.holder(key, self.now)
    }
}

impl fmt::Debug for Observed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Observed").field(self.entry).finish()
    }
}

#[derive(Clone)]
pub(crate) struct Observer(pub(crate) Arc<dyn Fn(&Observed<'_>) + Send + Sync>);

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}
