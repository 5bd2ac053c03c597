//! Leases that this process holds, the traits of their guards, and the reasons for which they are
//! lost.

use std::fmt;

use crate::names::{Key, Keyspace, MemberId, StoreId};
use crate::numbers::{FencingToken, ShardId};

/// A lease that this process holds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The key of the lease.
    pub key: Key,
    /// The holder.
    pub owner: MemberId,
    /// The fencing token of the grant.
    pub token: FencingToken,
    /// The store that granted it.
    pub store: StoreId,
}

impl Lease {
    /// The lease with these parts.
    pub fn new(key: Key, owner: MemberId, token: FencingToken, store: StoreId) -> Self {
        Self {
            key,
            owner,
            token,
            store,
        }
    }
}

/// Why a lease is no longer held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostCause {
    /// It was not renewed before trust in it ended.
    Expired,
    /// The store has granted it to another, or has ended it.
    Superseded,
    /// The work reported no progress for longer than the stall limit.
    Stalled,
    /// The work was asked to finish, and overran the drain timeout.
    Overran,
    /// The holder released it.
    Released,
    /// The store lost its data, and with it the grant.
    StoreReset,
    /// Perhaps the lease is still held, but the store may have granted it to another. So the holder
    /// does not act until a renewal has succeeded. Then it is held as before.
    Unconfirmed,
}

impl fmt::Display for LostCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "expired",
            Self::Superseded => "superseded",
            Self::Stalled => "stalled",
            Self::Overran => "overran",
            Self::Released => "released",
            Self::StoreReset => "store-reset",
            Self::Unconfirmed => "unconfirmed",
        })
    }
}

/// The lease on `key` is lost, so its work must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the lease on `{key}` is lost: {cause}")]
#[non_exhaustive]
pub struct Lost {
    /// The key of the lease.
    pub key: Key,
    /// The reason.
    pub cause: LostCause,
}

impl Lost {
    /// The loss of the lease on this key.
    pub fn new(key: Key, cause: LostCause) -> Self {
        Self { key, cause }
    }
}

/// A guard of a lease. Backends offer their own operations for everything that implements it.
pub trait LeaseGuard: Send + Sync {
    /// The lease, or how it was lost. Returns an error from the instant at which trust ends.
    fn lease(&self) -> Result<&Lease, Lost>;
}

/// A guard of a shard's lease.
pub trait ShardGuard: LeaseGuard {
    /// The keyspace that the shard is part of.
    fn keyspace(&self) -> &Keyspace;

    /// The shard.
    fn shard(&self) -> ShardId;
}
