//! Computes trust windows. A holder may rely on its lease until `ttl − margin` after it sent its
//! request.
//!
//! The store expires a lease one TTL after granting it. The holder starts its timer before it sends
//! the request and subtracts a safety margin, so its window always expires first, no matter how
//! slow the round trip is. The [state machines](crate::machine) compute the deadline with
//! [`LeaseTiming::until`]. Compare it with the clock every time you rely on the lease.

use std::time::Duration;

use crate::time::Moment;
use crate::ttl::{BadTtl, DEFAULT_TTL, MAX_TTL, MIN_TTL};

/// The highest `max_ttl` that any store accepts.
const HIGHEST_LIMIT: Duration = Duration::from_hours(24);
/// The lower bound on the default margin.
#[doc(hidden)]
pub const MIN_MARGIN: Duration = Duration::from_millis(50);
/// The assumed bound on clock drift: every clock runs at 1 ± 1/`RATE` times real time (A-RATE).
#[doc(hidden)]
pub const RATE: u32 = 1_000;

/// The longest interval between renewals, so that a long TTL is available for riding out an outage.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The longest delay before a failed renewal is retried.
const MAX_RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The longest delay before any other failed request is retried.
pub(crate) const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A lease's TTL and safety margin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LeaseTiming {
    ttl: Duration,
    margin: Duration,
    /// Whether the holder stops its work before the trust window ends.
    stops_early: bool,
}

impl LeaseTiming {
    /// Creates a `LeaseTiming` with the default margin: 10% of `ttl`, but at least 50 ms.
    pub fn new(ttl: Duration) -> Result<Self, BadTtl> {
        Self::with_limit(ttl, None, MAX_TTL)
    }

    /// Creates a `LeaseTiming` with an explicit margin.
    ///
    /// The margin covers drift of up to ρ = 0.001 on each of the two clocks, forward steps of the
    /// store's clock, and scheduling delay in the holder. At least 10 ms must remain after drift
    /// (`s = margin − 2ρ·ttl`).
    pub fn with_margin(ttl: Duration, margin: Duration) -> Result<Self, BadTtl> {
        Self::with_limit(ttl, Some(margin), MAX_TTL)
    }

    /// Creates a `LeaseTiming` for a store whose `max_ttl` is `limit` instead of [`MAX_TTL`]. Pass
    /// `None` for the default margin.
    // See I4.
    pub fn with_limit(
        ttl: Duration,
        margin: Option<Duration>,
        limit: Duration,
    ) -> Result<Self, BadTtl> {
        let margin = margin.unwrap_or((ttl / 10).max(MIN_MARGIN));
        let limit = limit.min(HIGHEST_LIMIT);
        if !(MIN_TTL..=limit).contains(&ttl) {
            return Err(BadTtl::Ttl { given: ttl, least: MIN_TTL, most: limit });
        }
        let least = ttl * 2 / RATE + Duration::from_millis(10);
        let most = ttl / 2;
        if !(least..=most).contains(&margin) {
            return Err(BadTtl::Margin { given: margin, ttl, least, most });
        }
        Ok(Self { ttl, margin, stops_early: false })
    }

    /// Returns the timing for a holder that begins to stop its work 20% of the TTL before the trust
    /// window ends, as `exec` does. Such a holder renews more often, so that it survives equally
    /// long outages. The trust window is the same.
    #[must_use]
    #[doc(hidden)]
    pub const fn stopping_early(mut self) -> Self {
        self.stops_early = true;
        self
    }

    /// Returns how long before the end of the trust window the holder begins to stop its work.
    #[doc(hidden)]
    pub fn stop_lead(&self) -> Duration {
        if self.stops_early { self.ttl / 5 } else { Duration::ZERO }
    }

    /// Returns how long the store keeps the lease.
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns how much shorter the trust window is than the TTL.
    pub const fn margin(&self) -> Duration {
        self.margin
    }

    /// Returns the length of the trust window.
    pub const fn window(&self) -> Duration {
        self.ttl.saturating_sub(self.margin)
    }

    /// Returns the end of the trust window for a request sent at `sent_at`. Read the clock *before*
    /// sending, so that a slow round trip can only shorten the window.
    // See T1.
    pub fn until(&self, sent_at: Moment) -> Moment {
        sent_at + self.window()
    }

    /// Returns the renewal interval, which is short enough that the work survives an outage of half
    /// the TTL.
    // See T6.
    pub const fn renew_every(&self) -> Duration {
        if self.stops_early {
            self.fraction(10, Duration::from_secs(5))
        } else {
            self.request_timeout()
        }
    }

    /// Returns how long to wait for the response to a lease request.
    pub const fn request_timeout(&self) -> Duration {
        self.fraction(3, MAX_RENEWAL_INTERVAL)
    }

    /// Returns the longest delay before retrying a failed renewal or heartbeat while the trust
    /// window is open (T6).
    #[doc(hidden)]
    pub const fn renewal_retry_delay(&self) -> Duration {
        self.fraction(40, MAX_RENEWAL_RETRY_DELAY)
    }

    /// Returns the longest delay before retrying any other failed request. It stops growing with
    /// the TTL, so that a long TTL doesn't slow down the recovery from an outage.
    #[doc(hidden)]
    pub const fn max_retry_delay(&self) -> Duration {
        self.fraction(3, MAX_RETRY_DELAY)
    }

    /// Returns when to repeat a renewal that was sent at `sent_at` and is still unanswered, given
    /// that the trust window ends at `until` (T7).
    ///
    /// Each attempt gets half of the time that is left. A slow store therefore sees few extra
    /// requests, and the last attempts come just before the work would stop.
    #[doc(hidden)]
    pub fn repeat_at(&self, sent_at: Moment, until: Moment) -> Moment {
        let left = until.since(sent_at).saturating_sub(self.stop_lead());
        sent_at + (left / 2).max(self.renewal_retry_delay())
    }

    /// Returns how long the next renewal gets to itself after a response that took `round_trip`.
    /// Overlapping writes to one record conflict or queue, which a slow store has no time for. If the
    /// store is slower than a request's timeout, only overlapping them can keep up (T7).
    pub(crate) fn exclusive_time(&self, round_trip: Duration) -> Duration {
        let slow = self.fraction(10, Duration::from_secs(3))..self.request_timeout();
        if slow.contains(&round_trip) {
            (round_trip + round_trip / 4).min(slow.end)
        } else {
            Duration::ZERO
        }
    }

    /// Returns when a renewal's [exclusive time](Self::exclusive_time) ends. It has none if the work
    /// would stop by then.
    pub(crate) fn exclusive_until(&self, sent_at: Moment, time: Duration, until: Moment) -> Moment {
        if sent_at + time + self.stop_lead() < until { sent_at + time } else { sent_at }
    }

    /// Returns `ttl / divisor`, but at most `limit`.
    const fn fraction(&self, divisor: u32, limit: Duration) -> Duration {
        match self.ttl.checked_div(divisor) {
            Some(part) if part.as_nanos() < limit.as_nanos() => part,
            Some(_) | None => limit,
        }
    }

    /// Returns how often a holder must check its clock. These checks are needed because async
    /// timers stop while the machine is suspended.
    // See T5.
    pub const fn clock_check_interval(&self) -> Duration {
        self.fraction(10, Duration::from_secs(3))
    }

    /// Returns how long to wait to be sure that `duration` has elapsed on any other clock.
    // See A-RATE.
    pub fn with_drift(duration: Duration) -> Duration {
        duration.saturating_add(duration / RATE * 2)
    }
}

impl Default for LeaseTiming {
    fn default() -> Self {
        Self { ttl: DEFAULT_TTL, margin: DEFAULT_TTL / 10, stops_early: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trust_is_counted_from_the_request_and_ends_a_margin_before_the_lease() {
        let timing = LeaseTiming::default();
        let sent_at = Moment::since_origin(Duration::from_secs(100));
        assert_eq!(timing.until(sent_at).since(sent_at), Duration::from_secs(9));
    }

    #[test]
    fn the_window_fits_into_the_lease_for_the_worst_clocks_at_every_ttl() {
        for millis in [200, 201, 350, 499, 500, 501, 1_000, 9_999, 30_000] {
            let timing = LeaseTiming::new(Duration::from_millis(millis)).unwrap();
            // T1, scaled by RATE to stay in integers: (ttl − margin)(1+ρ) + s ≤ ttl(1−ρ), where the
            // slack s is what remains of the margin after drift.
            let (ttl, margin) = (timing.ttl().as_nanos(), timing.margin().as_nanos());
            let rate = u128::from(RATE);
            let slack = margin - 2 * ttl / rate;
            assert!((ttl - margin) * (rate + 1) + slack * rate <= ttl * (rate - 1) + rate);
            assert!(slack >= 10_000_000);
        }
    }

    #[test]
    fn an_invalid_ttl_or_margin_reports_the_allowed_range() {
        let zero = LeaseTiming::new(Duration::ZERO).unwrap_err().to_string();
        assert_eq!(zero, "TTL must be between 200ms and 30s, got 0ns");
        assert!(LeaseTiming::new(Duration::from_millis(199)).is_err());
        assert!(LeaseTiming::new(Duration::from_secs(31)).is_err());
        let thin = LeaseTiming::with_margin(Duration::from_secs(10), Duration::from_millis(29));
        assert_eq!(
            thin.unwrap_err().to_string(),
            "margin must be between 30ms and 5s for a TTL of 10s, got 29ms"
        );
    }
}
