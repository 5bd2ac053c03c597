//! The trait that a store without a clock implements.

use std::time::Duration;

use coordinator_core::{BoxError, Bytes, Guarantees, async_trait};
use futures_core::stream::BoxStream;

use super::name::RecordName;

/// Identifies one state of a record, such as an ETag. The kit only compares revisions for equality.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision(pub Bytes);

/// A stored value and its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The current revision.
    pub revision: Revision,
    /// The last value that the kit wrote. Empty if another program created the record.
    pub value: Bytes,
    /// Set if another program, such as a client-go elector, has taken the lease since that value was
    /// written. The kit respects this holder until the revision has been unchanged for its TTL. Use
    /// a TTL of zero if the program has released the lease.
    pub foreign_holder: Option<LeaseHolder>,
}

impl Entry {
    /// Creates an entry with no foreign holder.
    pub fn new(revision: Revision, value: Bytes) -> Self {
        Self { revision, value, foreign_holder: None }
    }
}

/// A holder in the form that other programs understand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseHolder {
    /// The holder's name.
    pub name: String,
    /// How long the holder may rely on the record after it was written.
    pub ttl: Duration,
}

/// The new content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The value to store. It differs from every earlier value of the record.
    pub value: Bytes,
    /// The lease's holder or the live member, if there is one. Ignore this unless your store shows
    /// holders to other programs.
    pub holder: Option<LeaseHolder>,
}

/// Records and their names, in any order.
pub type Listing = Vec<(RecordName, Entry)>;

/// A stream of changed records. `None` means that the record was deleted.
pub type Changes = BoxStream<'static, Result<(RecordName, Option<Entry>), BoxError>>;

/// A key-value store with compare-and-swap and watches. Each instance represents one namespace.
///
/// # Contract
/// 1. `swap` and `delete` compare and write in one atomic step. If a revision is expected and the
///    record doesn't exist, they change nothing.
/// 2. A record's revision is never reused for another value, even after a deletion or a restore.
/// 3. `load`, `list` and the listing from `watch` see every completed write from any process.
/// 4. A watch delivers each record's changes in order, with any delay. It may skip a state that has
///    been overwritten. If it can't continue without missing a change, it ends or fails.
/// 5. Completed writes are durable. After a restore, delete [`RecordName::identity`] before clients
///    reconnect.
///
/// Connecting probes clauses 1 and 2, and rejects a store that violates them.
///
/// # Errors
/// Return your client's errors unchanged. Write errors are treated as `Indeterminate`, and read
/// errors as `Unavailable`. Return a [`StoreError`](crate::StoreError) to override this.
///
/// # Cancel safety
/// Calls run concurrently, and are dropped after 5 s. A dropped write may still take effect.
#[async_trait]
pub trait ClocklessStore: Send + Sync + 'static {
    /// `async fn load(&self, name: &RecordName) -> Result<Option<Entry>, BoxError>`
    ///
    /// Reads a record.
    async fn load(&self, name: &RecordName) -> Result<Option<Entry>, BoxError>;

    /// `async fn list(&self, folder: &str) -> Result<Listing, BoxError>`
    ///
    /// Reads the records in a [folder](RecordName::folder). You can treat it as a name prefix.
    async fn list(&self, folder: &str) -> Result<Listing, BoxError>;

    /// `async fn names(&self, prefix: &str) -> Result<Option<Vec<RecordName>>, BoxError>`
    ///
    /// Lists the names that start with `prefix`, which may span many folders. Only exports and
    /// imports need this, and it may take minutes. The default returns `None`, which means
    /// unsupported.
    async fn names(&self, prefix: &str) -> Result<Option<Vec<RecordName>>, BoxError> {
        let _ = prefix;
        Ok(None)
    }

    /// `async fn swap(&self, name, expected, write) -> Result<Option<Revision>, BoxError>`
    ///
    /// Writes a record if its revision matches `expected`, where `None` means that the record must
    /// not exist. Returns the new revision, or `None` if the comparison failed.
    async fn swap(
        &self,
        name: &RecordName,
        expected: Option<&Revision>,
        write: Write,
    ) -> Result<Option<Revision>, BoxError>;

    /// `async fn delete(&self, name: &RecordName, expected: &Revision) -> Result<bool, BoxError>`
    ///
    /// Deletes a record if its revision matches. Returns whether it was deleted.
    async fn delete(&self, name: &RecordName, expected: &Revision) -> Result<bool, BoxError>;

    /// `async fn watch(&self) -> Result<(Listing, Changes), BoxError>`
    ///
    /// Returns all [watched](RecordName::is_watched) records, and their changes from then on. The
    /// kit calls this again if the stream ends, fails or falls behind. A store without
    /// notifications can produce the stream by polling.
    async fn watch(&self) -> Result<(Listing, Changes), BoxError>;

    /// `async fn first_watch(&self) -> Result<Option<(Listing, Changes)>, BoxError>`
    ///
    /// Like [`watch`](Self::watch), but the listing may leave out leases that were written without a
    /// [holder](Write::holder) in the last two minutes. The stream must still include every change.
    ///
    /// The kit tries this while connecting, so that a short-lived process doesn't download every
    /// lock that was used recently. The default returns `None`, which means unsupported.
    async fn first_watch(&self) -> Result<Option<(Listing, Changes)>, BoxError> {
        Ok(None)
    }

    /// Returns the size of the largest value that the store accepts. Larger writes are rejected
    /// without calling `swap`. The default, 2 MiB, fits every record.
    fn max_value_bytes(&self) -> usize {
        2 << 20
    }

    /// Returns the store's guarantees, which nodes check against their requirements.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}
