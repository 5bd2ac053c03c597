//! Checkpoints of shards, each protected by the highest token that claimed it. Each operation is
//! one statement.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::CheckpointRequests;
use coordinator_core::{
    Checkpoint, FencingToken, Group, Keyspace, Load, Position, Save, ShardId, StoredCheckpoint,
};
use tokio_postgres::types::{ToSql, Type};

use crate::assignments::keyspace_id;
use crate::connections::Connections;
use crate::row_lock_retry::RowLockRetry;
use crate::store_error::{StoreError, unsigned};

const LOAD: &str =
    "select busy, fenced_by, saved from {schema}.load_checkpoint($1, $2, $3, $4, $5)";
const ANNOUNCE: &str = "select {schema}.announce_claim($1, $2, $3)";
const SAVE: &str =
    "select verdict, fenced_by from {schema}.save_checkpoint($1, $2, $3, $4, $5, $6, $7)";
const LIST: &str = "select shard, fence, position from {schema}.checkpoint where keyspace_id = $1";
/// Skips a row that a transaction has locked, because heartbeats would wait behind this statement.
const REPLACE: &str = "insert into {schema}.checkpoint as c \
        (keyspace_id, shard, group_name, keyspace, fence, position, saved_at) \
    select $1, $2, $3, $4, $5, $6, clock_timestamp() from {schema}.commit_durably() \
        where not {schema}.is_busy($1, $2) \
    on conflict (keyspace_id, shard) do update \
        set fence = $5, number = null, position = $6, saved_at = excluded.saved_at \
        where c.fence < $5 returning true";

/// The checkpoints of a schema.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoints {
    connections: Arc<Connections>,
}

impl Checkpoints {
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        Self { connections }
    }
}

impl CheckpointRequests for Checkpoints {
    type Error = StoreError;

    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, StoreError> {
        let parameters: [(&(dyn ToSql + Sync), Type); 5] = [
            (&keyspace_id(group, keyspace), Type::UUID),
            (&i32::from(shard.get()), Type::INT4),
            (&group.as_str(), Type::TEXT),
            (&keyspace.as_str(), Type::TEXT),
            (&i64::from(token), Type::INT8),
        ];
        let mut retry = RowLockRetry::default();
        loop {
            let row = self.connections.call_row(LOAD, &parameters).await?;
            if let Some(by) = row.try_get::<_, Option<i64>>(1)? {
                let by = FencingToken::new(unsigned(by));
                return Ok(Load::Fenced { by });
            }
            if !row.try_get::<_, bool>(0)? {
                let saved: Option<&str> = row.try_get(2)?;
                return Ok(Load::Loaded(saved.map(Position::new)));
            }
            if retry.is_first() {
                let announced = [
                    (parameters[0].0, Type::UUID),
                    (parameters[1].0, Type::INT4),
                    (parameters[4].0, Type::INT8),
                ];
                self.connections.call_row(ANNOUNCE, &announced).await?;
            }
            retry.wait().await;
        }
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, StoreError> {
        let number = i64::try_from(checkpoint.number).unwrap_or(i64::MAX);
        let id = keyspace_id(&checkpoint.group, &checkpoint.keyspace);
        let parameters: [(&(dyn ToSql + Sync), Type); 7] = [
            (&id, Type::UUID),
            (&i32::from(checkpoint.shard.get()), Type::INT4),
            (&checkpoint.group.as_str(), Type::TEXT),
            (&checkpoint.keyspace.as_str(), Type::TEXT),
            (&i64::from(checkpoint.token), Type::INT8),
            (&number, Type::INT8),
            (&checkpoint.position.as_str(), Type::TEXT),
        ];
        let mut retry = RowLockRetry::default();
        loop {
            let row = self.connections.call_row(SAVE, &parameters).await?;
            let by: Option<i64> = row.try_get(1)?;
            match row.try_get(0)? {
                "saved" => return Ok(Save::Saved),
                "superseded" => return Ok(Save::Superseded),
                "fenced" => {
                    let by = by.map(|by| FencingToken::new(unsigned(by)));
                    return Ok(Save::Fenced { by });
                }
                "busy" => retry.wait().await,
                other => return Err(StoreError::unreadable(other)),
            }
        }
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, StoreError> {
        let id = keyspace_id(group, keyspace);
        let mut list = BTreeMap::new();
        for row in self.connections.call(LIST, &[(&id, Type::UUID)]).await? {
            let shard = u16::try_from(row.try_get::<_, i32>(0)?)
                .map_err(|_| StoreError::unreadable("the number of a shard"))?;
            let fence = FencingToken::new(unsigned(row.try_get(1)?));
            let position = row.try_get::<_, Option<&str>>(2)?.map(Position::new);
            list.insert(ShardId::new(shard), StoredCheckpoint { fence, position });
        }
        Ok(Some(list))
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<Option<bool>, StoreError> {
        let parameters: [(&(dyn ToSql + Sync), Type); 6] = [
            (&keyspace_id(group, keyspace), Type::UUID),
            (&i32::from(shard.get()), Type::INT4),
            (&group.as_str(), Type::TEXT),
            (&keyspace.as_str(), Type::TEXT),
            (&i64::from(new.fence), Type::INT8),
            (&new.position.as_ref().map(Position::as_str), Type::TEXT),
        ];
        let rows = self.connections.call(REPLACE, &parameters).await?;
        Ok(Some(!rows.is_empty()))
    }
}
