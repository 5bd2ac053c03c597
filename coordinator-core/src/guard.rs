//! Held leases, their guard traits, and the ways a lease can be lost.

use std::fmt;

use crate::names::{Key, Keyspace, MemberId, StoreId};
use crate::numbers::{FencingToken, ShardId};

/// A lease held by this process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Lease {
    /// The lease's key.
    pub key: Key,
    /// The holder.
    pub owner: MemberId,
    /// The lease's fencing token.
    pub token: FencingToken,
    /// The store that granted the lease.
    pub store: StoreId,
}

impl Lease {
    /// Creates a lease from its parts.
    pub fn new(key: Key, owner: MemberId, token: FencingToken, store: StoreId) -> Self {
        Self { key, owner, token, store }
    }
}

/// Why a lease is no longer held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostCause {
    /// The lease was not renewed within its trust window.
    Expired,
    /// The store ended the lease or granted it to another holder.
    Superseded,
    /// The work reported no progress for longer than the stall limit.
    Stalled,
    /// The work did not finish within the drain timeout.
    Overran,
    /// The holder released the lease.
    Released,
    /// The store lost data, including this lease.
    StoreReset,
    /// The store may have granted the lease to another holder. Work must pause until a renewal
    /// confirms that the lease is still held, and can then resume.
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

/// The error returned when a lease has been lost and its work must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("lost the lease on `{key}`: {cause}")]
#[non_exhaustive]
pub struct Lost {
    /// The lease's key.
    pub key: Key,
    /// Why the lease was lost.
    pub cause: LostCause,
}

impl Lost {
    /// Creates an error for the lease on `key`.
    pub fn new(key: Key, cause: LostCause) -> Self {
        Self { key, cause }
    }
}

/// A guard that holds a lease. Backend-specific operations, such as fenced transactions, accept any
/// implementation.
pub trait LeaseGuard: Send + Sync {
    /// Returns the lease, or the reason it was lost. This returns an error as soon as the trust
    /// window expires.
    fn lease(&self) -> Result<&Lease, Lost>;

    /// Tells the guard that a fencing statement is running until the result is dropped, so that its
    /// node can report a long wait.
    #[doc(hidden)]
    fn __watch_fence(&self) -> Option<Box<dyn Send>> {
        None
    }
}

/// A guard that holds a shard.
pub trait ShardGuard: LeaseGuard {
    /// Returns the shard's keyspace.
    fn keyspace(&self) -> &Keyspace;

    /// Returns the shard's id.
    fn shard(&self) -> ShardId;
}
