//! Decides when a connection counts as silent, and how often to try a new one (T8). Each backend
//! adds a probe, which tells a lost request from a slow one.

use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::{Instant, sleep};

use crate::mutex::Mutex;

/// How long a request to a fast server can go unanswered before its connection is suspect.
pub const PATIENCE: Duration = Duration::from_secs(1);
/// The same for a slow server. This is shorter than the outage that work must survive (T6).
const MAX_PATIENCE: Duration = Duration::from_secs(4);
/// The interval between probes. `exec` has about a second to renew once an outage ends.
// See T6.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// How much longer a response gets once a probe has succeeded, since it may be on its way.
pub const GRACE: Duration = Duration::from_millis(100);
/// How long a slow response or the start of an outage stays relevant. This is the default TTL.
const RECENT: Duration = Duration::from_secs(10);
/// The interval between costly connection attempts once leases can no longer be saved.
const LATE_INTERVAL: Duration = Duration::from_millis(1_500);
/// How many attempts can be open besides the first. Each of them gets more than a second.
const MAX_REPEATS: usize = 5;

/// Learns how long a server takes to respond, so that a slow one isn't probed for every request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Patience {
    earned: Duration,
    /// Faster responses are ignored until this time.
    kept_until: Option<Instant>,
}

impl Patience {
    /// Returns the patience that a single response calls for.
    pub fn after(latency: Duration) -> Self {
        Self::of((latency * 2).min(MAX_PATIENCE))
    }

    /// Returns how long a request can go unanswered before its connection is suspect.
    pub fn limit(self) -> Duration {
        self.earned.max(PATIENCE)
    }

    /// Records how long a response took.
    pub fn record(&mut self, latency: Duration) {
        let next = Self::after(latency);
        if next.earned >= self.earned || self.kept_until.is_none_or(|until| until <= Instant::now())
        {
            *self = next;
        }
    }

    /// Returns the patience for retrying a request that may only have been slow. It has no upper
    /// bound, so that such a request eventually completes.
    pub fn doubled(self) -> Self {
        Self::of(self.limit() * 2)
    }

    fn of(earned: Duration) -> Self {
        let kept_until = Some(Instant::now() + RECENT + earned * 2);
        Self { earned, kept_until }
    }
}

/// Repeats a connection attempt that gets no response, because one that was made during an outage
/// can hang long after the outage has ended.
#[derive(Debug, Default)]
pub struct Redial {
    min_interval: Duration,
    is_costly: bool,
    /// When an attempt was first repeated, unless one has been conclusive since.
    unresponsive_since: Mutex<Option<Instant>>,
}

impl Redial {
    /// Slows down during a long outage, for a server that pays for each abandoned attempt.
    pub fn costly(mut self) -> Self {
        self.is_costly = true;
        self
    }

    /// Leaves at least this much time between attempts, as a distant server needs.
    pub fn at_least(mut self, interval: Duration) -> Self {
        self.min_interval = interval;
        self
    }

    /// Returns the interval between attempts, given how long the server has been unresponsive.
    pub fn interval(&self, outage: Option<Duration>) -> Duration {
        self.min_interval.max(match outage {
            None => PROBE_INTERVAL * 2,
            Some(outage) if self.is_costly && outage >= RECENT => LATE_INTERVAL,
            Some(_) => PROBE_INTERVAL,
        })
    }

    /// Runs `attempt`, and repeats it in parallel while `may_repeat` allows it. Returns the first
    /// attempt's result, or an earlier one that `is_conclusive`.
    ///
    /// The first attempt is never canceled, so a server that is merely slow can complete it.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        mut attempt: impl FnMut() -> F,
        may_repeat: impl Fn() -> bool,
        is_conclusive: impl Fn(&T) -> bool,
    ) -> T {
        let pause =
            || sleep(self.interval(self.unresponsive_since.lock().map(|since| since.elapsed())));
        let mut attempts = vec![Box::pin(attempt())];
        let mut timer = Box::pin(pause());
        loop {
            tokio::select! {
                biased;
                (result, index, _) = select_all(&mut attempts) => {
                    if is_conclusive(&result) {
                        *self.unresponsive_since.lock() = None;
                        return result;
                    } else if index == 0 {
                        return result;
                    }
                    drop(attempts.remove(index));
                }
                () = &mut timer => {
                    if may_repeat() {
                        self.unresponsive_since.lock().get_or_insert_with(Instant::now);
                        if attempts.len() > MAX_REPEATS {
                            drop(attempts.remove(1));
                        }
                        attempts.push(Box::pin(attempt()));
                    }
                    timer.set(pause());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
