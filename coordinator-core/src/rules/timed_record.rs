//! Keeps the times in a record meaningful when the store's clock is stepped.

use std::time::Duration;

use crate::time::Moment;

/// A record that contains readings of the store's wall clock.
pub trait TimedRecord {
    /// Converts all times to a clock that reads `to` at the instant when the old one reads `from`.
    /// Use it if you know by how much the clock was stepped.
    fn rebase(&mut self, from: Moment, to: Moment);

    /// Shortens whatever expires more than its TTL after `now`, which proves that the clock was
    /// set back (R3). Returns the largest amount by which an expiry was shortened.
    ///
    /// This is safe because the holder's trust began before `now`, so read the clock after the
    /// record. `max_ttl` applies to leases that were stored without their TTL.
    fn clamp_to(&mut self, now: Moment, max_ttl: Duration) -> Duration;
}

pub(super) fn rebase(time: &mut Moment, from: Moment, to: Moment) {
    *time = *time + to.since(from) - from.since(to);
}

/// Lowers `time` to `latest`, and returns the difference.
pub(super) fn clamp(time: &mut Moment, latest: Moment) -> Duration {
    let excess = time.since(latest);
    *time = latest.min(*time);
    excess
}
