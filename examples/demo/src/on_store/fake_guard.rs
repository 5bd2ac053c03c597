//! A fake shard guard with an arbitrary token.

use coordinator_node::core::{NUMBER_LIMIT, StoreId};
use coordinator_node::{
    FencingToken, Group, Key, Keyspace, Lease, LeaseGuard, Lost, ShardGuard, ShardId,
};

use crate::fleet::{GROUP, KEYSPACE};
use crate::observer::LateWrite;
use crate::watch::shard_id;

/// A shard guard with an arbitrary token. A real guard only returns its own valid token, so it
/// cannot show how the store treats a stale one.
pub(crate) struct FakeGuard {
    lease: Lease,
    keyspace: Keyspace,
    shard: ShardId,
}

impl FakeGuard {
    /// Creates a guard with the highest possible token, which fences out all other writers.
    pub(crate) fn highest(shard: usize, store: &StoreId) -> anyhow::Result<Self> {
        Self::new(shard, "observer", FencingToken::new(NUMBER_LIMIT - 1), store)
    }

    /// Creates a guard with a stopped owner's stale token.
    pub(crate) fn late(late_write: &LateWrite, store: &StoreId) -> anyhow::Result<Self> {
        Self::new(late_write.shard, &late_write.member, late_write.token, store)
    }

    fn new(
        shard: usize,
        owner: &str,
        token: FencingToken,
        store: &StoreId,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            lease: Lease::new(lease_key(shard), owner.into(), token, store.clone()),
            keyspace: Keyspace::from(KEYSPACE),
            shard: shard_id(shard)?,
        })
    }
}

/// Returns a shard's lease key.
pub(crate) fn lease_key(shard: usize) -> Key {
    Key::scoped(&Group::from(GROUP), "shard", &format!("{KEYSPACE}/{shard}"))
}

impl LeaseGuard for FakeGuard {
    fn lease(&self) -> Result<&Lease, Lost> {
        Ok(&self.lease)
    }
}

impl ShardGuard for FakeGuard {
    fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    fn shard(&self) -> ShardId {
        self.shard
    }
}
