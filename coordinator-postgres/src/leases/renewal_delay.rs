//! Decides how long a renewal may wait for others to join its batch (P20).
//!
//! The delay adds to the age of the last renewal when an outage begins, so it shortens the outage
//! that a holder survives (T6).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The delay stops growing with the TTL, like the renewal interval.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// With a long TTL, this is more than the renewal interval of `exec`, and less than the time between
/// the batches of any other holder.
const MAX_FREQUENT_INTERVAL: Duration = Duration::from_secs(6);

/// Remembers when each lease was last renewed.
#[derive(Debug)]
pub(super) struct RenewalDelay<K> {
    sent_at: BTreeMap<K, Instant>,
    pruned_at: Instant,
}

impl<K: Ord> RenewalDelay<K> {
    pub(super) const fn new(now: Instant) -> Self {
        Self { sent_at: BTreeMap::new(), pruned_at: now }
    }

    /// Returns the delay for a lease. A holder that renews often, as `exec` does, stops its work
    /// early and has no time to spare.
    pub(super) fn of(&self, lease: &K, ttl: Duration, now: Instant) -> Duration {
        let delay = (ttl / 10).min(MAX_DELAY);
        let interval = (ttl / 5).min(MAX_FREQUENT_INTERVAL);
        match self.sent_at.get(lease) {
            Some(sent_at) if now.duration_since(*sent_at) < interval => delay / 10,
            Some(_) | None => delay,
        }
    }

    pub(super) fn record(&mut self, leases: impl Iterator<Item = K>, now: Instant) {
        if now.duration_since(self.pruned_at) >= MAX_FREQUENT_INTERVAL {
            self.sent_at.retain(|_, sent_at| now.duration_since(*sent_at) < MAX_FREQUENT_INTERVAL);
            self.pruned_at = now;
        }
        self.sent_at.extend(leases.map(|lease| (lease, now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P20, T6: the intervals are those of `exec`, and the shortest of any other holder.
    #[test]
    fn a_lease_that_is_renewed_often_is_barely_delayed() {
        let start = Instant::now();
        let mut delays = RenewalDelay::new(start);
        delays.record(["k"].into_iter(), start);
        for (ttl, interval, expected) in
            [(10, 1_000, 100), (10, 2_333, 1_000), (100, 5_000, 300), (100, 7_000, 3_000)]
        {
            let now = start + Duration::from_millis(interval);
            let delay = delays.of(&"k", Duration::from_secs(ttl), now);
            assert_eq!(delay.as_millis(), expected, "{ttl} s, {interval} ms");
        }
        delays.record(["other"].into_iter(), start + MAX_FREQUENT_INTERVAL);
        assert!(delays.sent_at.keys().eq(&["other"]));
    }
}
