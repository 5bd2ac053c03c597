//! Reconnect backoff and log throttling.

use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::{Instant, sleep};

/// The minimum interval between identical warnings.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// Tracks an outage from disconnect to reconnect.
///
/// A backend should keep reconnecting indefinitely without flooding the log. Logging is left to the
/// backend, so that warnings identify the store and use the backend's crate as their target.
///
/// ```
/// # use std::time::Duration;
/// # use coordinator_backend_kit::Outage;
/// # use coordinator_core::Backoff;
/// # async fn connect() -> std::io::Result<()> { Ok(()) }
/// # async fn reconnect() {
/// let backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// let mut outage = Outage::begin(backoff);
/// while let Err(error) = connect().await {
///     if outage.should_report(&error.to_string()) {
///         eprintln!("cannot connect for {:?}: {error}", outage.elapsed());
///     }
///     outage.pause().await;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Outage {
    began: Instant,
    backoff: Backoff,
    last_report: Option<(Instant, String)>,
}

impl Outage {
    /// Starts tracking an outage. Keep the backoff short because a leader has to reconnect before
    /// its lease expires.
    pub fn begin(backoff: Backoff) -> Self {
        Self { began: Instant::now(), backoff, last_report: None }
    }

    /// Returns the time since the outage began.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns whether to log this failure. A failure is logged immediately if its reason has
    /// changed, and at most once a minute otherwise.
    pub fn should_report(&mut self, reason: &str) -> bool {
        if let Some((reported_at, last_reason)) = &self.last_report
            && last_reason == reason
            && reported_at.elapsed() < REPEAT_AFTER
        {
            return false;
        }
        self.last_report = Some((Instant::now(), reason.to_owned()));
        true
    }

    /// Waits until the next attempt is due.
    pub async fn pause(&mut self) {
        let delay = self.backoff.next(&mut rand::rng());
        sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_reasons_are_throttled() {
        let mut outage = Outage::begin(Backoff::new(Duration::ZERO, Duration::ZERO));
        assert!(outage.should_report("a"));
        sleep(REPEAT_AFTER / 2).await;
        assert!(!outage.should_report("a"));
        assert!(outage.should_report("b"));
        sleep(REPEAT_AFTER / 2).await;
        assert!(outage.should_report("a"));
        sleep(REPEAT_AFTER).await;
        assert!(outage.should_report("a"));
    }
}
