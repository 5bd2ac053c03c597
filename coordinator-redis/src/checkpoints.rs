//! Shard checkpoints, each fenced by the highest token that has claimed the shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use coordinator_backend_kit::{CheckpointRequests, StoreError};
use coordinator_core::__private::KeyspaceKind;
use coordinator_core::{
    Checkpoint, CheckpointKeyspaces, FencingToken, Group, Keyspace, Load, Position, Save, ShardId,
    StoreTime, StoredCheckpoint,
};

use crate::names::{Tag, prefix_pattern};
use crate::reply::{Value, flag, part, split_head};
use crate::requests::Requests;
use crate::scan::scan;
use crate::script::{Script, script};
use crate::verdict::Verdict;

static LOAD: Script = script!(Unchecked, "checkpoint_load");
static SAVE: Script = script!(Unchecked, "checkpoint_save");
static LIST: Script = script!(Unchecked, "checkpoint_list").reads();
static KEYSPACES: Script = script!(Unchecked, "checkpoint_keyspaces").reads();
static REPLACE: Script = script!(Unchecked, "checkpoint_replace");
static DELETE: Script = script!(Unchecked, "checkpoint_delete");
static STORE_TIME: Script = script!(ChecksIdentity, "store_time").reads();

/// Returns the key of the hash that stores a keyspace's checkpoints.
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
        let reply = self.run_on_checkpoints(&LOAD, group, keyspace, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Loaded, parts) => {
                let position = parts.first().map(Value::text).transpose()?;
                Ok(Load::Loaded(position.map(Position::new)))
            }
            (Verdict::Fenced, parts) => Ok(Load::Fenced { by: part(parts, 0)?.token()? }),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, StoreError> {
        let args = vec![
            checkpoint.shard.to_string().into(),
            checkpoint.token.to_string().into(),
            checkpoint.number.to_string().into(),
            checkpoint.position.as_str().to_owned().into(),
        ];
        let reply =
            self.run_on_checkpoints(&SAVE, &checkpoint.group, &checkpoint.keyspace, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Saved, _) => Ok(Save::Saved),
            (Verdict::Superseded, _) => Ok(Save::Superseded),
            (Verdict::Fenced, parts) => {
                Ok(Save::Fenced { by: parts.first().map(Value::token).transpose()? })
            }
            (other, _) => Err(other.unexpected()),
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
        for row in scan(&self.connections, &LIST, &tag, key, &[]).await? {
            let (shard, parts) = split_head(&row)?;
            let shard = shard.parse().map_err(|_| StoreError::unreadable(shard))?;
            let fence = part(parts, 0)?.token()?;
            let position = parts.get(1).map(Value::text).transpose()?.map(Position::new);
            list.insert(shard, StoredCheckpoint { fence, position });
        }
        Ok(Some(list))
    }

    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> Result<Option<CheckpointKeyspaces>, StoreError> {
        let tag = self.tag(group);
        let prefix = checkpoints_key(&tag, "");
        let args = [prefix_pattern(&String::from_utf8_lossy(&prefix)).into()];
        let rows = scan(&self.connections, &KEYSPACES, &tag, prefix, &args).await?;
        let keyspaces =
            rows.iter().map(|row| row.text().map(Keyspace::from)).collect::<Result<_, _>>()?;
        Ok(Some(keyspaces))
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<Option<bool>, StoreError> {
        let mut args = vec![shard.to_string().into(), new.fence.to_string().into()];
        if let Some(position) = &new.position {
            args.push(Bytes::from(position.to_string()));
        }
        let reply = self.run_on_checkpoints(&REPLACE, group, keyspace, args).await?;
        Ok(Some(reply.number()? == 1))
    }

    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> Result<Option<bool>, StoreError> {
        // Any other fence may also guard the application's writes.
        if KeyspaceKind::of(keyspace.as_str()).schedule().is_none() {
            return Ok(None);
        }
        let args = vec![shard.to_string().into(), up_to.to_string().into()];
        let reply = self.run_on_checkpoints(&DELETE, group, keyspace, args).await?;
        Ok(Some(reply.number()? == 1))
    }

    async fn store_time(&self, group: &Group) -> Result<Option<StoreTime>, StoreError> {
        let connections = &self.connections;
        let tag = self.tag(group);
        let marks_tag = connections.has_identity_per_tag() && !connections.config.is_read_only;
        let args = vec![flag(marks_tag)];
        let reply = connections.run(&STORE_TIME, &tag, &[], args).await?;
        let parts = reply.list()?;
        let since = parts.get(1).map(Value::number).transpose()?;
        let now = StoreTime::new(part(parts, 0)?.number()? / 1000);
        Ok(Some(now.intact_since(since.map(|micros| micros / 1000))))
    }
}
