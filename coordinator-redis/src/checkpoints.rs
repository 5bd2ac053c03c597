//! Checkpoints: the positions of shards, each guarded by the highest token that has claimed the
//! shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use coordinator_backend_kit::{CheckpointRequests, StoreError};
use coordinator_core::{
    Checkpoint, FencingToken, Group, Keyspace, Load, Position, Save, ShardId, StoredCheckpoint,
};

use crate::names::Tag;
use crate::reply::{Value, part, verdict};
use crate::requests::Requests;
use crate::scan::scan;
use crate::script::{Script, lua, script};

const COMMON: &str = lua!("checkpoint_common");
static LOAD: Script = script!(without_identity_check, [COMMON], "checkpoint_load");
static SAVE: Script = script!(without_identity_check, [COMMON], "checkpoint_save");
static LIST: Script = script!(without_identity_check, [COMMON], "checkpoint_list");
static REPLACE: Script = script!(without_identity_check, [COMMON], "checkpoint_replace");

/// Key of the hash that holds a keyspace's checkpoints.
pub(crate) fn checkpoints_key(tag: &Tag, keyspace: &str) -> Bytes {
    tag.key("checkpoints", keyspace)
}

impl Requests {
    async fn run_on_checkpoints(
        &self,
        script: &'static Script,
        group: &Group,
        keyspace: &Keyspace,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let tag = self.tag(group);
        let keys = [checkpoints_key(&tag, keyspace.as_str())];
        self.connections.run(script, &tag, &keys, args).await
    }
}

impl CheckpointRequests for Requests {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, StoreError> {
        let args = vec![shard.to_string().into(), token.to_string().into()];
        let answer = self
            .run_on_checkpoints(&LOAD, group, keyspace, args)
            .await?;
        match verdict(&answer)? {
            ("loaded", parts) => {
                let position = parts.first().map(Value::text).transpose()?;
                Ok(Load::Loaded(position.map(Position::new)))
            }
            ("fenced", parts) => Ok(Load::Fenced {
                by: part(parts, 0)?.token()?,
            }),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, StoreError> {
        let args = vec![
            checkpoint.shard.to_string().into(),
            checkpoint.token.to_string().into(),
            checkpoint.number.to_string().into(),
            checkpoint.position.as_str().to_owned().into(),
        ];
        let (group, keyspace) = (&checkpoint.group, &checkpoint.keyspace);
        let answer = self
            .run_on_checkpoints(&SAVE, group, keyspace, args)
            .await?;
        match verdict(&answer)? {
            ("saved", _) => Ok(Save::Saved),
            ("superseded", _) => Ok(Save::Superseded),
            ("fenced", parts) => Ok(Save::Fenced {
                by: parts.first().map(Value::token).transpose()?,
            }),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, StoreError> {
        let tag = self.tag(group);
        let key = checkpoints_key(&tag, keyspace.as_str());
        let mut list = BTreeMap::new();
        for row in scan(&self.connections, &LIST, (&tag, key), &[]).await? {
            let (shard, parts) = verdict(&row)?;
            let shard = shard.parse().map_err(|_| StoreError::unreadable(shard))?;
            let fence = part(parts, 0)?.token()?;
            let position = parts.get(1).map(Value::text).transpose()?;
            let position = position.map(Position::new);
            list.insert(shard, StoredCheckpoint { fence, position });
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
        let mut args = vec![shard.to_string().into(), new.fence.to_string().into()];
        args.extend(new.position.iter().map(|it| Bytes::from(it.to_string())));
        let answer = self
            .run_on_checkpoints(&REPLACE, group, keyspace, args)
            .await?;
        Ok(Some(answer.number()? == 1))
    }
}
