//! Simulated clocks for the store and its members.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Clock, Moment, NextChange};
use tokio::time::Instant;

use crate::changes::Changes;

/// The default start time. It is a fixed date in 2023, so tokens are reproducible.
pub(crate) const WALL_CLOCK_START: Moment =
    Moment::since_origin(Duration::from_secs(1_700_000_000));

/// Converts a wall clock time to milliseconds.
pub(crate) fn millis(now: Moment) -> u64 {
    u64::try_from(now.as_duration().as_millis()).unwrap_or(u64::MAX)
}

/// The store's wall clock. It follows Tokio's clock and can be stepped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WallClock {
    /// When the store was created.
    origin: Instant,
    /// The wall clock time at `origin`, adjusted by all steps since.
    base: Moment,
}

impl WallClock {
    pub(crate) fn new(start: Moment) -> Self {
        Self { origin: Instant::now(), base: start }
    }

    /// Returns the time since the store was created, ignoring steps.
    pub(crate) fn elapsed(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(crate) fn now(&self) -> Moment {
        self.base + self.elapsed()
    }

    pub(crate) fn step_forward(&mut self, duration: Duration) {
        self.base = self.base + duration;
    }

    pub(crate) fn step_back(&mut self, duration: Duration) {
        self.base = self.base - duration;
    }
}

/// A member's local clock, which can drift or jump ahead.
#[derive(Debug)]
pub(crate) struct MemberClock {
    state: Mutex<ClockState>,
    changes: Arc<Changes>,
}

/// The clock's reading when it was last adjusted, and its rate since then.
#[derive(Debug)]
struct ClockState {
    reading: Moment,
    adjusted_at: Instant,
    rate: f64,
    /// The sum of all jumps.
    jumped: Duration,
    /// The correct time, which faults don't affect.
    true_time: WallClock,
    /// The wall clock's offset in milliseconds.
    wall_offset: i128,
}

impl ClockState {
    fn has_default_rate(&self) -> bool {
        (self.rate - 1.0).abs() < f64::EPSILON
    }

    fn now(&self) -> Moment {
        let elapsed = self.adjusted_at.elapsed();
        // Avoid rounding errors at the default rate.
        if self.has_default_rate() {
            return self.reading + elapsed;
        }
        let duration = Duration::try_from_secs_f64(elapsed.as_secs_f64() * self.rate);
        self.reading + duration.unwrap_or(Duration::MAX)
    }
}

impl MemberClock {
    /// Creates a clock that currently reads `reading`. The starting value is arbitrary, because
    /// moments from different machines are never compared. Wall clocks all follow `true_time`, so
    /// they agree until a test steps them.
    pub(crate) fn new(reading: Moment, true_time: WallClock, changes: Arc<Changes>) -> Self {
        let state = Mutex::new(ClockState {
            reading,
            adjusted_at: Instant::now(),
            rate: 1.0,
            jumped: Duration::ZERO,
            true_time,
            wall_offset: 0,
        });
        Self { state, changes }
    }

    /// Sets the rate. Negative rates are clamped to zero to keep the clock monotonic.
    pub(crate) fn set_rate(&self, rate: f64) {
        let mut state = self.state.lock();
        *state = ClockState {
            reading: state.now(),
            adjusted_at: Instant::now(),
            rate: if rate.is_finite() { rate.max(0.0) } else { 1.0 },
            ..*state
        };
        self.changes.notify();
    }

    /// Steps the wall clock by `millis`, which may be negative.
    pub(crate) fn step_wall(&self, millis: i64) {
        let mut state = self.state.lock();
        state.wall_offset = state.wall_offset.saturating_add(i128::from(millis));
        self.changes.notify();
    }

    pub(crate) fn jump(&self, duration: Duration) {
        let mut state = self.state.lock();
        state.reading = state.reading + duration;
        state.jumped = state.jumped.saturating_add(duration);
        self.changes.notify();
    }

    /// Moves the correct time forward. The monotonic clocks are unaffected.
    pub(crate) fn skip_ahead(&self, duration: Duration) {
        self.state.lock().true_time.step_forward(duration);
    }
}

impl Clock for MemberClock {
    fn now(&self) -> Moment {
        self.state.lock().now()
    }

    fn steady(&self) -> Moment {
        let state = self.state.lock();
        state.now() - state.jumped
    }

    fn wall_millis(&self) -> u64 {
        let state = self.state.lock();
        // The wall clock ignores `rate`. Only steps affect it.
        let true_time = state.true_time.now().as_duration();
        let true_millis = i128::try_from(true_time.as_millis()).unwrap_or(i128::MAX);
        let millis = true_millis.saturating_add(state.wall_offset).max(0);
        u64::try_from(millis).unwrap_or(u64::MAX)
    }

    fn next_change(&self) -> Option<NextChange> {
        let change = self.changes.next()?;
        self.state.lock().has_default_rate().then_some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A-RATE, T5.
    #[tokio::test(start_paused = true)]
    async fn a_members_clock_runs_fast_or_slow_and_jumps_ahead_but_never_back() {
        let clock =
            MemberClock::new(Moment::ZERO, WallClock::new(WALL_CLOCK_START), Arc::default());
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.now().as_duration(), Duration::from_secs(10));
        clock.set_rate(0.5);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.now().as_duration(), Duration::from_secs(15));
        let steady = clock.steady();
        clock.jump(Duration::from_mins(1));
        assert_eq!(clock.steady(), steady, "a jump must not expire promises");
        clock.set_rate(-3.0);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.now().as_duration(), Duration::from_secs(75));
    }

    /// M4, V5.
    #[tokio::test(start_paused = true)]
    async fn wall_clock_steps_do_not_affect_the_monotonic_clock() {
        let clock =
            MemberClock::new(Moment::ZERO, WallClock::new(WALL_CLOCK_START), Arc::default());
        let right = clock.wall_millis();
        assert_eq!(right, millis(WALL_CLOCK_START));
        clock.step_wall(3_600_000);
        assert_eq!(clock.wall_millis(), right + 3_600_000);
        clock.step_wall(-7_200_000);
        assert_eq!(clock.wall_millis(), right - 3_600_000);
        assert_eq!(clock.now(), Moment::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn store_clock_steps_do_not_affect_elapsed_time() {
        let mut clock = WallClock::new(WALL_CLOCK_START);
        clock.step_forward(Duration::from_secs(5));
        tokio::time::advance(Duration::from_secs(1)).await;
        clock.step_back(Duration::from_secs(2));
        assert_eq!(clock.now().since(WALL_CLOCK_START), Duration::from_secs(4));
        assert_eq!(clock.elapsed(), Duration::from_secs(1));
    }
}
