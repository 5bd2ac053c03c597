//! Backoff for failed login attempts (P22).

use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::Instant;

use crate::mutex::Mutex;

/// The maximum delay is short enough for a leader with the default TTL to keep its lease if the
/// credentials are fixed promptly. Jitter shortens each delay by up to 25%.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// Throttles login attempts after a failure. Share one instance among all connections to a server.
///
/// `F` describes the last failure, and is returned to throttled callers.
#[derive(Debug)]
pub struct LoginBackoff<F>(Mutex<Option<Failing<F>>>);

#[derive(Debug)]
struct Failing<F> {
    failure: F,
    retry_at: Instant,
    backoff: Backoff,
}

impl<F> Default for LoginBackoff<F> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<F: Clone> LoginBackoff<F> {
    /// Allows one attempt per backoff interval, which doubles from 250 ms to 4 s.
    ///
    /// # Errors
    /// Returns the last failure if the next attempt isn't due yet.
    pub fn admit(&self) -> Result<(), F> {
        match &mut *self.0.lock() {
            Some(failing) if Instant::now() < failing.retry_at => Err(failing.failure.clone()),
            Some(failing) => {
                failing.retry_at = next_retry(&mut failing.backoff);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Records the result of an attempt. Pass `None` on success. Also pass `None` if the server was
    /// unreachable, because a leader must reconnect as soon as an outage ends.
    pub fn record(&self, failure: Option<F>) {
        let mut failing = self.0.lock();
        let previous = failing.take();
        *failing = failure.map(|failure| {
            if let Some(previous) = previous {
                return Failing { failure, ..previous };
            }
            let mut backoff = BACKOFF;
            Failing { failure, retry_at: next_retry(&mut backoff), backoff }
        });
    }
}

fn next_retry(backoff: &mut Backoff) -> Instant {
    let jitter = 1.0 - rand::random::<f64>() / 4.0;
    Instant::now() + backoff.next_without_jitter().mul_f64(jitter)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// P22
    #[tokio::test(start_paused = true)]
    async fn refused_logins_back_off_until_one_succeeds() {
        let (logins, mut admitted) = (LoginBackoff::default(), 0);
        for _ in 0..6_000 {
            match logins.admit() {
                Ok(()) => {
                    admitted += 1;
                    logins.record(Some("wrong password"));
                }
                Err(failure) => assert_eq!(failure, "wrong password"),
            }
            sleep(Duration::from_millis(10)).await;
        }
        assert!((18..=25).contains(&admitted), "{admitted} in a minute");
        logins.record(None);
        assert!(logins.admit().is_ok() && logins.admit().is_ok());
    }
}
