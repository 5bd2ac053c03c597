//! Paces the attempts to reconnect, and the warnings about them.

use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::{Instant, sleep};

/// When to report the same reason again.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The time from the loss of a connection until there is a new one.
///
/// A backend should never give up reconnecting, and should not flood the log meanwhile. It writes
/// the warnings itself, so that they name its store and have its crate as their target.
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
    /// An outage that begins now. Keep the pauses short: a leader that waits for the store has only
    /// a part of its TTL left.
    pub fn begin(backoff: Backoff) -> Self {
        Self {
            began: Instant::now(),
            backoff,
            last_report: None,
        }
    }

    /// How long the outage has lasted.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Whether to warn of a failure: at once if its reason is new, otherwise once a minute.
    pub fn should_report(&mut self, why: &str) -> bool {
        let is_old = |(at, last): &(Instant, String)| last == why && at.elapsed() < REPEAT_AFTER;
        if self.last_report.as_ref().is_some_and(is_old) {
            return false;
        }
        self.last_report = Some((Instant::now(), why.to_owned()));
        true
    }

    /// Waits until the next attempt is due.
    pub async fn pause(&mut self) {
        let pause = self.backoff.next(&mut rand::rng());
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reason_is_told_once_a_minute_and_another_at_once() {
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
