//! Local time and fleet time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use coordinator_core::{Clock, Moment};
use tokio::time::Instant;

use crate::mutex::Mutex;

/// Simultaneous readings of this process's clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// Measures how long a record has been unchanged (Y1).
    pub(super) steady: Moment,
    /// Seeds tokens and dates tombstones. It is never behind a timestamp that this process has
    /// seen, and can jump forward by any amount (Y7).
    pub(super) fleet: Moment,
    /// Only used to guess whether a holder is dead (Y8).
    pub(super) wall: Moment,
}

pub(super) struct Clocks {
    custom: Option<Arc<dyn Clock>>,
    origin: Instant,
    /// The most recent fleet time, and the steady time at which it was read.
    last: Mutex<(Moment, Moment)>,
}

impl Clocks {
    pub(super) fn new(custom: Option<Arc<dyn Clock>>) -> Self {
        let clocks = Self {
            custom,
            origin: Instant::now(),
            last: Mutex::default(),
        };
        *clocks.last.lock() = (clocks.wall(), clocks.steady());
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
        let (steady, wall) = (self.steady(), self.wall());
        let fleet = (last.0 + steady.since(last.1)).max(wall).max(seen);
        *last = (fleet, steady);
        Now {
            steady,
            fleet,
            wall,
        }
    }

    fn wall(&self) -> Moment {
        Moment::since_origin(match &self.custom {
            Some(clock) => Duration::from_millis(clock.wall_millis()),
            None => SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        })
    }
}

pub(super) fn millis(time: Moment) -> u64 {
    u64::try_from(time.as_duration().as_millis()).unwrap_or(u64::MAX)
}
