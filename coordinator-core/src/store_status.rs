//! The state of a namespace as a whole, and the changes that an operator can make to it.

use std::fmt;
use std::time::Duration;

/// The result of [`LockBackend::store_status`](crate::LockBackend::store_status).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreStatus {
    /// The longest TTL that the store allows, which is also the length of a full quarantine.
    pub max_ttl: Duration,
    /// Whether an operator has promised that the store never loses an acknowledged write. See
    /// [`StoreChange::Lossless`].
    pub lossless: bool,
    /// The quarantine in effect, if any.
    pub quarantine: Option<QuarantineStatus>,
}

impl StoreStatus {
    /// Creates the status of a store that isn't quarantined or promised to be lossless.
    pub const fn new(max_ttl: Duration) -> Self {
        Self { max_ttl, lossless: false, quarantine: None }
    }
}

/// A period in which a store grants no new leases or shards.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuarantineStatus {
    /// Why the quarantine started.
    pub cause: QuarantineCause,
    /// The maximum time until it ends.
    pub ends_within: Duration,
}

impl QuarantineStatus {
    /// Creates a status from its parts.
    pub const fn new(cause: QuarantineCause, ends_within: Duration) -> Self {
        Self { cause, ends_within }
    }
}

/// Why a store is quarantined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum QuarantineCause {
    /// The store is new, or has been emptied.
    Empty,
    /// The server restarted, or another server took over.
    ServerChanged,
    /// A process found that a write it had seen is missing.
    WritesLost,
    /// An operator reported that the store was restored from a backup.
    Restored,
    /// The cause wasn't recorded, for example because an older version started the quarantine.
    Unknown,
}

impl QuarantineCause {
    /// Returns a stable name for the cause, such as `server-changed`, for use in stored records
    /// and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::ServerChanged => "server-changed",
            Self::WritesLost => "writes-lost",
            Self::Restored => "restored",
            Self::Unknown => "unknown",
        }
    }

    /// The inverse of [`as_str`](Self::as_str). A name from a newer version gives
    /// [`Unknown`](Self::Unknown).
    pub fn from_name(name: &str) -> Self {
        [Self::Empty, Self::ServerChanged, Self::WritesLost, Self::Restored]
            .into_iter()
            .find(|cause| cause.as_str() == name)
            .unwrap_or(Self::Unknown)
    }
}

impl fmt::Display for QuarantineCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "the store is new or was emptied",
            Self::ServerChanged => "the server restarted or failed over",
            Self::WritesLost => "the store lost writes",
            Self::Restored => "the store was restored from a backup",
            Self::Unknown => "the store may have lost data",
        })
    }
}

/// A request for [`LockBackend::change_store`](crate::LockBackend::change_store). It affects every
/// group in the namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreChange {
    /// Raises the store's `max_ttl`. Every process must already be configured with at least this
    /// value. A lower value than the current one is `Rejected`.
    // See I4.
    RaiseMaxTtl(Duration),
    /// Makes or withdraws the promise that the store never loses an acknowledged write.
    ///
    /// With the promise, the quarantine after a restart or failover lasts
    /// [`LOSSLESS_QUARANTINE`] instead of `max_ttl`. **If the promise is false, two processes can
    /// hold the same lease.** An emptied store forgets the promise.
    // See I10.
    Lossless(bool),
    /// Reports that the data was restored from a backup. This changes the store identity and
    /// starts a full quarantine, even if the store is promised to be lossless.
    Restored,
}

/// How long a lossless store is quarantined after a restart or failover. This gives running
/// processes time to report a missing write, which restores the full quarantine.
// See I10.
pub const LOSSLESS_QUARANTINE: Duration = Duration::from_secs(2);
