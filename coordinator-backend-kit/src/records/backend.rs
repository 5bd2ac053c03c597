//! Builds a backend from a record store.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Backend, MAX_TTL, MIN_TTL, StoreId};

use super::liveness::Liveness;
use super::namespace::{IfEmpty, Namespace, with_timeout};
use super::requests::Tables;
use super::store::RecordStore;
use crate::max_ttl::check_max_ttl;
use crate::precompiled::Precompiled;
use crate::store_adapter::StoreAdapter;
use crate::store_error::StoreError;

/// Builds a [`Backend`] with locks, membership, assignments and checkpoints from a [`RecordStore`].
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
/// - Each group is a single record that every heartbeat rewrites. This scales to about 50 members.
///   The record also keeps 128 members that left or expired, for up to an hour. With more than
///   eight members, change notifications are staggered over up to 4 s.
/// - Locks aren't fair: a release wakes one waiter in each process, and the first one to retry
///   acquires the lock. If a holder crashes, waiters must wait for its lease to expire, unless the
///   store implements [`RecordStore::liveness_proof`].
/// - The clock is read before the swap. An in-flight request can therefore renew a lease or
///   membership that a reader just saw as expired, unless its key or shards have been reassigned.
/// - The records of released locks are deleted only if the store implements
///   [`RecordCleanup`](crate::RecordCleanup).
/// - A planner that loses a race may still write tombstones for expired members.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct RecordBackend {
    id: StoreId,
    max_ttl: Duration,
    pub(crate) is_inspector: bool,
    pub(crate) is_read_only: bool,
    trust_empty_store: bool,
    fast_takeover: bool,
    fast_death: bool,
}

impl RecordBackend {
    /// Creates a builder with the default settings.
    ///
    /// `id` identifies the store and namespace, and must be the same in every process. It appears
    /// in logs, so don't include a password.
    pub fn new(id: impl Into<StoreId>) -> Self {
        Self {
            id: id.into(),
            max_ttl: MAX_TTL,
            is_inspector: false,
            is_read_only: false,
            trust_empty_store: false,
            fast_takeover: true,
            fast_death: true,
        }
    }

    /// Sets the maximum TTL, which is also the length of the quarantine after data loss. All
    /// processes should use the same value. Default: 30 s.
    ///
    /// A value below the store's is rejected. With a higher one, TTLs stay limited to the store's
    /// value until you [raise](coordinator_core::StoreChange::RaiseMaxTtl) it.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = max_ttl;
        self
    }

    /// Skips the quarantine if the store is empty at startup. Default: false.
    ///
    /// Without this option, a new store grants no leases for `max_ttl`, because it is
    /// indistinguishable from a store that was wiped while leases were held.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.trust_empty_store = trust;
        self
    }

    /// Sets whether leases use [liveness proofs](RecordStore::liveness_proof). If `false`, this
    /// process's leases outlive it until they expire, and it also waits for a dead holder's lease
    /// to expire. Default: true.
    pub fn fast_takeover(mut self, enabled: bool) -> Self {
        self.fast_takeover = enabled;
        self
    }

    /// Sets whether this process's memberships end as soon as it dies, which requires
    /// [liveness proofs](RecordStore::liveness_proof). Default: true.
    pub fn fast_death(mut self, enabled: bool) -> Self {
        self.fast_death = enabled;
        self
    }

    /// Creates the backend, initializing the namespace if necessary.
    ///
    /// # Errors
    /// Fails if `max_ttl` is out of range, or if the store is unreachable, uses a higher
    /// `max_ttl`, or was written in a newer format.
    pub async fn connect(self, store: impl RecordStore) -> Result<Backend, StoreError> {
        self.open(Box::new(store)).await
    }

    fn open(
        self,
        store: Box<dyn RecordStore>,
    ) -> Precompiled<'static, Result<Backend, StoreError>> {
        Precompiled::new(async move {
            let Self { id, max_ttl, .. } = self;
            if !(MIN_TTL..=Duration::from_hours(24)).contains(&max_ttl) {
                return Err(StoreError::rejected(format!(
                    "max_ttl is {max_ttl:?}; it must be between {MIN_TTL:?} and 24h"
                )));
            }

            let mut namespace = Namespace::new(store, id, max_ttl, self.is_inspector);
            namespace.is_read_only = self.is_read_only;
            let namespace = Arc::new(namespace);
            let if_empty =
                if self.trust_empty_store { IfEmpty::Trust } else { IfEmpty::Quarantine };
            let identity = with_timeout(namespace.identity(if_empty)).await?;
            // A read-only process checks this only here, so it can follow a fleet that starts later.
            check_max_ttl(max_ttl, identity.max_ttl)?;

            let liveness = Liveness {
                namespace: namespace.clone(),
                fast_takeover: self.fast_takeover,
                fast_death: self.fast_death,
            };
            Ok(Backend::from_store(StoreAdapter::new(Tables::new(&namespace, liveness), namespace)))
        })
    }
}
