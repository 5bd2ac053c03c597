//! Limits how many of a set's runs are in progress on this member (J10).

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit on a set's runs. The default has no limit.
#[derive(Debug, Clone, Default)]
pub(super) struct Concurrency(Option<Arc<Semaphore>>);

/// Lets one attempt run.
pub(super) struct RunPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

impl Concurrency {
    pub(super) fn new(limit: Option<usize>) -> Self {
        let permits = limit.map(|limit| limit.min(Semaphore::MAX_PERMITS));
        Self(permits.map(Semaphore::new).map(Arc::new))
    }

    pub(super) fn try_acquire(&self) -> Option<RunPermit> {
        let permit = match self.0.clone() {
            Some(semaphore) => Some(semaphore.try_acquire_owned().ok()?),
            None => None,
        };
        Some(RunPermit { _permit: permit })
    }

    /// Serves its callers in order.
    pub(super) async fn acquire(&self) -> RunPermit {
        let permit = match self.0.clone() {
            Some(semaphore) => semaphore.acquire_owned().await.ok(),
            None => None,
        };
        RunPermit { _permit: permit }
    }
}
