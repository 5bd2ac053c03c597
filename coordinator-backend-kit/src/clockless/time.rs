//! Local time and fleet time.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use coordinator_core::{Clock, Moment};
use tokio::time::Instant;

use crate::mutex::Mutex;
use crate::virtual_time::is_time_virtual;

/// If the wall clock gains this much on the steady clock, the machine may have been suspended.
const MIN_SUSPEND: Duration = Duration::from_secs(30);

/// Simultaneous readings of this process's clocks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Now {
    /// Measures how long a record has been unchanged (Y1).
    pub(super) steady: Moment,
    /// Seeds tokens and dates tombstones. It is never behind a timestamp that this process has
    /// seen, and can jump forward by any amount (Y7).
    pub(super) fleet: Moment,
    /// Only used to guess whether a holder is dead (Y8).
    pub(super) wall: Moment,
    /// The steady time at which the machine last seemed to resume from a suspend.
    pub(super) resumed: Option<Moment>,
}

struct Reading {
    steady: Moment,
    wall: Moment,
}

pub(super) struct Clocks {
    custom: Option<Arc<dyn Clock>>,
    origin: Instant,
    is_virtual: bool,
    last: Mutex<Now>,
}

impl Clocks {
    pub(super) fn new(custom: Option<Arc<dyn Clock>>) -> Self {
        let clocks = Self {
            custom,
            origin: Instant::now(),
            is_virtual: is_time_virtual(),
            last: Mutex::default(),
        };
        let Reading { steady, wall } = clocks.read();
        *clocks.last.lock() = Now { steady, fleet: wall, wall, resumed: None };
        clocks
    }

    pub(super) fn steady(&self) -> Moment {
        match &self.custom {
            Some(clock) => clock.steady(),
            None => Moment::since_origin(self.origin.elapsed()),
        }
    }

    pub(super) fn now(&self) -> Now {
        self.advance_to(Moment::ZERO)
    }

    /// Advances fleet time to at least `seen`, and reads the clocks.
    pub(super) fn advance_to(&self, seen: Moment) -> Now {
        let mut last = self.last.lock();
        let Reading { steady, wall } = self.read();
        let elapsed = steady.since(last.steady);
        let fleet = (last.fleet + elapsed).max(wall).max(seen);
        let has_jumped = wall.since(last.wall) > elapsed + MIN_SUSPEND;
        let resumed = if has_jumped { Some(steady) } else { last.resumed };
        *last = Now { steady, fleet, wall, resumed };
        *last
    }

    /// Returns the steady time and the wall clock time.
    ///
    /// The wall clock is read first. Otherwise, fleet time would count a pause between the readings
    /// twice: once in this wall clock time, and again in the next steady interval.
    fn read(&self) -> Reading {
        let wall = self.wall();
        Reading { steady: self.steady(), wall }
    }

    fn wall(&self) -> Moment {
        Moment::since_origin(match &self.custom {
            Some(clock) => Duration::from_millis(clock.wall_millis()),
            None if self.is_virtual => virtual_wall(),
            None => system_wall(),
        })
    }
}

fn system_wall() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Returns a wall clock time that follows tokio's paused clock, as the steady clock does.
fn virtual_wall() -> Duration {
    // All backends share the origin, so their wall clocks agree.
    static ORIGIN: LazyLock<(Instant, Duration)> =
        LazyLock::new(|| (std::time::Instant::now().into(), system_wall()));
    let (origin, wall) = *ORIGIN;
    let now = Instant::now();
    // The clock may have been paused before the origin.
    (wall + now.duration_since(origin)).saturating_sub(origin.duration_since(now))
}

pub(super) fn millis(time: Moment) -> u64 {
    u64::try_from(time.as_duration().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_millis(5);

    /// Two clocks that agree, on a thread that can be preempted after its next reading.
    #[derive(Default)]
    struct Preempted {
        time: Mutex<Moment>,
        next_pause: Mutex<Duration>,
    }

    impl Clock for Preempted {
        fn now(&self) -> Moment {
            let mut time = self.time.lock();
            let resumed = *time + std::mem::take(&mut *self.next_pause.lock());
            std::mem::replace(&mut time, resumed)
        }

        fn steady(&self) -> Moment {
            self.now()
        }

        fn wall_millis(&self) -> u64 {
            millis(self.now())
        }
    }

    #[test]
    fn a_pause_between_the_two_readings_counts_once() {
        let clock = Arc::new(Preempted::default());
        *clock.next_pause.lock() = PAUSE;
        let clocks = Clocks::new(Some(clock.clone()));
        assert_eq!(clocks.now().fleet, clock.now());
        *clock.next_pause.lock() = PAUSE;
        clocks.now();
        assert_eq!(clocks.now().fleet, clock.now());
    }

    /// Otherwise, a conformance test in virtual time would fail whenever its thread is stalled.
    #[tokio::test(start_paused = true)]
    async fn real_time_does_not_affect_paused_clocks() {
        let clocks = Clocks::new(None);
        let before = clocks.now();
        let step = Duration::from_millis(1);
        std::thread::sleep(step * 5);
        tokio::time::advance(step).await;
        assert_eq!(clocks.now().fleet, before.fleet + step);
        assert_eq!(Clocks::new(None).now().wall, before.wall + step);
    }
}
