//! Checkpoint requests.

use std::collections::BTreeMap;

use coordinator_backend_kit::{CheckpointRequests, StoreError};
use coordinator_core::{
    Checkpoint, CheckpointKeyspaces, FencingToken, Group, Keyspace, Load, NextChange, Save,
    ShardId, StoreTime, StoredCheckpoint,
};

use crate::connection::Connection;
use crate::faults::Faults;
use crate::history::Event;
use crate::store_data::CheckpointKey;

impl CheckpointRequests for Connection {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, StoreError> {
        let group = group.clone();
        let keyspace = keyspace.clone();
        self.request(move |state| {
            let key = CheckpointKey::new(&group, &keyspace, shard);
            let load = state.data.checkpoints.entry(key).or_default().load(token);
            if let Load::Loaded(position) = &load {
                state.observe(|| Event::Loaded {
                    group,
                    keyspace,
                    shard,
                    token,
                    position: position.clone(),
                });
            }
            Ok(load)
        })
        .await
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, StoreError> {
        let checkpoint = checkpoint.clone();
        let changes = self.server.changes.clone();
        self.request(move |state| {
            let key = CheckpointKey::new(&checkpoint.group, &checkpoint.keyspace, checkpoint.shard);
            let save = state.data.checkpoints.entry(key).or_default().save(&checkpoint);
            if save == Save::Saved {
                changes.notify();
                state.observe(|| Event::Saved {
                    group: checkpoint.group,
                    keyspace: checkpoint.keyspace,
                    shard: checkpoint.shard,
                    token: checkpoint.token,
                    position: checkpoint.position,
                });
            }
            Ok(save)
        })
        .await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, StoreError> {
        let key = |shard| CheckpointKey::new(group, keyspace, ShardId::new(shard));
        let keys = key(0)..=key(u16::MAX);
        self.request(move |state| {
            let stored = state
                .data
                .checkpoints
                .range(keys)
                .filter_map(|(key, record)| Some((key.shard, record.stored()?)))
                .collect();
            Ok(Some(stored))
        })
        .await
    }

    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> Result<Option<CheckpointKeyspaces>, StoreError> {
        let group = group.clone();
        self.request(move |state| {
            let claimed = state
                .data
                .checkpoints
                .iter()
                .filter(|(key, record)| key.group == group && record.stored().is_some())
                .map(|(key, _)| key.keyspace.clone())
                .collect();
            Ok(Some(claimed))
        })
        .await
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<Option<bool>, StoreError> {
        let key = CheckpointKey::new(group, keyspace, shard);
        let new = new.clone();
        let changes = self.server.changes.clone();
        self.request(move |state| {
            changes.notify();
            let record = state.data.checkpoints.entry(key).or_default();
            Ok(Some(record.replace(&new)))
        })
        .await
    }

    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> Result<Option<bool>, StoreError> {
        let key = CheckpointKey::new(group, keyspace, shard);
        let changes = self.server.changes.clone();
        self.request(move |state| {
            let checkpoints = &mut state.data.checkpoints;
            if checkpoints.get(&key).is_some_and(|record| record.is_claimed_above(up_to)) {
                return Ok(Some(false));
            }
            checkpoints.remove(&key);
            changes.notify();
            Ok(Some(true))
        })
        .await
    }

    async fn store_time(&self, _: &Group) -> Result<Option<StoreTime>, StoreError> {
        self.request(|state| Ok(Some(state.store_time()))).await
    }

    fn next_change(&self) -> Option<NextChange> {
        let change = self.server.changes.next()?;
        let is_undisturbed = self.link.faults() == Faults::none() && !self.server.is_stopped();
        is_undisturbed.then_some(change)
    }
}
