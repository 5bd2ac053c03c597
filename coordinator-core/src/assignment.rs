//! Storage for shard assignments, updated by compare-and-swap.

use std::collections::BTreeSet;
use std::future::pending;

use async_trait::async_trait;
use bytes::Bytes;

use crate::errors::{AssignmentError, UNSUPPORTED};
use crate::guarantees::Guarantees;
use crate::names::{Group, Keyspace, MemberId, StoreId};
use crate::numbers::{Epoch, FencingToken, Incarnation};

/// The maximum size of an assignment document, in bytes.
// See S10.
pub const MAX_DOCUMENT_BYTES: usize = 1024 * 1024;

/// A stored document and its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDocument {
    /// The epoch assigned by the store.
    pub epoch: Epoch,
    /// The encoded document, exactly as written.
    pub document: Bytes,
}

/// The result of [`AssignmentStore::lead`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannerFence {
    /// Planners with a lower token are now fenced off. Contains the current document, if any.
    Led(Option<StoredDocument>),
    /// A planner with a higher token has taken over.
    Fenced {
        /// The higher token.
        by: FencingToken,
    },
}

/// A request to replace a keyspace's assignment document.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Swap {
    /// The group.
    pub group: Group,
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The epoch of the document to replace, or `None` if there is no document yet.
    pub expected: Option<Epoch>,
    /// The highest epoch the planner has seen. The new epoch will be higher.
    // See K1.
    pub floor: Option<Epoch>,
    /// The planner's fencing token.
    pub token: FencingToken,
    /// The incarnations that the new document assumes have ended. The store verifies each one, and
    /// tombstones any that are [due](crate::MemberState::Due).
    pub ended: Vec<(MemberId, Incarnation)>,
    /// The new document, which is opaque to the store.
    pub document: Bytes,
}

impl Swap {
    /// Creates a request to store a keyspace's first document, with an empty `ended` list.
    pub fn new(group: Group, keyspace: Keyspace, token: FencingToken, document: Bytes) -> Self {
        Self { group, keyspace, expected: None, floor: None, token, ended: Vec::new(), document }
    }
}

/// The result of [`AssignmentStore::swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swapped {
    /// The document was stored with this epoch.
    Stored(Epoch),
    /// The stored epoch did not match `expected`. Nothing changed.
    Conflict {
        /// The epoch of the stored document.
        found: Option<Epoch>,
    },
    /// A planner with a higher token has taken over. Nothing changed.
    Fenced {
        /// The higher token.
        by: FencingToken,
    },
    /// The listed members are still live or have no membership record. Nothing changed.
    NotEnded(Vec<(MemberId, Incarnation)>),
}

/// Stores one assignment document per keyspace, updated by compare-and-swap. It must use the same
/// store as the group's [`MembershipStore`](crate::MembershipStore).
///
/// # Contract
/// 1. `swap` is atomic. It succeeds only if the stored epoch is `expected`, no planner with a
///    higher token has called `lead` or `swap`, and every member in `ended` has left, is due, or is
///    tombstoned *at the time of the swap*. A successful swap tombstones the due members. A failed
///    swap changes nothing.
/// 2. A missing record does not prove that a membership has ended, so `swap` returns `NotEnded` in
///    that case.
/// 3. A keyspace's epochs strictly increase, even across restarts and data loss. A new epoch is
///    never lower than the store's current timestamp in milliseconds.
/// 4. `lead` atomically raises the planner token and reads the document. It does not change the
///    epoch.
/// 5. `load` returns the document byte for byte. It never returns an older document than a previous
///    call did, unless the store has lost data.
/// 6. Keyspaces and groups are independent of each other.
/// 7. After data loss, `swap` fails until the quarantine ends.
/// 8. A document larger than [`MAX_DOCUMENT_BYTES`] is `Rejected`.
/// 9. `changed` is only a hint and may return spuriously.
/// 10. `reload` returns what `load` would, except that it may return `cached` if the stored epoch
///     is *equal* to `cached.epoch`. A lower epoch or a missing document reveals data loss.
///
/// # Fencing
/// Swaps are fenced by `token` (clause 1), so concurrent planners are safe.
///
/// # Ordering
/// Calls on a keyspace are linearizable with each other and with its group's membership calls.
///
/// # Cancel safety
/// `load`, `reload` and `changed` are cancel safe. Any other call may still take effect after it is
/// dropped.
///
/// # Errors
/// Conflicts and fencing are reported as `Ok`. After an `Indeterminate` error, load the document to
/// find out whether the swap succeeded.
// See G7, K1 and I2.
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

    /// `async fn reload(&self, group, keyspace, cached) -> Result<Option<StoredDocument>, AssignmentError>`
    ///
    /// Reads the document, but may skip the download and return a clone of `cached` if the stored
    /// epoch is equal to `cached.epoch`. The default implementation calls `load`.
    ///
    /// An epoch may be reused after data loss, so call `load` once the store identity has changed.
    async fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        let _ = cached;
        self.load(group, keyspace).await
    }

    /// `async fn lead(&self, group, keyspace, token) -> Result<PlannerFence, AssignmentError>`
    ///
    /// Fences off planners with a lower token and reads the document.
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
    /// Waits until the epoch may differ from `known`. This method is cancel safe and may return
    /// spuriously. The default implementation never returns.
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
    /// Lists the keyspaces that already have a document or whose planner is about to write one. The
    /// default implementation returns `Rejected`.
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

    /// Returns the size of the largest document that the store accepts. Planners limit item sets
    /// to fit. The default is [`MAX_DOCUMENT_BYTES`].
    fn max_document_bytes(&self) -> usize {
        MAX_DOCUMENT_BYTES
    }

    /// Returns whether every process receives every swap, so that `changed` never misses one and
    /// costs no requests. A node that has no bus then sends its requests to resign, hand over and
    /// drain through this store. The default is `false`.
    fn is_mirrored(&self) -> bool {
        false
    }

    /// Identifies the store and its namespace.
    fn store(&self) -> StoreId;

    /// Returns the guarantees detected for this store.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}
