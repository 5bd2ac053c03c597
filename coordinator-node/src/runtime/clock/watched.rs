//! Timers for a clock that can jump forward. Tokio's timers aren't enough, because they stop while
//! the machine is suspended (T5).

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_core::{Clock, Moment};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use crate::runtime::polling::next_poll;
use crate::runtime::portable::sleep;

/// How late a sleeping task may wake when the clock and the runtime's timers drift apart.
const SLACK: Duration = Duration::from_millis(2);

/// If a clock check runs this many intervals late, we assume that the whole runtime was blocked.
const BLOCKED_INTERVALS: u32 = 2;

/// After this many intervals without a notification, a sleeping task checks the clock itself.
const OWN_CHECK_INTERVALS: u32 = 4;

/// How many checks run even if virtual time would let us skip them. A skipped check can't warn about
/// a stall, which a test simulates with `tokio::time::advance`.
const UNSKIPPED_CHECKS: u32 = 60;

/// A node's clock. A single task watches for clock jumps on behalf of all timers, regardless of how
/// many leases the node holds.
pub(crate) struct WatchedClock {
    clock: Arc<dyn Clock>,
    /// The shortest check interval requested so far, in nanoseconds.
    check_interval: AtomicU64,
    interval_changed: Notify,
    jumped: Notify,
}

impl WatchedClock {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            check_interval: AtomicU64::new(u64::MAX),
            interval_changed: Notify::new(),
            jumped: Notify::new(),
        }
    }

    /// Ensures that jumps are detected within `duration`, which should be a fraction of the trust
    /// window.
    pub(crate) fn check_at_least_every(&self, duration: Duration) {
        let duration = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        if self.check_interval.fetch_min(duration, Ordering::AcqRel) > duration {
            self.interval_changed.notify_one();
        }
    }

    /// Sleeps until `deadline`, or forever if it is `None`.
    pub(crate) async fn sleep_until(&self, deadline: Option<Moment>) {
        self.sleep(deadline, || self.now()).await;
    }

    /// Sleeps until `deadline` on the steady clock, which may also include suspended time.
    pub(crate) async fn sleep_until_steady(&self, deadline: Option<Moment>) {
        self.sleep(deadline, || self.steady()).await;
    }

    /// Awaits `call` until `deadline`. If the call is ready when the deadline passes, its result is
    /// still returned.
    pub(crate) async fn timeout_at<F: Future>(
        &self,
        deadline: Moment,
        call: F,
    ) -> Option<F::Output> {
        tokio::select! {
            biased;
            response = call => Some(response),
            () = self.sleep_until(Some(deadline)) => None,
        }
    }

    async fn sleep(&self, deadline: Option<Moment>, now: impl Fn() -> Moment) {
        let Some(deadline) = deadline else {
            return pending().await;
        };
        loop {
            // Register before reading the clock, so a concurrent jump isn't missed.
            let jumped = self.jumped.notified();
            let left = deadline.since(now());
            if left.is_zero() {
                return;
            }
            // Also wake up periodically, in case the watcher task's runtime is blocked or has shut
            // down.
            let own_check = Duration::from_nanos(self.check_interval.load(Ordering::Acquire))
                .saturating_mul(OWN_CHECK_INTERVALS);
            tokio::select! {
                () = sleep(left.min(own_check)) => {}
                () = jumped => {}
            }
        }
    }

    /// Checks the clock for jumps for as long as the future is polled. Logs a warning if the whole
    /// runtime was blocked.
    pub(crate) async fn check_for_jumps(&self) {
        let mut last_now = self.now();
        let mut last_timer_now = Instant::now();
        let mut unskipped_checks_left = UNSKIPPED_CHECKS;
        loop {
            let delay = Duration::from_nanos(self.check_interval.load(Ordering::Acquire));
            let change = if unskipped_checks_left > 0 {
                unskipped_checks_left -= 1;
                None
            } else {
                self.clock.next_change()
            };
            let late = tokio::select! {
                biased;
                late = next_poll(delay, change) => late,
                () = self.interval_changed.notified() => Duration::ZERO,
            };
            let now = self.now();
            let timer_now = Instant::now();
            if late >= delay.saturating_mul(BLOCKED_INTERVALS) {
                warn!(
                    stalled_for = ?late,
                    "async runtime stalled and leases may have expired; if the process was \
                     not paused, look for blocking code and move it to `spawn_blocking`"
                );
            }

            let passed = now.since(last_now);
            let slept = timer_now.duration_since(last_timer_now);
            if passed > slept + SLACK {
                self.jumped.notify_waiters();
            } else if passed >= slept {
                // Keep the old reading so that small jumps accumulate.
                continue;
            }
            last_now = now;
            last_timer_now = timer_now;
        }
    }
}

impl Clock for WatchedClock {
    fn now(&self) -> Moment {
        self.clock.now()
    }

    fn steady(&self) -> Moment {
        self.clock.steady()
    }

    fn wall_millis(&self) -> u64 {
        self.clock.wall_millis()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A clock that follows tokio's, plus any jumps injected by the test.
    struct JumpingClock {
        origin: Instant,
        ahead: Mutex<Duration>,
    }

    impl Clock for JumpingClock {
        fn now(&self) -> Moment {
            self.steady() + *self.ahead.lock().unwrap()
        }

        fn steady(&self) -> Moment {
            Moment::since_origin(self.origin.elapsed())
        }

        fn wall_millis(&self) -> u64 {
            0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_jump_wakes_sleepers_within_one_interval() {
        let jumping = Arc::new(JumpingClock { origin: Instant::now(), ahead: Mutex::default() });
        let clock = WatchedClock::new(jumping.clone());
        let began = Instant::now();
        let deadline = clock.now() + Duration::from_secs(60);
        let suspended = async {
            sleep(Duration::from_millis(10_500)).await;
            *jumping.ahead.lock().unwrap() = Duration::from_secs(100);
            // Shorten the interval while the watcher is already sleeping.
            clock.check_at_least_every(Duration::from_secs(1));
            pending::<()>().await;
        };
        tokio::select! {
            () = clock.sleep_until(Some(deadline)) => {}
            () = clock.check_for_jumps() => {}
            () = suspended => {}
        }
        let late = began.elapsed().saturating_sub(Duration::from_millis(10_500));
        assert!(late <= Duration::from_secs(1), "{late:?}");
    }
}
