//! Retry delays.

use std::time::Duration;

use rand::{Rng, RngExt};

/// Exponential backoff with full jitter, which keeps members from retrying in lockstep after a
/// shared failure.
///
/// The `n`th delay is chosen uniformly between zero and `min(first · 2ⁿ, max)`, and is at least 1
/// ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff whose upper bound starts at `first` and doubles up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0 }
    }

    /// Records a failure and returns the delay before the next attempt.
    pub fn next(&mut self, random: &mut impl Rng) -> Duration {
        self.next_without_jitter().mul_f64(random.random::<f64>()).max(Duration::from_millis(1))
    }

    /// Like [`Self::next`], but returns the upper bound itself. Use this if you don't need jitter
    /// or want to add your own.
    pub fn next_without_jitter(&mut self) -> Duration {
        let grown = self.first.saturating_mul(1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        grown.min(self.max)
    }

    /// Resets the delay after a success.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn delays_grow_to_the_maximum_and_reset_after_a_success() {
        let mut random = StdRng::seed_from_u64(1);
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        for failure in 0..40 {
            let bound = Duration::from_millis(50 << failure.min(6)).min(Duration::from_secs(2));
            assert!(backoff.next(&mut random) <= bound);
        }
        backoff.reset();
        assert!(backoff.next(&mut random) <= Duration::from_millis(50));
    }

    #[test]
    fn delays_double_exactly_without_jitter() {
        let mut backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(10));
        let waits = [(); 5].map(|()| backoff.next_without_jitter().as_millis());
        assert_eq!(waits, [2, 4, 8, 10, 10]);
    }
}
