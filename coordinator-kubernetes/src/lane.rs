//! Limits the requests in flight, and pauses them while the API server is throttling.

use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::BoxError;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

use crate::error::unavailable;

const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_mins(1);

/// One lane per kind of request, so that no kind can starve another.
pub(crate) struct Lanes {
    /// Updates of existing records other than checkpoints, which are mostly renewals.
    pub(crate) renewals: Lane,
    pub(crate) checkpoints: Lane,
    /// Lists and watches, which a restarted API server throttles while it fills its cache.
    pub(crate) lists: Lane,
    pub(crate) other: Lane,
}

impl Lanes {
    pub(crate) fn new() -> Self {
        Self {
            renewals: Lane::new(16, MIN_PAUSE),
            checkpoints: Lane::new(8, MAX_PAUSE),
            lists: Lane::new(8, MAX_PAUSE),
            // Heartbeats depend on reads of the identity (Y5).
            other: Lane::new(16, MIN_PAUSE),
        }
    }
}

pub(crate) struct Lane {
    permits: Semaphore,
    paused_until: Mutex<Instant>,
    max_pause: Duration,
}

impl Lane {
    fn new(permits: usize, max_pause: Duration) -> Self {
        Self {
            permits: Semaphore::new(permits),
            paused_until: Mutex::new(Instant::now()),
            max_pause,
        }
    }

    /// Waits until a request may be sent. Fails if the lane is paused beyond `deadline`.
    pub(crate) async fn enter(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, BoxError> {
        let permit = self.permits.acquire().await?;
        loop {
            let until = *self.paused_until.lock();
            if until <= Instant::now() {
                return Ok(permit);
            }
            if until > deadline {
                return Err(unavailable(
                    "the Kubernetes API server is throttling requests (429); if this persists, \
                     give the service account a higher priority with a FlowSchema",
                ));
            }
            sleep_until(until).await;
        }
    }

    pub(crate) fn pause(&self, retry_after: Duration) {
        let mut until = self.paused_until.lock();
        *until = (*until).max(Instant::now() + retry_after.clamp(MIN_PAUSE, self.max_pause));
    }
}
