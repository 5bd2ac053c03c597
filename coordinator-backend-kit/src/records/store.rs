//! The traits that a record store implements.

use std::time::{Duration, SystemTime};

use coordinator_core::{BoxError, Bytes, Guarantees, async_trait};

use crate::store_error::StoreError;

/// The name of the record that holds the store identity for a namespace.
///
/// Delete this record after restoring a backup, before clients reconnect. This blocks new leases
/// until any leases missing from the backup have expired.
pub const IDENTITY_RECORD: &str = "identity";

/// The name of the record that marks a namespace as used. If it exists, a missing identity is
/// treated as data loss, even with `trust_empty_store`.
pub const USED_RECORD: &str = "used";

/// The name prefix for lease records. Every key that has been locked has one.
///
/// Implement [`RecordCleanup`] to have these records deleted about 2 minutes after release.
/// Alternatively, the store may delete lease records that haven't been written for eight days. It
/// must never delete any other record.
pub const LEASE_PREFIX: &str = "lease.";

/// A stored value and its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The revision, which must differ from every earlier revision of this record.
    pub revision: u64,
    /// The stored bytes.
    pub value: Bytes,
}

impl Record {
    /// Generates a revision, for stores without native revisions. Unlike a counter, it doesn't
    /// restart when a record is deleted. It fits in a signed 64-bit column.
    pub fn random_revision() -> u64 {
        std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()) >> 1
    }
}

/// A reading from a monotonic clock shared by all processes. See [`RecordStore::now_and_uptime`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Uptime {
    /// Identifies the clock and its origin, for example by a hash of the machine's boot ID. Only
    /// readings with the same value are compared.
    pub boot: u64,
    /// The time since the origin.
    pub elapsed: Duration,
}

/// A key-value store with compare-and-swap and a shared clock.
///
/// [`RecordBackend`](crate::RecordBackend) builds leases, membership, assignments and checkpoints
/// on top of this trait. Compare-and-swap alone isn't enough: all processes must also read the same
/// clock, with at least millisecond resolution.
///
/// Each instance represents one namespace, such as a table, bucket or key prefix. Names consist of
/// up to 255 lowercase letters, digits, `-`, `_` and `.`. Values are binary, and the store should
/// accept up to 2 MiB. An assignment can slightly exceed 1 MiB, and a group takes 300 bytes per
/// member plus metadata.
///
/// # Contract
/// 1. `swap` compares and writes in one atomic step.
/// 2. `load` sees every completed swap from any process. It must not read from a cache or replica.
/// 3. `now` reads the same clock in every process, with at least millisecond resolution.
/// 4. Completed swaps are durable. If a restore or failover may have lost one, [`IDENTITY_RECORD`]
///    must be deleted and all other records given new revisions before the next request. Otherwise,
///    a swap prepared before the loss could still succeed.
///
/// # Errors
/// Return your client's errors unchanged. Errors from `swap` are treated as `Indeterminate`, and
/// read errors as `Unavailable`. Return a [`StoreError`] to override this.
///
/// # Cancel safety
/// Calls run concurrently, and any may be dropped. A dropped `swap` may still take effect.
#[async_trait]
pub trait RecordStore: Send + Sync + 'static {
    /// `async fn load(&self, name: &str) -> Result<Option<Record>, BoxError>`
    ///
    /// Reads a record.
    async fn load(&self, name: &str) -> Result<Option<Record>, BoxError>;

    /// `async fn swap(&self, name, expected: Option<u64>, value: Bytes) -> Result<bool, BoxError>`
    ///
    /// Writes a record if its revision matches `expected`, where `None` means that the record must
    /// not exist. Returns whether the record was written.
    async fn swap(&self, name: &str, expected: Option<u64>, value: Bytes)
    -> Result<bool, BoxError>;

    /// `async fn now(&self) -> Result<SystemTime, BoxError>`
    ///
    /// Reads the store's clock. `SystemTime::now()` is only correct if all processes run on one
    /// machine.
    async fn now(&self) -> Result<SystemTime, BoxError>;

    /// `async fn now_and_uptime(&self) -> Result<(SystemTime, Option<Uptime>), BoxError>`
    ///
    /// Reads the store's wall clock and its monotonic clock, within a millisecond of each other.
    /// With a monotonic clock, stepping the wall clock neither shortens nor extends a lease. The
    /// default calls [`now`](Self::now), and returns no uptime.
    async fn now_and_uptime(&self) -> Result<(SystemTime, Option<Uptime>), BoxError> {
        Ok((self.now().await?, None))
    }

    /// `async fn calendar_time(&self) -> Result<Option<SystemTime>, BoxError>`
    ///
    /// Reads the store's date and time, which schedules use to decide when a run is due and whether
    /// its record may have been lost. If [`now`](Self::now) returns the real date, return its result.
    ///
    /// The default implementation returns `None`, so each member uses its own clock.
    async fn calendar_time(&self) -> Result<Option<SystemTime>, BoxError> {
        Ok(None)
    }

    /// `async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError>`
    ///
    /// Waits until the revision may have changed from `known`, returning immediately if it already
    /// has. The default implementation sleeps for 200 ms, which makes waiters poll.
    async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError> {
        let _ = (name, known);
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    }

    /// `async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError>`
    ///
    /// Lists the names that start with `prefix`, in any order. Only the history and operator tools
    /// need this. The default implementation returns an error.
    async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError> {
        let _ = prefix;
        Err(StoreError::rejected("this store does not implement `RecordStore::names`").into())
    }

    /// `async fn search(&self, prefix, text) -> Result<Option<Vec<(String, Record)>>, BoxError>`
    ///
    /// Returns the records whose names start with `prefix` and whose values contain `text`, in any
    /// order. The kit uses this to list held locks without loading the released ones. The default
    /// implementation returns `None`, so the kit calls [`names`](Self::names) and loads each record.
    async fn search(
        &self,
        prefix: &str,
        text: &str,
    ) -> Result<Option<Vec<(String, Record)>>, BoxError> {
        let _ = (prefix, text);
        Ok(None)
    }

    /// `async fn remembered_max_ttl(&self) -> Result<Option<Duration>, BoxError>`
    ///
    /// Returns the namespace's `max_ttl`, if the store keeps a copy that outlives
    /// [`IDENTITY_RECORD`]. The default implementation returns `None`, so a new process that finds
    /// no identity stores its own value.
    async fn remembered_max_ttl(&self) -> Result<Option<Duration>, BoxError> {
        Ok(None)
    }

    /// Returns a value that other processes can pass to [`is_dead`](Self::is_dead). The kit stores
    /// it with this process's leases and memberships, which then end as soon as the process dies.
    ///
    /// Return the same value on every call, and don't block. The default is `None`, so leases and
    /// memberships last until they expire.
    fn liveness_proof(&self) -> Option<String> {
        None
    }

    /// Returns `true` only if the process that issued `proof` has certainly exited. If in doubt,
    /// return `false`, because a wrong `true` produces two holders. This must not block.
    fn is_dead(&self, proof: &str) -> bool {
        let _ = proof;
        false
    }

    /// `async fn wait_for_death(&self, proof: &str)`
    ///
    /// Waits until [`is_dead`](Self::is_dead) may have become `true`, returning immediately if it
    /// already has. The default implementation never returns.
    async fn wait_for_death(&self, proof: &str) {
        let _ = proof;
        std::future::pending::<()>().await;
    }

    /// Returns `Some(self)` if the store implements [`RecordCleanup`]. The default is `None`, which
    /// disables cleanup.
    fn record_cleanup(&self) -> Option<&dyn RecordCleanup> {
        None
    }

    /// Returns the store's guarantees, which nodes check against their requirements.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}

/// Lets the kit delete the records of released locks, so that a store doesn't grow with the number
/// of lock names, and lets operators delete checkpoints. Enable it with
/// [`RecordStore::record_cleanup`].
///
/// The kit decides which records to delete and keeps fencing tokens increasing. Each process runs a
/// sweep every 30 s.
#[async_trait]
pub trait RecordCleanup: Send + Sync {
    /// `async fn idle(&self, prefix, age, offset, limit) -> Result<Vec<(String, Record)>, BoxError>`
    ///
    /// Returns one page of the records whose names begin with `prefix`, in a stable order. A page
    /// with fewer than `limit` records is the last. To save work, you may omit records that were
    /// written less than `age` ago.
    async fn idle(
        &self,
        prefix: &str,
        age: Duration,
        offset: usize,
        limit: usize,
    ) -> Result<Vec<(String, Record)>, BoxError>;

    /// `async fn remove(&self, records: Vec<(String, u64)>) -> Result<(), BoxError>`
    ///
    /// Deletes each named record if it still has the given revision. Each comparison and deletion
    /// must be atomic; the batch need not be.
    async fn remove(&self, records: Vec<(String, u64)>) -> Result<(), BoxError>;
}
