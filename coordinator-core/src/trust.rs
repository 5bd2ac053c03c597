//! When a holder must stop: `ttl − margin` after it sent its request. That span is its trust window.
//!
//! A lease ends on two clocks. On the store's clock it ends a ttl after the grant. The holder stops
//! trusting it earlier by a margin, and counts from before it sent the request. So trust ends
//! first, however long the request and the reply took. The state machines compute the end of the
//! window with [`LeaseTiming::until`], and every guard compares it with the clock at each use
//! (`lease/state.rs` of `coordinator-node`).

use std::time::Duration;

use crate::time::Moment;

/// The default TTL of a lease.
pub const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// The shortest TTL. Below it, the least margin would leave too little trust.
pub const MIN_TTL: Duration = Duration::from_millis(200);
/// The default for a namespace's `max_ttl`, which limits all its TTLs. A store that lost its data
/// waits for that long.
pub const MAX_TTL: Duration = Duration::from_secs(30);
/// No store accepts a higher `max_ttl`.
const HIGHEST_LIMIT: Duration = Duration::from_hours(24);
/// The least default margin.
pub const MIN_MARGIN: Duration = Duration::from_millis(50);
/// Every clock runs within 1 ± 1/`RATE` of real time (A-RATE).
pub const RATE: u32 = 1_000;

/// A TTL or margin that cannot keep a lease safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadTtl {
    /// The TTL is outside its bounds.
    #[error("a ttl of {given:?} is not allowed: choose {least:?} to {most:?}")]
    Ttl {
        /// The given TTL.
        given: Duration,
        /// The shortest allowed TTL.
        least: Duration,
        /// The longest allowed TTL: the namespace's `max_ttl`.
        most: Duration,
    },
    /// The margin does not fit the TTL.
    #[error("a margin of {given:?} does not fit a ttl of {ttl:?}: choose {least:?} to {most:?}")]
    Margin {
        /// The given margin.
        given: Duration,
        /// The TTL for which it was given.
        ttl: Duration,
        /// The smallest margin for this TTL.
        least: Duration,
        /// The largest margin for this TTL: half of it.
        most: Duration,
    },
}

/// The TTL of a lease, and the margin by which its holder stops trusting it earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LeaseTiming {
    ttl: Duration,
    margin: Duration,
}

#[deprecated(note = "renamed to `LeaseTiming`")]
#[doc(hidden)]
pub type Trust = LeaseTiming;

impl LeaseTiming {
    /// Trust in leases of `ttl`, with the default margin: a tenth of it, at least 50 ms.
    pub fn new(ttl: Duration) -> Result<Self, BadTtl> {
        Self::with_limit(ttl, None, MAX_TTL)
    }

    /// Trust in leases of `ttl` that ends `margin` before them.
    ///
    /// The margin covers three things: two clocks that each drift by up to ρ = 0.001, forward steps of the
    /// store's clock, and the delay with which a process acts on its own deadline. The part that is
    /// left for the last two, `s = margin − 2ρ·ttl`, must be at least 10 ms.
    pub fn with_margin(ttl: Duration, margin: Duration) -> Result<Self, BadTtl> {
        Self::with_limit(ttl, Some(margin), MAX_TTL)
    }

    /// Like [`Self::with_margin`], or [`Self::new`] if `margin` is `None`, for a store whose
    /// `max_ttl` is `limit` instead of [`MAX_TTL`] (I4).
    pub fn with_limit(
        ttl: Duration,
        margin: Option<Duration>,
        limit: Duration,
    ) -> Result<Self, BadTtl> {
        let margin = margin.unwrap_or((ttl / 10).max(MIN_MARGIN));
        let limit = limit.min(HIGHEST_LIMIT);
        if !(MIN_TTL..=limit).contains(&ttl) {
            return Err(BadTtl::Ttl {
                given: ttl,
                least: MIN_TTL,
                most: limit,
            });
        }
        let least = ttl * 2 / RATE + Duration::from_millis(10);
        let most = ttl / 2;
        if !(least..=most).contains(&margin) {
            return Err(BadTtl::Margin {
                given: margin,
                ttl,
                least,
                most,
            });
        }
        Ok(Self { ttl, margin })
    }

    /// How long the store keeps the lease.
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// By how much trust ends before the lease.
    pub const fn margin(&self) -> Duration {
        self.margin
    }

    /// How long a lease is trusted, counted from the request.
    pub const fn window(&self) -> Duration {
        self.ttl.saturating_sub(self.margin)
    }

    /// The end of trust in a lease that was requested at `asked`. That is the local clock *before*
    /// the request was sent, so a slow round trip only shortens trust (T1).
    pub fn until(&self, asked: Moment) -> Moment {
        asked + self.window()
    }

    /// The interval of renewals: a third of the TTL, so that one lost renewal costs nothing (T6).
    pub const fn renew_every(&self) -> Duration {
        match self.ttl.checked_div(3) {
            Some(third) => third,
            None => self.ttl,
        }
    }

    /// The interval at which a holder must check its clock, because the timers of async runtimes
    /// stop while the machine is suspended (T5).
    pub const fn clock_check_interval(&self) -> Duration {
        match self.ttl.checked_div(10) {
            Some(tenth) => tenth,
            None => self.ttl,
        }
    }

    /// The old name of [`Self::clock_check_interval`].
    #[deprecated(note = "renamed to `clock_check_interval`")]
    #[doc(hidden)]
    pub const fn look_every(&self) -> Duration {
        self.clock_check_interval()
    }

    /// How long to wait on one clock so that `span` has certainly passed on any other (A-RATE for
    /// both).
    pub fn with_drift(span: Duration) -> Duration {
        span.saturating_add(span / RATE * 2)
    }

    /// The old name of [`Self::with_drift`].
    #[deprecated(note = "renamed to `with_drift`")]
    #[doc(hidden)]
    pub fn surely(span: Duration) -> Duration {
        Self::with_drift(span)
    }
}

impl Default for LeaseTiming {
    fn default() -> Self {
        Self {
            ttl: DEFAULT_TTL,
            margin: DEFAULT_TTL / 10,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trust_is_counted_from_the_request_and_ends_a_margin_before_the_lease() {
        let trust = LeaseTiming::default();
        let asked = Moment::since_origin(Duration::from_secs(100));
        assert_eq!(trust.until(asked).since(asked), Duration::from_secs(9));
    }

    #[test]
    fn the_window_fits_into_the_lease_for_the_worst_clocks_at_every_ttl() {
        for millis in [200, 201, 350, 499, 500, 501, 1_000, 9_999, 30_000] {
            let trust = LeaseTiming::new(Duration::from_millis(millis)).unwrap();
            // T1, in integers of 1/RATE nanoseconds: (ttl − margin)(1+ρ) + s ≤ ttl(1−ρ), where the
            // slack s is the part of the margin that is left after both clocks have drifted.
            let (ttl, margin) = (trust.ttl().as_nanos(), trust.margin().as_nanos());
            let rate = u128::from(RATE);
            let slack = margin - 2 * ttl / rate;
            assert!((ttl - margin) * (rate + 1) + slack * rate <= ttl * (rate - 1) + rate);
            assert!(slack >= 10_000_000);
        }
    }

    #[test]
    fn a_ttl_or_margin_out_of_bounds_names_what_is_allowed() {
        let zero = LeaseTiming::new(Duration::ZERO).unwrap_err().to_string();
        assert_eq!(zero, "a ttl of 0ns is not allowed: choose 200ms to 30s");
        assert!(LeaseTiming::new(Duration::from_millis(199)).is_err());
        assert!(LeaseTiming::new(Duration::from_secs(31)).is_err());
        let thin = LeaseTiming::with_margin(Duration::from_secs(10), Duration::from_millis(29));
        assert_eq!(
            thin.unwrap_err().to_string(),
            "a margin of 29ms does not fit a ttl of 10s: choose 30ms to 5s"
        );
    }
}
