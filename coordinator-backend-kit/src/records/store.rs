//! The trait that the author of a store implements.

use std::time::{Duration, SystemTime};

use coordinator_core::{BoxError, Bytes, Guarantees, async_trait};

use crate::store_error::StoreError;

/// The name of the record that identifies the data of a namespace. Delete it after a restore, before
/// clients connect: then nothing is granted until all forgotten leases have ended.
pub const IDENTITY_RECORD: &str = "identity";

/// The name of the record that says that a namespace has been used. While it exists, a missing
/// identity is a loss, also under `trust_empty_store`.
pub const USED_RECORD: &str = "used";

/// The prefix of lease records. There is one for each key that was locked. Implement
/// [`RecordCleanup`] to have them deleted about 2 minutes after their release. Otherwise the store
/// may delete those that were not written for eight days, and no other records.
pub const LEASE_PREFIX: &str = "lease.";

/// A stored value, and which write made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Differs from every earlier revision of this name.
    pub revision: u64,
    /// The bytes, as they were written.
    pub value: Bytes,
}

impl Record {
    /// A revision for a store that has none of its own. Unlike a counter, it does not repeat after
    /// a deletion. It fits a signed 64-bit column.
    pub fn random_revision() -> u64 {
        std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()) >> 1
    }
}

/// A reading of a monotonic clock that all processes share: see [`RecordStore::now_and_uptime`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Uptime {
    /// Identifies the clock and its origin, for example by a hash of the machine's boot ID. Only
    /// readings with the same value are compared.
    pub boot: u64,
    /// The time since the origin.
    pub elapsed: Duration,
}

/// Named records with compare-and-swap, and a clock. [`RecordBackend`](crate::RecordBackend) makes
/// leases, members, assignments and checkpoints of them.
///
/// One value of this type is one namespace: a table, a bucket, a prefix. Names have at most 255
/// lower-case letters, digits, `-`, `_` and `.`. Values are binary. Allow 2 MiB: an assignment may
/// have a little over one, and a group takes 300 bytes for each member, and its metadata.
///
/// # Contract
/// 1. `swap` compares and writes in one atomic step.
/// 2. `load` sees every swap that has returned, in any process: it reads no cache and no replica.
/// 3. `now` reads one clock for all processes, to a millisecond or better.
/// 4. A swap that has returned is not lost. If the store may have lost one, by a restore or a
///    fail-over, then before the next request [`IDENTITY_RECORD`] is deleted, and all other records
///    get new revisions. Otherwise a swap that was prepared before the loss could still succeed.
///
/// # Errors
/// Return the client's errors as they are. They count as `Indeterminate` from `swap`, and as
/// `Unavailable` otherwise. To choose, return a [`StoreError`].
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
    /// Writes a record if it has the expected revision; with `None`, if it does not exist. Returns
    /// whether it was written.
    async fn swap(&self, name: &str, expected: Option<u64>, value: Bytes)
    -> Result<bool, BoxError>;

    /// `async fn now(&self) -> Result<SystemTime, BoxError>`
    ///
    /// Reads the store's clock. `SystemTime::now()` is right only if all run on one machine.
    async fn now(&self) -> Result<SystemTime, BoxError>;

    /// `async fn now_and_uptime(&self) -> Result<(SystemTime, Option<Uptime>), BoxError>`
    ///
    /// Reads the store's wall clock and its monotonic clock, within a millisecond of each other.
    /// With a monotonic clock, stepping the wall clock neither shortens nor extends a lease. The
    /// default calls [`now`](Self::now), and returns no uptime.
    async fn now_and_uptime(&self) -> Result<(SystemTime, Option<Uptime>), BoxError> {
        Ok((self.now().await?, None))
    }

    /// `async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError>`
    ///
    /// Waits until the revision may differ from `known`, and returns at once if it does. The
    /// default returns after 200 ms, so waiters poll.
    async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError> {
        let _ = (name, known);
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    }

    /// `async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError>`
    ///
    /// Lists the names that begin with `prefix`, in any order. Only the history and tools for
    /// operators need it. The default refuses.
    async fn names(&self, prefix: &str) -> Result<Vec<String>, BoxError> {
        let _ = prefix;
        Err(StoreError::rejected("this store does not implement `RecordStore::names`").into())
    }

    /// Return `Some(self)` if the store implements [`RecordCleanup`]. With the default, `None`, the
    /// kit deletes nothing.
    fn record_cleanup(&self) -> Option<&dyn RecordCleanup> {
        None
    }

    /// The guarantees that the store gives, for nodes that require some.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}

/// Lets the kit delete the records of released locks, so that a store doesn't grow with the number
/// of lock names. Enable it with [`RecordStore::record_cleanup`].
///
/// The kit decides which records to delete, and keeps tokens rising. Each process checks every 30 s.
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

/// Classifies the error of a call that changes nothing, unless the store has done so.
pub(super) fn read_failed(error: BoxError) -> StoreError {
    let classified = error.downcast();
    classified.map_or_else(StoreError::unavailable, |classified| *classified)
}

/// Classifies the error of a swap, unless the store has done so.
pub(super) fn swap_failed(error: BoxError) -> StoreError {
    let classified = error.downcast();
    classified.map_or_else(StoreError::indeterminate, |classified| *classified)
}
