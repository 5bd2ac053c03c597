//! Builds a backend from a store without a clock.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Backend, MIN_TTL, StoreId};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::Notify;

use super::assignments::Assignments;
use super::checkpoints::Checkpoints;
use super::handle::Handle;
use super::identity::{IdentityTracker, IfEmpty};
use super::leases::Leases;
use super::members::Members;
use super::mirror::Ticket;
use super::name::Kind;
use super::namespace::{Namespace, Scope};
use super::store::ClocklessStore;
use super::time::Clocks;
use super::update::Records;
use super::{probe, watcher};
use crate::closer::Closer;
use crate::mutex::Mutex;
use crate::precompiled::Precompiled;
use crate::store_adapter::StoreAdapter;
use crate::store_error::StoreError;

/// Builds a [`Backend`] with locks, membership, assignments and checkpoints from a
/// [`ClocklessStore`].
///
/// ```
/// # use coordinator_backend_kit::StoreError;
/// # use coordinator_backend_kit::clockless::{ClocklessBackend, ClocklessStore};
/// # async fn example(store: impl ClocklessStore) -> Result<(), StoreError> {
/// let backend = ClocklessBackend::new("acme://cluster/billing").connect(store).await?;
/// # Ok(()) }
/// ```
///
/// A renewal, heartbeat, release or checkpoint save takes one request, and a grant takes four in
/// three round trips. Heartbeats also read the identity once every `max_ttl - ttl`.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct ClocklessBackend {
    id: StoreId,
    max_ttl: Option<Duration>,
    pub(crate) is_inspector: bool,
    is_read_only: bool,
    skips_probe: bool,
    trust_empty_store: bool,
    cleanup: bool,
    checkpoint_rate: Option<NonZeroU32>,
    base: Backend,
    closer: Closer,
}

impl ClocklessBackend {
    /// Creates a builder with the default settings.
    ///
    /// `id` identifies the store and namespace, and must be the same in every process. It appears
    /// in logs, so don't include a password.
    pub fn new(id: impl Into<StoreId>) -> Self {
        Self {
            id: id.into(),
            max_ttl: None,
            is_inspector: false,
            is_read_only: false,
            skips_probe: false,
            trust_empty_store: false,
            cleanup: true,
            checkpoint_rate: None,
            base: Backend::default(),
            closer: Closer::default(),
        }
    }

    /// Sets the maximum TTL, which is also the length of the quarantine after data loss. All
    /// processes should use the same value. Default: the stored value, or 30 s for a new store.
    ///
    /// A value below the store's is rejected. With a higher one, TTLs stay limited to the store's
    /// value until you [raise](coordinator_core::StoreChange::RaiseMaxTtl) it.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = Some(max_ttl);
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

    /// Sets whether this process deletes the records of free leases after 2 minutes, and those of
    /// departed members after an hour. Both are kept for at least `max_ttl` plus 90 s. Default: true.
    pub fn cleanup(mut self, enabled: bool) -> Self {
        self.cleanup = enabled;
        self
    }

    /// Limits this process's checkpoint saves per second. Each 4 KiB of a position counts as one
    /// save, and loads are exempt. Bursts of up to 30 times the limit are allowed. Default: no limit.
    ///
    /// Further saves wait, and keyspaces take turns. If shards keep saving faster than the limit,
    /// their final saves can miss the drain timeout.
    pub fn checkpoint_rate(mut self, saves_per_second: NonZeroU32) -> Self {
        self.checkpoint_rate = Some(saves_per_second);
        self
    }

    /// Takes the bus, clock, executor and seed from another backend. A simulation can use this to
    /// control time and to make runs reproducible.
    pub fn based_on(mut self, base: Backend) -> Self {
        self.base = base;
        self
    }

    /// Checks the store's compare-and-swap and creates the backend, initializing the namespace if
    /// necessary.
    ///
    /// # Errors
    /// Fails if `max_ttl` is out of range, or if the store is unreachable, fails the check, uses a
    /// higher `max_ttl`, or was written in a newer format.
    pub async fn connect(self, store: impl ClocklessStore) -> Result<Backend, StoreError> {
        let allowed = MIN_TTL..=Duration::from_hours(24);
        if let Some(max_ttl) = self.max_ttl
            && !allowed.contains(&max_ttl)
        {
            return Err(StoreError::rejected(format!(
                "max_ttl is {max_ttl:?}; it must be between {MIN_TTL:?} and 24h"
            )));
        }

        let seed = self.base.seed.unwrap_or_else(rand::random);
        let namespace = Arc::new(Namespace {
            store: Box::new(store),
            id: self.id.clone(),
            is_read_only: self.is_read_only,
            clocks: Clocks::new(self.base.clock.clone()),
            mirror: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            full: Notify::new(),
        });
        self.open(namespace).await
    }

    fn open(self, namespace: Arc<Namespace>) -> Precompiled<'static, Result<Backend, StoreError>> {
        Precompiled::new(async move {
            if !self.skips_probe {
                probe::run(&namespace).await?;
            }

            let (listing, changes) = watcher::open(&namespace).await?;
            let is_empty = listing
                .iter()
                .all(|(name, entry)| name.kind() == Some(Kind::Probe) || entry.value.is_empty());
            let if_empty = if self.trust_empty_store && is_empty {
                IfEmpty::Trust
            } else {
                IfEmpty::Quarantine
            };
            let identity =
                IdentityTracker::open(namespace.clone(), self.max_ttl, self.is_inspector, if_empty)
                    .await?;
            namespace.refresh(listing, Ticket::default(), Scope::FirstWatch).await?;
            if let Some(left) = identity.last().quarantine(namespace.clocks.now()) {
                tracing::warn!(
                    store = %namespace.id,
                    "the store is new or may have lost data; no new leases for up to {left:.0?}"
                );
            }

            let records = Arc::new(Records::new(namespace, identity));
            let handle = Handle::start(
                records.clone(),
                changes,
                self.base.executor.clone(),
                self.cleanup,
                self.closer,
            );
            let members = Members::new(handle.clone());
            let assignments = Assignments::new(handle.clone());
            let checkpoints = Checkpoints::new(handle.clone(), self.checkpoint_rate);
            Ok(Backend {
                locks: Some(Arc::new(StoreAdapter::new(Leases(handle), records.clone()))),
                members: Some(Arc::new(StoreAdapter::new(members, records.clone()))),
                assignments: Some(Arc::new(StoreAdapter::new(assignments, records.clone()))),
                checkpoints: Some(Arc::new(StoreAdapter::new(checkpoints, records))),
                ..self.base
            })
        })
    }
}

/// Makes the backend reject every write. It reports a missing identity as a quarantine that hasn't
/// started yet.
pub fn read_only_clockless(builder: ClocklessBackend) -> ClocklessBackend {
    ClocklessBackend {
        is_inspector: true,
        is_read_only: true,
        skips_probe: true,
        cleanup: false,
        ..builder
    }
}

/// Skips the compare-and-swap check, for a store that passed it when it was initialized.
pub fn without_probe(builder: ClocklessBackend) -> ClocklessBackend {
    ClocklessBackend { skips_probe: true, ..builder }
}

/// Makes `closer` stop the backend's watch and cleanup.
pub fn closed_by(builder: ClocklessBackend, closer: Closer) -> ClocklessBackend {
    ClocklessBackend { closer, ..builder }
}
