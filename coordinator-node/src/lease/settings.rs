//! Campaign settings and their validation.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::machine::lease::Patience;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{BoxError, FencingToken, Key, MemberId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::runtime::active_work::WorkKind;
use crate::runtime::recovery::Recovery;

#[derive(Clone)]
pub(crate) struct CampaignConfig {
    pub(crate) key: Key,
    pub(crate) kind: WorkKind,
    pub(crate) role: Role,
    /// The owner to record in the store, if it isn't just this member's name.
    pub(crate) owner: Option<MemberId>,
    /// The name shown in errors and logs, such as `election/scheduler`.
    pub(crate) name: String,
    /// The metrics label. Unlike `name`, it must have low cardinality.
    pub(crate) label: String,
    pub(crate) timing: LeaseTiming,
    pub(crate) patience: Patience,
    pub(crate) stall_limit: Option<Duration>,
    pub(crate) drain_timeout: Duration,
    pub(crate) floor: Option<FencingToken>,
    /// Whether the lease outlasts the holder's connections, so that the work never pauses (P17).
    pub(crate) survives_restarts: bool,
    /// Wakes local observers when a term starts or ends on this node.
    pub(crate) changed: Arc<Notify>,
    /// Set for long-running work, which outlasts a rejection.
    pub(crate) persistence: Option<Arc<Persistence>>,
    /// Canceled once a request is refused or fails, which means that the campaign has to wait.
    pub(crate) refused: Option<CancellationToken>,
}

/// What a campaign shares with the one that replaces it after a rejection.
pub(crate) struct Persistence {
    pub(super) recovery: Recovery,
    /// The highest token that the campaigns have seen (K1).
    pub(super) floor: Mutex<Option<FencingToken>>,
}

impl Persistence {
    pub(crate) fn new(recovery: Recovery) -> Arc<Self> {
        Arc::new(Self { recovery, floor: Mutex::default() })
    }
}

/// What a lease is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// An election or lock that work runs under.
    Work,
    /// The lease that work runs under in a semaphore or read-write lock.
    Slot,
    /// One of a multi-lock's locks, other than the last.
    Part,
    /// An internal lease that keeps readers and writers apart.
    Barrier,
    /// An internal lease that only orders waiters.
    Queue,
}

impl Role {
    /// Returns `true` if holding the lease means that work is running. Other leases may belong to
    /// a waiter, so they don't stall, drain or delay a shutdown.
    pub(crate) fn is_work(self) -> bool {
        matches!(self, Self::Work | Self::Slot)
    }

    pub(crate) fn is_internal(self) -> bool {
        matches!(self, Self::Barrier | Self::Queue)
    }

    /// Returns `true` if a long wait suggests a deadlock.
    pub(super) fn warns_of_long_wait(self) -> bool {
        matches!(self, Self::Work | Self::Part | Self::Barrier)
    }

    /// Returns `true` if other callers queue behind the campaign, so it must notice a release soon
    /// even if the store sends no notifications.
    pub(super) fn polls_eagerly(self) -> bool {
        matches!(self, Self::Slot | Self::Barrier | Self::Queue)
    }
}

impl CampaignConfig {
    /// Returns `true` for an internal lease, or a single-attempt election, whose term covers one
    /// scheduled run. These terms are frequent, so they are left out of the history and logged at
    /// debug level.
    pub(super) fn is_short_term(&self) -> bool {
        self.role.is_internal()
            || matches!((self.kind, self.patience), (WorkKind::Ownership, Patience::Once))
    }
}

/// Validates the settings common to elections and locks, and returns the resulting timing.
pub(crate) fn check_settings(
    ttl: Duration,
    ttl_limit: Duration,
    margin: Option<Duration>,
    drain_timeout: Option<Duration>,
    stall_limit: Option<Duration>,
) -> Result<LeaseTiming, BoxError> {
    // A zero duration would cancel the work immediately.
    let zero = |what| format!("{what} must be greater than zero");
    if drain_timeout == Some(Duration::ZERO) {
        return Err(zero("drain_timeout").into());
    }
    if stall_limit == Some(Duration::ZERO) {
        return Err(zero("stall_limit").into());
    }
    Ok(LeaseTiming::with_limit(ttl, margin, ttl_limit)?)
}
