//! The traits that a store implements for [`StoreAdapter`](super::StoreAdapter).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_core::__private::first_change;
use coordinator_core::{
    Acquisition, Checkpoint, CheckpointKeyspaces, Claim, Epoch, Eviction, FencingToken, Group,
    Guarantees, Heartbeat, HeartbeatOutcome, Holder, Incarnation, Join, Joined, Key, Keyspace,
    Leave, Load, LockCapabilities, MAX_DOCUMENT_BYTES, MemberId, MemoryId, NextChange,
    PlannerFence, Release, Renewal, Save, ShardId, Snapshot, StoreChange, StoreId, StoreStatus,
    StoreTime, StoredCheckpoint, StoredDocument, Swap, Swapped, Versions,
};
#[cfg(doc)]
use coordinator_core::{AssignmentStore, CheckpointStore, LockBackend, MembershipStore};

use crate::store_error::StoreError;

/// Store properties shared by all parts of a backend.
pub trait StoreInfo: Send + Sync + 'static {
    /// Identifies the store and the namespace.
    fn id(&self) -> StoreId;
    /// Returns the store's known guarantees.
    fn guarantees(&self) -> Guarantees;
    /// Returns the namespace's maximum TTL.
    fn max_ttl(&self) -> Duration;
}

/// The raw requests for a [`LockBackend`]. Each method has the same contract as the corresponding
/// method of that trait.
pub trait LeaseRequests: Send + Sync + 'static {
    /// See [`LockBackend::acquire`].
    fn acquire(
        &self,
        claim: &Claim,
    ) -> impl Future<Output = Result<Acquisition, StoreError>> + Send;
    /// See [`LockBackend::renew`].
    fn renew(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> impl Future<Output = Result<Renewal, StoreError>> + Send;
    /// See [`LockBackend::renew_with_identity`]. By default, it returns no identity.
    fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> impl Future<Output = Result<(Renewal, Option<MemoryId>), StoreError>> + Send {
        async move { Ok((self.renew(claim, token).await?, None)) }
    }
    /// See [`LockBackend::flush_renewals`].
    fn flush_renewals(&self) {}
    /// See [`LockBackend::release`].
    fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> impl Future<Output = Result<Release, StoreError>> + Send;
    /// See [`LockBackend::holder`].
    fn holder(&self, key: &Key) -> impl Future<Output = Result<Option<Holder>, StoreError>> + Send;
    /// See [`LockBackend::holders_of`]. Returns `None` (the default) if unsupported.
    fn holders_of(
        &self,
        _keys: &[Key],
    ) -> impl Future<Output = Result<Option<Vec<Option<Holder>>>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`LockBackend::vacate`]. By default, it skips every key.
    fn vacate(&self, keys: &[Key]) -> impl Future<Output = Result<Vec<bool>, StoreError>> + Send {
        async { Ok(vec![false; keys.len()]) }
    }
    /// See [`LockBackend::any_changed`]. By default, it calls [`Self::changed`] for each key.
    fn any_changed(&self, keys: &[Key]) -> impl Future<Output = Result<usize, StoreError>> + Send {
        first_change(keys.iter().map(|key| Box::pin(self.changed(key))).collect())
    }
    /// See [`LockBackend::wait_turn`]. By default, it never completes.
    fn wait_turn(&self, _claim: &Claim) -> impl Future<Output = Result<(), StoreError>> + Send {
        std::future::pending()
    }
    /// See [`LockBackend::changed`]. By default, it never completes.
    fn changed(&self, _key: &Key) -> impl Future<Output = Result<(), StoreError>> + Send {
        std::future::pending()
    }
    /// See [`LockBackend::alarm`]. By default, it never completes.
    fn alarm(
        &self,
        _claim: &Claim,
        _token: FencingToken,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        std::future::pending()
    }
    /// See [`LockBackend::store_status`]. Returns `None` (the default) if unsupported.
    fn store_status(&self) -> impl Future<Output = Result<Option<StoreStatus>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`LockBackend::change_store`]. Returns `None` (the default) if unsupported.
    fn change_store(
        &self,
        _change: StoreChange,
    ) -> impl Future<Output = Result<Option<()>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`LockBackend::capabilities`].
    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }
    /// See [`LockBackend::holders`]. Returns `None` (the default) if unsupported.
    fn holders(
        &self,
        _prefix: &Key,
    ) -> impl Future<Output = Result<Option<BTreeMap<Key, Holder>>, StoreError>> + Send {
        async { Ok(None) }
    }
}

/// The raw requests for a [`MembershipStore`]. Each method has the same contract as the
/// corresponding method of that trait.
pub trait MemberRequests: Send + Sync + 'static {
    /// See [`MembershipStore::join`].
    fn join(&self, join: &Join) -> impl Future<Output = Result<Joined, StoreError>> + Send;
    /// See [`MembershipStore::heartbeat`].
    fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
    ) -> impl Future<Output = Result<HeartbeatOutcome, StoreError>> + Send;
    /// See [`MembershipStore::leave`].
    fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> impl Future<Output = Result<Leave, StoreError>> + Send;
    /// See [`MembershipStore::evict`].
    fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> impl Future<Output = Result<Eviction, StoreError>> + Send;
    /// See [`MembershipStore::snapshot`].
    fn snapshot(&self, group: &Group) -> impl Future<Output = Result<Snapshot, StoreError>> + Send;
    /// See [`MembershipStore::changed`].
    fn changed(
        &self,
        group: &Group,
        known: Versions,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// The raw requests for an [`AssignmentStore`]. Each method has the same contract as the
/// corresponding method of that trait.
pub trait AssignmentRequests: Send + Sync + 'static {
    /// See [`AssignmentStore::load`].
    fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> impl Future<Output = Result<Option<StoredDocument>, StoreError>> + Send;
    /// See [`AssignmentStore::reload`]. The default implementation calls `load`.
    fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        _cached: &StoredDocument,
    ) -> impl Future<Output = Result<Option<StoredDocument>, StoreError>> + Send {
        self.load(group, keyspace)
    }
    /// See [`AssignmentStore::lead`].
    fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> impl Future<Output = Result<PlannerFence, StoreError>> + Send;
    /// See [`AssignmentStore::swap`].
    fn swap(&self, swap: &Swap) -> impl Future<Output = Result<Swapped, StoreError>> + Send;
    /// See [`AssignmentStore::changed`].
    fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
    /// See [`AssignmentStore::keyspaces`]. Returns `None` (the default) if unsupported.
    fn keyspaces(
        &self,
        _group: &Group,
    ) -> impl Future<Output = Result<Option<BTreeSet<Keyspace>>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`AssignmentStore::max_document_bytes`].
    fn max_document_bytes(&self) -> usize {
        MAX_DOCUMENT_BYTES
    }
    /// See [`AssignmentStore::is_mirrored`].
    fn is_mirrored(&self) -> bool {
        false
    }
}

/// The raw requests for a [`CheckpointStore`]. Each method has the same contract as the
/// corresponding method of that trait.
pub trait CheckpointRequests: Send + Sync + 'static {
    /// See [`CheckpointStore::load`].
    fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> impl Future<Output = Result<Load, StoreError>> + Send;
    /// See [`CheckpointStore::save`].
    fn save(
        &self,
        checkpoint: &Checkpoint,
    ) -> impl Future<Output = Result<Save, StoreError>> + Send;
    /// See [`CheckpointStore::list`]. Returns `None` (the default) if unsupported.
    fn list(
        &self,
        _group: &Group,
        _keyspace: &Keyspace,
    ) -> impl Future<Output = Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, StoreError>> + Send
    {
        async { Ok(None) }
    }
    /// Like [`list`](Self::list), which it calls by default, but may leave out the other shards.
    /// See [`CheckpointStore::peek`].
    fn list_shard(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        _shard: ShardId,
    ) -> impl Future<Output = Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, StoreError>> + Send
    {
        self.list(group, keyspace)
    }
    /// See [`CheckpointStore::checkpoint_keyspaces`]. Returns `None` (the default) if unsupported.
    fn checkpoint_keyspaces(
        &self,
        _group: &Group,
    ) -> impl Future<Output = Result<Option<CheckpointKeyspaces>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`CheckpointStore::list_version`].
    fn list_version(&self, _group: &Group, _keyspace: &Keyspace) -> Option<u64> {
        None
    }
    /// See [`CheckpointStore::next_change`].
    fn next_change(&self) -> Option<NextChange> {
        None
    }
    /// See [`CheckpointStore::replace`]. Returns `None` (the default) if unsupported.
    fn replace(
        &self,
        _group: &Group,
        _keyspace: &Keyspace,
        _shard: ShardId,
        _new: &StoredCheckpoint,
    ) -> impl Future<Output = Result<Option<bool>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`CheckpointStore::delete`]. Returns `None` (the default) if unsupported.
    fn delete(
        &self,
        _group: &Group,
        _keyspace: &Keyspace,
        _shard: ShardId,
        _up_to: FencingToken,
    ) -> impl Future<Output = Result<Option<bool>, StoreError>> + Send {
        async { Ok(None) }
    }
    /// See [`CheckpointStore::store_time`]. Returns `None` (the default) if unsupported.
    fn store_time(
        &self,
        _group: &Group,
    ) -> impl Future<Output = Result<Option<StoreTime>, StoreError>> + Send {
        async { Ok(None) }
    }
}
