//! Checkpoint requests, and the limit on their rate.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_core::__private::SCHEDULE_REQUESTS;
use coordinator_core::rules::CheckpointRecord;
use coordinator_core::{
    Checkpoint, CheckpointKeyspaces, FencingToken, Group, Keyspace, Load, Position, Save, ShardId,
    StoredCheckpoint,
};
use tokio::time::{Instant, sleep_until};
use xxhash_rust::xxh3::Xxh3;

use super::handle::Handle;
use super::name::{Kind, RecordName};
use super::namespace::StoreResult;
use super::update::{Body, Check};
use crate::mutex::Mutex;
use crate::safe_name::original_text;
use crate::store_adapter::CheckpointRequests;
use crate::store_error::StoreError;

/// How much unused allowance a process can accumulate.
const BURST: Duration = Duration::from_secs(30);
/// A larger position counts as several saves.
const BYTES_PER_SAVE: usize = 4096;

impl Body for CheckpointRecord {
    const KIND: Kind = Kind::Checkpoint;
}

pub(super) struct Checkpoints {
    handle: Arc<Handle>,
    saves_per_second: Option<NonZeroU32>,
    /// The time by which the allowance covers all saves so far. Saves queue for this lock.
    paid_until: tokio::sync::Mutex<Instant>,
    /// Saves first queue by keyspace, so that a busy keyspace can't starve the others.
    queues: Mutex<BTreeMap<Keyspace, Arc<tokio::sync::Mutex<()>>>>,
    has_warned: AtomicBool,
}

impl Checkpoints {
    pub(super) fn new(handle: Arc<Handle>, saves_per_second: Option<NonZeroU32>) -> Self {
        Self {
            handle,
            saves_per_second,
            paid_until: Instant::now().into(),
            queues: Mutex::default(),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Waits until the rate limit allows another save. A canceled wait uses no allowance.
    async fn throttle(&self, keyspace: &Keyspace, position: Option<&Position>) {
        let Some(rate) = self.saves_per_second else {
            return;
        };
        let queue = {
            let mut queues = self.queues.lock();
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            queues.entry(keyspace.clone()).or_default().clone()
        };
        let _turn = queue.lock().await;

        let bytes = position.map_or(0, |position| position.as_str().len());
        let saves = bytes.div_ceil(BYTES_PER_SAVE).max(1);
        let mut paid_until = self.paid_until.lock().await;
        let now = Instant::now();
        let next_paid_until = now.max(*paid_until) + Duration::from_secs(saves as u64) / rate.get();
        let delay = (next_paid_until - now).saturating_sub(BURST);
        if !delay.is_zero() {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    store = %self.handle.records().namespace.id,
                    "delaying checkpoints to {rate} per second; save less often, or keep checkpoints in another store"
                );
            }
            sleep_until(now + delay).await;
        }
        *paid_until = next_paid_until;
    }

    async fn update<T: Send>(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        decide: impl Fn(&mut CheckpointRecord) -> T + Send + Sync,
    ) -> StoreResult<T> {
        let key = [group.as_str(), keyspace.as_str(), &shard.to_string()];
        let decide = |checkpoint: &mut _, _: &_| Ok(decide(checkpoint));
        self.handle.records().update(&key, Check::RevisionOnly, decide).await
    }
}

impl CheckpointRequests for Checkpoints {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> StoreResult<Load> {
        self.update(group, keyspace, shard, |checkpoint| checkpoint.load(token)).await
    }

    async fn save(&self, new: &Checkpoint) -> StoreResult<Save> {
        self.throttle(&new.keyspace, Some(&new.position)).await;
        self.update(&new.group, &new.keyspace, new.shard, |checkpoint| checkpoint.save(new)).await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<BTreeMap<ShardId, StoredCheckpoint>>> {
        let records = self.handle.records();
        let mut stored = BTreeMap::new();
        let folder = Kind::Checkpoint.folder(&[group.as_str(), keyspace.as_str()]);
        for (name, record) in records.namespace.list(&folder).await? {
            let shard: Option<ShardId> = record.header.key.parse().ok();
            let checkpoint: CheckpointRecord = records.view(Some(record)).decode(&name)?;
            if let (Some(shard), Some(checkpoint)) = (shard, checkpoint.stored()) {
                stored.insert(shard, checkpoint);
            }
        }
        Ok(Some(stored))
    }

    async fn list_shard(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
    ) -> StoreResult<Option<BTreeMap<ShardId, StoredCheckpoint>>> {
        let name = record_name(group, keyspace, shard);
        let view = self.handle.records().peek(&name).await?;
        let stored = view.decode::<CheckpointRecord>(&name)?.stored();
        Ok(Some(stored.map(|checkpoint| (shard, checkpoint)).into_iter().collect()))
    }

    fn list_version(&self, group: &Group, keyspace: &Keyspace) -> Option<u64> {
        let records = self.handle.records();
        let is_watched = keyspace.as_str() == SCHEDULE_REQUESTS;
        if !is_watched || !records.namespace.is_mirror_current() || records.identity.is_suspect() {
            return None;
        }
        let folder = Kind::Checkpoint.folder(&[group.as_str(), keyspace.as_str()]);
        let mut version = Xxh3::with_seed(records.identity.last().id());
        for (name, record) in records.namespace.mirror.lock().records(&folder) {
            (name, &record.entry.value).hash(&mut version);
        }
        Some(version.finish())
    }

    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> StoreResult<Option<bool>> {
        let records = self.handle.records();
        let name = record_name(group, keyspace, shard);
        let view = records.peek(&name).await?;
        if view.decode::<CheckpointRecord>(&name)?.is_claimed_above(up_to) {
            return Ok(Some(false));
        }
        let Some(record) = view.record else {
            return Ok(Some(true));
        };
        records.namespace.delete(&name, &record.entry.revision).await.map(Some)
    }

    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> StoreResult<Option<CheckpointKeyspaces>> {
        let prefix = Kind::Checkpoint.folder(&[group.as_str()]);
        let store = &self.handle.records().namespace.store;
        let Some(names) = store.names(&prefix).await.map_err(StoreError::from_read)? else {
            return Ok(None);
        };
        let mut keyspaces = CheckpointKeyspaces::default();
        for escaped in names.iter().filter_map(|name| name.as_str().split('.').nth(2)) {
            match original_text(escaped) {
                Some(name) => keyspaces.names.insert(name.into()),
                None => keyspaces.hashed.insert(escaped.to_owned()),
            };
        }
        Ok(Some(keyspaces))
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> StoreResult<Option<bool>> {
        self.throttle(keyspace, new.position.as_ref()).await;
        self.update(group, keyspace, shard, |checkpoint| Some(checkpoint.replace(new))).await
    }
}

fn record_name(group: &Group, keyspace: &Keyspace, shard: ShardId) -> RecordName {
    Kind::Checkpoint.name(&[group.as_str(), keyspace.as_str(), &shard.to_string()])
}
