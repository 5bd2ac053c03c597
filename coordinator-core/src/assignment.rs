//! The store for shard assignments, which are replaced by compare-and-swap.

use std::collections::BTreeSet;
use std::future::pending;

use async_trait::async_trait;
use bytes::Bytes;

use crate::errors::{AssignmentError, UNSUPPORTED};
use crate::guarantees::Guarantees;
use crate::names::{Group, Keyspace, MemberId, StoreId};
use crate::numbers::{Epoch, FencingToken, Incarnation};

/// The largest document, in bytes (rule S10).
pub const MAX_DOCUMENT_BYTES: usize = 1024 * 1024;

/// A stored document, and its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDocument {
    /// The epoch that the store stamped on it.
    pub epoch: Epoch,
    /// The document, as it was swapped in.
    pub document: Bytes,
}

/// The answer to [`AssignmentStore::lead`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannerFence {
    /// Swaps of planners with a lower token are refused from now on. This is the present document.
    Led(Option<StoredDocument>),
    /// A planner with a higher token leads.
    Fenced {
        /// The higher token.
        by: FencingToken,
    },
}

/// A request to replace the document of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Swap {
    /// The group.
    pub group: Group,
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The epoch of the document to replace. `None` if there is no document yet.
    pub expected: Option<Epoch>,
    /// The highest epoch that the planner has seen. The new one will be higher (K1).
    pub floor: Option<Epoch>,
    /// The planner's fencing token.
    pub token: FencingToken,
    /// The members that the new document counts as ended. The swap checks each, and makes
    /// tombstones of those that are due.
    pub ended: Vec<(MemberId, Incarnation)>,
    /// The new document. The store does not read it.
    pub document: Bytes,
}

impl Swap {
    /// A request to store the first document, which counts no member as ended.
    pub fn new(group: Group, keyspace: Keyspace, token: FencingToken, document: Bytes) -> Self {
        Self {
            group,
            keyspace,
            expected: None,
            floor: None,
            token,
            ended: Vec::new(),
            document,
        }
    }
}

/// The answer to [`AssignmentStore::swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swapped {
    /// The document was stored, under this epoch.
    Stored(Epoch),
    /// The stored document is not the expected one. Nothing changed.
    Conflict {
        /// The epoch of the stored document.
        found: Option<Epoch>,
    },
    /// A planner with a higher token leads. Nothing changed.
    Fenced {
        /// The higher token.
        by: FencingToken,
    },
    /// These members have not ended, or have no record. Nothing changed.
    NotEnded(Vec<(MemberId, Incarnation)>),
}

/// Keeps one document per keyspace, in the same store as its members. The document is replaced by
/// compare-and-swap.
///
/// # Contract
/// 1. `swap` is atomic. It stores the document only if the stored epoch is `expected`, no planner
///    with a higher token has led or swapped, and each member in `ended` has left, is due, or is a
///    tombstone *at that moment*. It makes tombstones of the due ones. Otherwise it changes
///    nothing.
/// 2. A member without a record has not ended (G7): `NotEnded`.
/// 3. The epochs of a keyspace strictly increase, through restart and data loss (K1). They
///    are at least the store's clock in milliseconds.
/// 4. `lead` raises the planner token and reads the document, in one atomic step. The epoch does
///    not change.
/// 5. `load` returns the document as it was swapped in, byte for byte. It never returns an older
///    document than before, unless the store lost its data.
/// 6. Keyspaces and groups are independent of each other.
/// 7. A store that lost its data refuses `swap` until its quarantine has passed (I2).
/// 8. A document over [`MAX_DOCUMENT_BYTES`] is `Rejected`.
/// 9. `changed` is a hint. It may return at any time, for no reason.
///
/// # Fencing
/// By `token`, as clause 1 says. Two planners at the same time do no harm.
///
/// # Ordering
/// Calls on one keyspace, and those on the members of its group, are linearizable together.
///
/// # Cancel safety
/// Not cancel safe, except for `load` and `changed`: a dropped call may still take effect.
///
/// # Errors
/// An error means that there was no answer. After `Indeterminate`, load the document and compare.
#[async_trait]
pub trait AssignmentStore: Send + Sync + 'static {
    /// `async fn load(&self, group, keyspace) -> Result<Option<StoredDocument>, AssignmentError>`
    ///
    /// Reads the document.
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError>;

    /// `async fn lead(&self, group, keyspace, token) -> Result<PlannerFence, AssignmentError>`
    ///
    /// Shuts out planners with a lower token, and reads the document.
    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, AssignmentError>;

    /// `async fn swap(&self, swap: &Swap) -> Result<Swapped, AssignmentError>`
    ///
    /// Replaces the document.
    async fn swap(&self, swap: &Swap) -> Result<Swapped, AssignmentError>;

    /// `async fn changed(&self, group, keyspace, known) -> Result<(), AssignmentError>`
    ///
    /// Waits until the epoch may differ from `known`. A hint. Cancel safe. The default never
    /// returns.
    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), AssignmentError> {
        let _ = (group, keyspace, known);
        pending().await
    }

    /// `async fn keyspaces(&self, group: &Group) -> Result<BTreeSet<Keyspace>, AssignmentError>`
    ///
    /// Lists the keyspaces that have a document, or a planner that is about to write the first.
    /// The default is `Rejected`.
    ///
    /// ```
    /// # use coordinator_core::{AssignmentError, AssignmentStore, Group};
    /// # async fn example(store: &dyn AssignmentStore, group: &Group) -> Result<(), AssignmentError> {
    /// for keyspace in store.keyspaces(group).await? {
    ///     let document = store.load(group, &keyspace).await?;
    /// }
    /// # Ok(()) }
    /// ```
    async fn keyspaces(&self, group: &Group) -> Result<BTreeSet<Keyspace>, AssignmentError> {
        let _ = group;
        Err(AssignmentError::rejected("list", "*", UNSUPPORTED))
    }

    /// Identifies the store and its namespace.
    fn store(&self) -> StoreId;

    /// The guarantees that the store was found to give.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}
