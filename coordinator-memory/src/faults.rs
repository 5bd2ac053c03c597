//! The faults of a link between one member and the store.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use rand::RngExt;
use rand::rngs::StdRng;

/// How long each message takes: a fixed time, or a time drawn from a range with the store's seed.
///
/// Converts from a [`Duration`] or a range of them; see [`Link::delay`](crate::Link::delay).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delay {
    least: Duration,
    most: Duration,
}

impl Delay {
    /// No delay.
    pub const NONE: Self = Self {
        least: Duration::ZERO,
        most: Duration::ZERO,
    };
}

impl From<Duration> for Delay {
    fn from(span: Duration) -> Self {
        Self {
            least: span,
            most: span,
        }
    }
}

impl From<Range<Duration>> for Delay {
    fn from(range: Range<Duration>) -> Self {
        Self {
            least: range.start,
            most: range.end,
        }
    }
}

impl From<RangeInclusive<Duration>> for Delay {
    fn from(range: RangeInclusive<Duration>) -> Self {
        Self {
            least: *range.start(),
            most: *range.end(),
        }
    }
}

/// The faults that are set on one link.
#[derive(Debug, Clone, Copy)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a switch of its own, and any set of them may be on"
)]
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

    /// Whether no reply and no hint reaches the member.
    pub(crate) const fn blocks_replies(&self) -> bool {
        self.cut_replies || self.lose_replies
    }

    /// Draws how a request that is sent now will be delivered.
    pub(crate) fn draw_request(&self, random: &Random) -> Delivery {
        let (request_delay, reply_delay) = (random.delay(self.delay), random.delay(self.delay));
        let losses = self.draw_publish(random);
        Delivery {
            request_delay,
            reply_delay,
            request_lost: losses.request_lost,
            reply_lost: losses.reply_lost || self.cut_replies,
        }
    }

    /// Draws whether a publish that is sent now, or its reply, is lost. The delays of frames are
    /// drawn for each subscriber instead.
    pub(crate) fn draw_publish(&self, random: &Random) -> Delivery {
        Delivery {
            request_delay: Duration::ZERO,
            reply_delay: Duration::ZERO,
            request_lost: self.lose_requests || random.chance(self.request_loss),
            reply_lost: self.lose_replies || random.chance(self.request_loss),
        }
    }
}

/// The random choices of one link. No number is drawn for a fault that is not set, so that unused
/// faults change no run.
#[derive(Debug)]
pub(crate) struct Random(Mutex<StdRng>);

impl Random {
    pub(crate) fn new(generator: StdRng) -> Self {
        Self(Mutex::new(generator))
    }

    /// Draws whether an event of this probability happens.
    pub(crate) fn chance(&self, probability: f64) -> bool {
        probability > 0.0 && self.0.lock().random_bool(probability.min(1.0))
    }

    /// Draws the delay of one message.
    pub(crate) fn delay(&self, Delay { least, most }: Delay) -> Duration {
        if most <= least {
            return least;
        }
        self.0.lock().random_range(least..=most)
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
    /// Whether the request can be handled at once: no delay, no loss.
    pub(crate) fn is_undisturbed(&self) -> bool {
        *self == Self::default()
    }
}

/// Why a request got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// Not sent: the link is cut.
    #[error("the link of this member is cut")]
    Cut,
    /// Not sent: the store is stopped.
    #[error("the store is stopped")]
    Stopped,
    /// Not sent: the process has crashed.
    #[error("this member's process has crashed")]
    Crashed,
    /// Sent, but no reply came in time.
    #[error("no reply came within {0:?}")]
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
        assert!(
            draw(1)
                .iter()
                .all(|delay| (range.start..=range.end).contains(delay))
        );
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn a_link_without_faults_plans_nothing() {
        let random = Random::new(StdRng::seed_from_u64(1));
        assert!(Faults::none().draw_request(&random).is_undisturbed());
    }
}
