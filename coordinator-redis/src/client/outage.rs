//! Logs the outages of a connection that is retried again and again: at once if the reason is new,
//! otherwise once a minute.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// When to log the same reason again.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The current outage, if there is one.
#[derive(Debug, Default)]
pub(super) struct Outage {
    began: Option<Instant>,
    attempts: u64,
    last_report: Option<(Instant, Arc<str>)>,
}

impl Outage {
    /// The connection was lost, or an attempt to reconnect failed.
    pub(super) fn failed(&mut self, host: &str, why: &str) {
        let now = Instant::now();
        let began = *self.began.get_or_insert(now);
        self.attempts += 1;
        if self.should_report(now, why) {
            let (attempts, since) = (self.attempts, now - began);
            tracing::warn!(
                host,
                why,
                attempts,
                ?since,
                "nothing is heard from Redis: connecting again until it works"
            );
        }
    }

    /// The connection works again.
    pub(super) fn recovered(self, host: &str) {
        if let Some(began) = self.began {
            let (attempts, after) = (self.attempts, began.elapsed());
            tracing::info!(host, attempts, ?after, "Redis is heard again");
        }
    }

    fn should_report(&mut self, now: Instant, why: &str) -> bool {
        let is_old = |(at, last_report): &(Instant, Arc<str>)| {
            **last_report == *why && now.duration_since(*at) < REPEAT_AFTER
        };
        if self.last_report.as_ref().is_some_and(is_old) {
            return false;
        }
        self.last_report = Some((now, why.into()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_once_a_minute_and_another_at_once() {
        let mut outage = Outage::default();
        let now = Instant::now();
        assert!(outage.should_report(now, "a"));
        assert!(!outage.should_report(now + REPEAT_AFTER / 2, "a"));
        assert!(outage.should_report(now + REPEAT_AFTER / 2, "b"));
        assert!(outage.should_report(now + REPEAT_AFTER, "a"));
        assert!(outage.should_report(now + REPEAT_AFTER * 2, "a"));
    }
}
