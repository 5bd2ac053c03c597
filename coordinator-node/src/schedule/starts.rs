//! Limits how many runs of spread schedules a node is starting. Without a limit, a burst of due runs
//! could starve lease renewals and interrupt them all. Runs that wait stay available to other members.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

const MAX_STARTS: usize = 16;
/// One lane for each power of two of seconds. The last takes every interval above nine hours.
const LANES: usize = 16;

/// Schedules with similar intervals queue in the same lane, and only the front of each lane competes
/// for a turn. A frequent schedule therefore doesn't wait for a whole burst of daily ones.
pub(crate) struct Starts {
    turns: Semaphore,
    lanes: [Semaphore; LANES],
}

/// Lets one run start.
pub(crate) struct StartPermit<'a> {
    _lane: SemaphorePermit<'a>,
    _turn: SemaphorePermit<'a>,
}

impl Starts {
    pub(crate) const fn new() -> Self {
        Self {
            turns: Semaphore::const_new(MAX_STARTS),
            lanes: [const { Semaphore::const_new(MAX_STARTS) }; LANES],
        }
    }

    /// Waits for a turn. The semaphores are never closed, so this doesn't return `None`.
    pub(crate) async fn acquire(&self, interval: Duration) -> Option<StartPermit<'_>> {
        let lane = interval.as_secs().max(1).ilog2() as usize;
        let front = self.lanes[lane.min(LANES - 1)].acquire().await.ok()?;
        let turn = self.turns.acquire().await.ok()?;
        Some(StartPermit { _lane: front, _turn: turn })
    }
}
