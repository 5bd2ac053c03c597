//! A backend that rejects requests on demand, like a store whose privileges have been revoked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use coordinator_core::{
    Acquisition, Backend, Checkpoint, CheckpointError, CheckpointStore, Claim, FencingToken, Group,
    Holder, Key, Keyspace, Load, LockBackend, LockCapabilities, LockError, MemberId, MemoryId,
    Release, Renewal, Save, ShardId, StoreId, StoreTime, StoredCheckpoint, async_trait,
};

/// The names of the rejected operations, and the reason.
#[derive(Clone, Default)]
pub(super) struct Rejections(Arc<Mutex<(&'static [&'static str], &'static str)>>);

impl Rejections {
    pub(super) fn set(&self, operations: &'static [&'static str], reason: &'static str) {
        *self.0.lock().unwrap() = (operations, reason);
    }

    pub(super) fn clear(&self) {
        self.set(&[], "");
    }

    pub(super) fn wrap(&self, mut backend: Backend) -> Backend {
        let (locks, checkpoints) = (backend.locks.unwrap(), backend.checkpoints.unwrap());
        backend.locks = Some(Arc::new(Rejecting(locks, self.clone())));
        backend.checkpoints = Some(Arc::new(Rejecting(checkpoints, self.clone())));
        backend
    }

    fn reason(&self, operation: &str) -> Option<&'static str> {
        let (operations, reason) = *self.0.lock().unwrap();
        operations.contains(&operation).then_some(reason)
    }

    fn lease(&self, operation: &'static str, claim: &Claim) -> Result<(), LockError> {
        let reject = |reason| Err(LockError::rejected(operation, &claim.key, reason));
        self.reason(operation).map_or(Ok(()), reject)
    }

    fn checkpoint(&self, operation: &'static str) -> Result<(), CheckpointError> {
        let keyspace = Keyspace::from("checkpoints");
        let reject = |reason| Err(CheckpointError::rejected(operation, &keyspace, reason));
        self.reason(operation).map_or(Ok(()), reject)
    }
}

struct Rejecting<T: ?Sized>(Arc<T>, Rejections);

#[async_trait]
impl LockBackend for Rejecting<dyn LockBackend> {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.1.lease("acquire", claim)?;
        self.0.acquire(claim).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        Ok(self.renew_with_identity(claim, token).await?.0)
    }

    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        self.1.lease("renew", claim)?;
        self.0.renew_with_identity(claim, token).await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.1.lease("release", claim)?;
        self.0.release(claim, token, next).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.0.holder(key).await
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        self.0.wait_turn(claim).await
    }

    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError> {
        self.0.alarm(claim, token).await
    }

    fn capabilities(&self) -> LockCapabilities {
        self.0.capabilities()
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }

    fn ttl_limit(&self) -> std::time::Duration {
        self.0.ttl_limit()
    }
}

#[async_trait]
impl CheckpointStore for Rejecting<dyn CheckpointStore> {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, CheckpointError> {
        self.1.checkpoint("load")?;
        self.0.load(group, keyspace, shard, token).await
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError> {
        self.1.checkpoint("save")?;
        self.0.save(checkpoint).await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<BTreeMap<ShardId, StoredCheckpoint>, CheckpointError> {
        self.1.checkpoint("list")?;
        self.0.list(group, keyspace).await
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<bool, CheckpointError> {
        self.1.checkpoint("replace")?;
        self.0.replace(group, keyspace, shard, new).await
    }

    async fn store_time(&self, group: &Group) -> Result<Option<StoreTime>, CheckpointError> {
        self.1.checkpoint("store_time")?;
        self.0.store_time(group).await
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }
}
