//! Fault injection for the link between a member and the store.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use rand::RngExt;
use rand::rngs::StdRng;

/// Message latency, either fixed or sampled from a range using the store's seed.
///
/// Converts from a [`Duration`] or a range of them; see [`Link::delay`](crate::Link::delay).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delay {
    min: Duration,
    max: Duration,
}

impl Delay {
    /// No delay.
    pub const NONE: Self = Self { min: Duration::ZERO, max: Duration::ZERO };
}

impl From<Duration> for Delay {
    fn from(duration: Duration) -> Self {
        Self { min: duration, max: duration }
    }
}

impl From<Range<Duration>> for Delay {
    fn from(range: Range<Duration>) -> Self {
        Self { min: range.start, max: range.end }
    }
}

impl From<RangeInclusive<Duration>> for Delay {
    fn from(range: RangeInclusive<Duration>) -> Self {
        Self { min: *range.start(), max: *range.end() }
    }
}

/// The faults enabled on a link.
#[derive(Debug, Clone, Copy, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the faults are independent and can be combined")]
pub(crate) struct Faults {
    pub(crate) cut_requests: bool,
    pub(crate) cut_replies: bool,
    pub(crate) cut_bus: bool,
    pub(crate) delay: Delay,
    pub(crate) lose_requests: bool,
    pub(crate) lose_replies: bool,
    pub(crate) request_loss: f64,
    pub(crate) bus_loss: f64,
    pub(crate) duplicate: f64,
    pub(crate) reorder: bool,
}

impl Faults {
    pub(crate) const fn none() -> Self {
        Self {
            cut_requests: false,
            cut_replies: false,
            cut_bus: false,
            delay: Delay::NONE,
            lose_requests: false,
            lose_replies: false,
            request_loss: 0.0,
            bus_loss: 0.0,
            duplicate: 0.0,
            reorder: false,
        }
    }

    /// Returns whether replies and notifications to the member are dropped.
    pub(crate) const fn blocks_replies(&self) -> bool {
        self.cut_replies || self.lose_replies
    }

    /// Samples the delays and losses for a request.
    pub(crate) fn draw_request(&self, random: &Random) -> Delivery {
        let request_delay = random.delay(self.delay);
        let reply_delay = random.delay(self.delay);
        let losses = self.draw_publish(random);
        Delivery {
            request_delay,
            reply_delay,
            request_lost: losses.request_lost,
            reply_lost: losses.reply_lost || self.cut_replies,
        }
    }

    /// Samples whether a publish or its reply is lost. Frame delays are sampled per subscriber
    /// instead.
    pub(crate) fn draw_publish(&self, random: &Random) -> Delivery {
        Delivery {
            request_delay: Duration::ZERO,
            reply_delay: Duration::ZERO,
            request_lost: self.lose_requests || random.chance(self.request_loss),
            reply_lost: self.lose_replies || random.chance(self.request_loss),
        }
    }
}

/// A link's random number generator. Disabled faults consume no random numbers, so they don't
/// affect a seeded run.
#[derive(Debug)]
pub(crate) struct Random(Mutex<StdRng>);

impl Random {
    pub(crate) fn new(generator: StdRng) -> Self {
        Self(Mutex::new(generator))
    }

    /// Returns `true` with the given probability.
    pub(crate) fn chance(&self, probability: f64) -> bool {
        probability > 0.0 && self.0.lock().random_bool(probability.min(1.0))
    }

    /// Samples a message delay.
    pub(crate) fn delay(&self, Delay { min, max }: Delay) -> Duration {
        if max <= min {
            return min;
        }
        self.0.lock().random_range(min..=max)
    }
}

/// How a request and its reply are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Delivery {
    pub(crate) request_delay: Duration,
    pub(crate) reply_delay: Duration,
    pub(crate) request_lost: bool,
    pub(crate) reply_lost: bool,
}

impl Delivery {
    /// Returns whether the request has no delay or loss and can be handled inline.
    pub(crate) fn is_undisturbed(&self) -> bool {
        *self == Self::default()
    }
}

/// The reason a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("this member is disconnected from the store")]
    Cut,
    #[error("the store is stopped")]
    Stopped,
    #[error("this member's process has crashed")]
    Crashed,
    /// The request timed out. Unlike with the other variants, it was actually sent.
    #[error("timed out after {0:?}")]
    NoReply(Duration),
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Cut | Failure::Stopped | Failure::Crashed => Self::unavailable(failure),
            Failure::NoReply(_) => Self::indeterminate(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn delays_stay_within_their_range_and_repeat_with_the_seed() {
        let range = Duration::from_millis(5)..Duration::from_millis(50);
        let draw = |seed| {
            let random = Random::new(StdRng::seed_from_u64(seed));
            let delay = Delay::from(range.clone());
            (0..100).map(|_| random.delay(delay)).collect::<Vec<_>>()
        };
        assert!(draw(1).iter().all(|delay| (range.start..=range.end).contains(delay)));
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn a_link_without_faults_delivers_immediately() {
        let random = Random::new(StdRng::seed_from_u64(1));
        assert!(Faults::none().draw_request(&random).is_undisturbed());
    }
}
