//! From a record store to a backend.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_core::{Backend, StoreId};

use super::namespace::{Namespace, in_time};
use super::requests::Tables;
use super::store::RecordStore;
use crate::store_adapter::StoreAdapter;
use crate::store_error::StoreError;

/// Makes a [`Backend`] of a [`RecordStore`]: locks, members, assignments and checkpoints.
///
/// ```
/// # use coordinator_backend_kit::{RecordBackend, RecordStore, StoreError};
/// # async fn example(store: impl RecordStore) -> Result<(), StoreError> {
/// let backend = RecordBackend::new("acme://db1/billing").connect(store).await?;
/// # Ok(()) }
/// ```
///
/// # Limits
/// - A write takes four round trips.
/// - A group is one record, which each heartbeat writes. That suits up to about 50 members, counting
///   those that ended in the last hour. Above eight members, updates are spread over up to 4 s.
/// - A release wakes all waiters, and the fastest wins. A dead holder costs its TTL.
/// - The clock is read before the swap. So a lease or member that a reader has just seen as expired
///   may still be renewed by a request under way, unless another was granted its key or shards.
/// - Released lock names are deleted only if the store implements
///   [`RecordCleanup`](crate::RecordCleanup).
/// - A planner that loses a race may leave tombstones of members that were due.
#[derive(Debug, Clone)]
pub struct RecordBackend {
    id: StoreId,
    max_ttl: Duration,
    trust_empty_store: bool,
}

impl RecordBackend {
    /// The default settings. `id` names the store and its namespace, the same in all processes. It
    /// is logged, so leave passwords out.
    pub fn new(id: impl Into<StoreId>) -> Self {
        Self {
            id: id.into(),
            max_ttl: MAX_TTL,
            trust_empty_store: false,
        }
    }

    /// Sets the longest TTL, which is also how long nothing is granted after a loss of data. All
    /// processes must agree. Default: 30 s.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = max_ttl;
        self
    }

    /// Grants at once if the store is empty at the start. Otherwise a new store waits for
    /// `max_ttl`, because it looks like one that was emptied under running holders. Default: false.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.trust_empty_store = trust;
        self
    }

    /// Reads or creates the identity of the namespace.
    ///
    /// # Errors
    /// If the store does not answer, has another `max_ttl`, or is of a newer version.
    pub async fn connect(self, store: impl RecordStore) -> Result<Backend, StoreError> {
        let Self { id, max_ttl, .. } = self;
        if !(MIN_TTL..=Duration::from_hours(24)).contains(&max_ttl) {
            return Err(StoreError::rejected(format!(
                "max_ttl is {max_ttl:?}, allowed are {MIN_TTL:?} to a day"
            )));
        }
        let namespace = Arc::new(Namespace::new(store, id, max_ttl));
        in_time(namespace.identity(self.trust_empty_store)).await?;
        Ok(Backend::from_store(StoreAdapter::new(
            Tables::new(&namespace),
            namespace,
        )))
    }
}
