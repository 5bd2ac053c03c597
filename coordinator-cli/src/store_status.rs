//! Reads a store's settings and quarantine, for every command that shows them.

use std::time::Duration;

use anyhow::{Result, anyhow};
use coordinator_core::{LockBackend, LockError, StoreStatus};
use serde::Serialize;

/// The cause that a backend reports for an optional method that it doesn't implement.
const UNSUPPORTED: &str = "not supported by this backend";

/// A quarantine, as it appears in `--json` output.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Quarantine {
    /// A stable name, such as `server-changed`.
    pub(crate) cause: &'static str,
    /// The cause as a clause that can follow "because".
    pub(crate) reason: String,
    /// An upper bound. It is in whole seconds, so that it rarely changes between two reads.
    pub(crate) seconds_left: u64,
}

impl Quarantine {
    pub(crate) fn of(status: &StoreStatus) -> Option<Self> {
        status.quarantine.as_ref().map(|quarantine| Self {
            cause: quarantine.cause.as_str(),
            reason: quarantine.cause.to_string(),
            seconds_left: seconds(quarantine.ends_within),
        })
    }
}

/// Returns the status, or `None` if the backend doesn't report one.
pub(crate) async fn read(locks: &dyn LockBackend) -> Result<Option<StoreStatus>> {
    match locks.store_status().await {
        Ok(status) => Ok(Some(status)),
        Err(LockError::Rejected { source, .. }) if source.to_string() == UNSUPPORTED => Ok(None),
        Err(error) => Err(explain("read the store's status", error)),
    }
}

/// Rewords an error about the whole store, because the original names a key.
pub(crate) fn explain(action: &str, error: LockError) -> anyhow::Error {
    match error {
        LockError::Rejected { source, .. } | LockError::Unavailable { source, .. } => {
            anyhow!(source).context(format!("cannot {action}"))
        }
        LockError::Indeterminate { source, .. } => anyhow!(source).context(format!(
            "the request to {action} has an unknown outcome, and is safe to repeat"
        )),
        error => error.into(),
    }
}

/// Rounds up to whole seconds, so that a wait never shows as zero.
pub(crate) fn seconds(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}
