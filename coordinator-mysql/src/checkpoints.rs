//! Checkpoint requests. A checkpoint's row is also its shard's fence (C1).

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::CheckpointRequests;
use coordinator_core::__private::KeyspaceKind;
use coordinator_core::rules::CheckpointRecord;
use coordinator_core::{
    Checkpoint, CheckpointKeyspaces, FencingToken, Group, Keyspace, Load, Save, ShardId, StoreTime,
    StoredCheckpoint,
};

use crate::address::Address;
use crate::error::StoreResult;
use crate::identity::HEADER;
use crate::records::{Body, Change, Records, Stored};
use crate::statement::Statement;

impl Body for CheckpointRecord {
    fn change(&self, old: &Stored<Self>) -> Change {
        let fence = |record: &Self| record.stored().map(|stored| stored.fence.get());
        Change {
            claim: fence(self).filter(|new| Some(*new) > fence(&old.body)),
            probe: Some("record"),
            ..Change::default()
        }
    }
}

pub(crate) struct Checkpoints(pub(crate) Arc<Records>);

impl CheckpointRequests for Checkpoints {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> StoreResult<Load> {
        let address = Address::checkpoint(group, keyspace, Some(shard));
        let decide = |record: &mut CheckpointRecord, _| record.load(token);
        let (load, _) = self.0.update(&address, decide).await?;
        Ok(load)
    }

    async fn save(&self, new: &Checkpoint) -> StoreResult<Save> {
        let address = Address::checkpoint(&new.group, &new.keyspace, Some(new.shard));
        let decide = |record: &mut CheckpointRecord, _| record.save(new);
        let (save, _) = self.0.update(&address, decide).await?;
        Ok(save)
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<BTreeMap<ShardId, StoredCheckpoint>>> {
        let prefix = Address::checkpoint(group, keyspace, None);
        let records = self.0.list::<CheckpointRecord>(&prefix, "").await?.records;
        let checkpoints = records
            .iter()
            .filter_map(|(shard, record)| Some((shard.parse().ok()?, record.stored()?)))
            .collect();
        Ok(Some(checkpoints))
    }

    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> StoreResult<Option<CheckpointKeyspaces>> {
        let prefix = Address::checkpoint(group, &"".into(), None);
        // No UTF-8 text contains this byte, so it sorts after every name.
        let end = [prefix.scope.as_bytes(), &[0xFF]].concat();
        // `DISTINCT` would need a temporary table, because only a prefix of the column is indexed.
        let sql = "SELECT scope FROM {p}_record \
                   WHERE kind = ? AND scope > ? AND scope < ? AND body IS NOT NULL";
        let select = Statement::new(sql).bytes(prefix.kind).bytes(&prefix.scope).bytes(end);
        let mut keyspaces = CheckpointKeyspaces::default();
        for row in self.0.pool.read(select).await? {
            let scope = row.text(0)?;
            keyspaces.names.extend(scope.strip_prefix(&prefix.scope).map(Keyspace::from));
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
        let address = Address::checkpoint(group, keyspace, Some(shard));
        let decide = |record: &mut CheckpointRecord, _| record.replace(new);
        let (is_replaced, _) = self.0.update(&address, decide).await?;
        Ok(Some(is_replaced))
    }

    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> StoreResult<Option<bool>> {
        // Any other fence may also guard the application's writes.
        if KeyspaceKind::of(keyspace.as_str()).schedule().is_none() {
            return Ok(None);
        }
        let address = Address::checkpoint(group, keyspace, Some(shard));
        let old = self.0.read::<CheckpointRecord>(&address).await?;
        if old.body.is_claimed_above(up_to) {
            return Ok(Some(false));
        }
        if old.revision == 0 {
            return Ok(Some(true));
        }
        let sql = "DELETE FROM {p}_record WHERE id = ? AND revision = ? AND {writable}";
        let delete = Statement::new(sql).bytes(address.id).number(old.revision);
        Ok(Some(self.0.pool.write_slow(delete).await?))
    }

    async fn store_time(&self, _: &Group) -> StoreResult<Option<StoreTime>> {
        let sql = format!("SELECT {HEADER}, i.intact_since FROM {{p}}_identity i");
        let (_, rows) = self.0.identity.read(Statement::new(sql)).await?;
        let now = rows[0].number(0)? / 1000;
        let intact_since = rows[0].number(5)? / 1000;
        Ok(Some(StoreTime::new(now).intact_since(Some(intact_since.min(now)))))
    }
}
