//! Adjusts a record's timestamps when the store's clock is stepped.

use std::time::Duration;

use crate::time::Moment;

/// A record that contains timestamps from the store's wall clock.
pub trait TimedRecord {
    /// Shifts all timestamps to account for a clock step from `from` to `to`. Use this when you
    /// know the size of the step.
    fn rebase(&mut self, from: Moment, to: Moment);

    /// Caps every expiry at one TTL after `now`, and returns the largest correction. A later expiry
    /// can only mean that the clock stepped back.
    ///
    /// Read the clock after reading the record. Clamping is only safe if the holder's trust window
    /// started before `now`. `max_ttl` is used for leases stored without a TTL.
    // See R3.
    fn clamp_to(&mut self, now: Moment, max_ttl: Duration) -> Duration;
}

pub(super) fn rebase(time: &mut Moment, from: Moment, to: Moment) {
    // `since` saturates, so only the term for the direction of the step is nonzero.
    *time = *time + to.since(from) - from.since(to);
}

/// Caps `time` at `latest` and returns the difference.
pub(super) fn clamp(time: &mut Moment, latest: Moment) -> Duration {
    let excess = time.since(latest);
    *time = latest.min(*time);
    excess
}
