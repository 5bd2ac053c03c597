//! Local timestamps and the [`Clock`] trait.

use std::fmt;
use std::ops::{Add, Sub};
use std::pin::Pin;
use std::time::Duration;

/// A local timestamp, represented as the time since an arbitrary origin.
///
/// Moments from different processes are not comparable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(Duration);

impl Moment {
    /// The origin.
    pub const ZERO: Self = Self(Duration::ZERO);

    /// Returns the moment `duration` after the origin.
    pub const fn since_origin(duration: Duration) -> Self {
        Self(duration)
    }

    /// Returns the time since the origin.
    pub const fn as_duration(self) -> Duration {
        self.0
    }

    /// Returns the time since `earlier`, saturating at zero.
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

/// Saturates at the origin.
impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{:?}", self.0)
    }
}

/// Reads the local clocks.
///
/// # Contract
/// 1. Readings never decrease.
/// 2. The clock includes time spent suspended, if the platform reports it.
/// 3. Its rate is within 0.1% of real time. It may jump forward but never backward.
/// 4. The steady clock satisfies clauses 1 and 3 and never jumps, so it can only get ahead of real
///    time through drift.
// See A-RATE.
pub trait Clock: Send + Sync + 'static {
    /// Returns the time used to measure trust windows. A forward jump ends them early, which is
    /// safe.
    fn now(&self) -> Moment;

    /// Returns the time on a clock that never jumps and has its own origin.
    ///
    /// This clock is used to time voters' promises and to measure the age of message streams. A
    /// clock jump could end a promise that a leader still relies on, or hide message loss.
    fn steady(&self) -> Moment;

    /// Returns the Unix time in milliseconds. This clock can be stepped in either direction, so it
    /// is used only to seed monotonic counters such as election terms, never to time leases.
    // See K1 and V5.
    fn wall_millis(&self) -> u64;

    /// Returns `Some` if this is a simulated clock that follows tokio's paused clock exactly, until
    /// the future completes. Nodes then skip needless checks of the clock in virtual time. A real clock
    /// must keep the default, which is `None`.
    fn next_change(&self) -> Option<NextChange> {
        None
    }
}

/// Waits for the next change to a simulated clock or store, and returns how long after the future's
/// creation it happened. Polling before then would find nothing new, so tests in virtual time skip
/// those polls.
pub type NextChange = Pin<Box<dyn Future<Output = Duration> + Send>>;

/// Serializes a duration as a number of seconds.
#[cfg(feature = "serde")]
pub fn serialize_seconds<S: serde::Serializer>(
    duration: &Duration,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}
