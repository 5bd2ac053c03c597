//! Limits the requests in flight, and pauses them while the API server is throttling.

use std::time::Duration;

use coordinator_backend_kit::__private::Patience;
use coordinator_backend_kit::Mutex;
use coordinator_core::BoxError;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

use crate::error::unavailable;
use crate::silence::Deadlines;

const MIN_PAUSE: Duration = Duration::from_secs(1);
/// An API server can be configured to throttle every request until it is ready. Renewals must
/// resume as quickly after that as after any other outage (T6).
const RENEWAL_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_mins(1);
/// A write gets more time than a read, because failing it makes its outcome unknown, and an admission
/// webhook only delays writes. In total, it gets about as long as a renewal with the default TTL.
const WRITE_ALLOWANCE: Duration = Duration::from_millis(2_200);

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
            renewals: Lane::new(16, RENEWAL_PAUSE),
            checkpoints: Lane::new(8, MAX_PAUSE),
            lists: Lane::new(8, MAX_PAUSE),
            // Heartbeats depend on reads of the identity (Y5).
            other: Lane::new(16, MIN_PAUSE),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read,
    Write,
}

/// How long the latest read and the latest write took.
#[derive(Default)]
struct Latencies {
    read: Duration,
    write: Duration,
}

pub(crate) struct Lane {
    permits: Semaphore,
    paused_until: Mutex<Instant>,
    max_pause: Duration,
    /// A lane's requests are alike, so these predict the next ones.
    latencies: Mutex<Latencies>,
}

impl Lane {
    fn new(permits: usize, max_pause: Duration) -> Self {
        Self {
            permits: Semaphore::new(permits),
            paused_until: Mutex::new(Instant::now()),
            max_pause,
            latencies: Mutex::default(),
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

    /// Adapts to a slow server, so that its requests aren't mistaken for lost ones (T8).
    pub(crate) fn deadlines(&self, access: Access) -> Deadlines {
        let (latency, allowance) = match access {
            Access::Read => (self.latencies.lock().read, Duration::ZERO),
            Access::Write => (self.latencies.lock().write, WRITE_ALLOWANCE),
        };
        let probe_after = Patience::after(latency).limit();
        Deadlines {
            probe_after,
            // This has no upper bound, or a list that is slower than the probe might never complete.
            fail_after: probe_after.max(latency * 2) + allowance,
        }
    }

    pub(crate) fn record(&self, access: Access, latency: Duration) {
        let mut latencies = self.latencies.lock();
        match access {
            Access::Read => latencies.read = latency,
            Access::Write => latencies.write = latency,
        }
    }

    pub(crate) fn pause(&self, retry_after: Duration) {
        let pause = retry_after.max(MIN_PAUSE).min(self.max_pause);
        let mut until = self.paused_until.lock();
        *until = (*until).max(Instant::now() + pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// T8
    #[test]
    fn a_read_that_was_given_up_always_gets_more_time() {
        let lane = Lanes::new().lists;
        for _ in 0..5 {
            let given = lane.deadlines(Access::Read).fail_after;
            lane.record(Access::Read, given);
            assert!(lane.deadlines(Access::Read).fail_after > given);
        }
    }

    /// T6
    #[tokio::test(start_paused = true)]
    async fn only_renewals_are_retried_before_the_requested_delay() {
        let lanes = Lanes::new();
        for (lane, expected) in [(&lanes.renewals, 250), (&lanes.lists, 5_000)] {
            let start = Instant::now();
            lane.pause(Duration::from_secs(5));
            assert!(lane.enter(start + MAX_PAUSE).await.is_ok());
            assert_eq!(start.elapsed().as_millis(), expected);
        }
    }
}
