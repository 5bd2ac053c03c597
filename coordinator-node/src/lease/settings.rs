//! Campaign settings and their validation.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::lease::Patience;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{BoxError, FencingToken, Key};
use tokio::sync::Notify;

use crate::runtime::active_work::WorkKind;

pub(crate) struct CampaignConfig {
    pub(crate) key: Key,
    pub(crate) kind: WorkKind,
    /// The name shown in errors and logs, such as `election/scheduler`.
    pub(crate) name: String,
    /// The metrics label. Unlike `name`, it must have low cardinality.
    pub(crate) label: String,
    pub(crate) timing: LeaseTiming,
    pub(crate) patience: Patience,
    pub(crate) stall_limit: Option<Duration>,
    pub(crate) drain_timeout: Duration,
    pub(crate) floor: Option<FencingToken>,
    /// Wakes local observers when a term starts or ends on this node.
    pub(crate) changed: Arc<Notify>,
}

impl CampaignConfig {
    /// Returns `true` for a single-attempt election, whose term covers one scheduled run. These
    /// terms are frequent, so they are left out of the history and logged at debug level.
    pub(super) fn is_short_term(&self) -> bool {
        matches!(
            (self.kind, self.patience),
            (WorkKind::Ownership, Patience::Once)
        )
    }
}

/// Validates the settings common to elections and locks, and returns the resulting timing.
pub(crate) fn check_settings(
    (ttl, ttl_limit): (Duration, Duration),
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
