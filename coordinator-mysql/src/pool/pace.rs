//! Learns how fast the server responds, to tell a slow server from a silent connection (T8).

use std::future::pending;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, lenient_timeout};
use tokio::time::{Instant, sleep, sleep_until};

/// The bounds on how long a statement can go unanswered before its connection is suspect.
const MIN_PATIENCE: Duration = Duration::from_secs(1);
const MAX_PATIENCE: Duration = Duration::from_secs(5);
/// How long a slow response raises the patience.
const MEMORY: Duration = Duration::from_secs(10);

/// How often to start a new connection attempt while a default trust window may still be open.
const REDIAL_INTERVAL: Duration = Duration::from_millis(500);
/// After that, attempts slow down. The server may count each one against `max_connect_errors`.
const LONG_OUTAGE: Duration = Duration::from_secs(10);
const LATE_REDIAL_INTERVAL: Duration = Duration::from_secs(2);
/// An upper bound on the round trips of a login, including TLS.
const LOGIN_ROUND_TRIPS: u32 = 10;

/// How often a pool that hears nothing closes a connection to make room for a new one.
const GIVE_UP_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Pace {
    state: Mutex<State>,
    /// When a connection attempt was last replaced.
    redialed: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Default)]
struct State {
    heard_at: Option<Instant>,
    /// The duration of the latest read, which unlike a write doesn't wait for the disk.
    round_trip: Duration,
    /// The slowest recent response, and when it arrived.
    slowest: Option<(Duration, Instant)>,
    gave_up_at: Option<Instant>,
}

impl Pace {
    pub(super) fn record(&self, sent_at: Instant, is_read: bool) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let took = now - sent_at;
        state.heard_at = Some(now);
        if is_read {
            state.round_trip = took;
        }
        if state
            .slowest
            .is_none_or(|(slowest, at)| took >= slowest || now - at > MEMORY)
        {
            state.slowest = Some((took, now));
        }
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.state.lock().round_trip
    }

    /// Waits until a statement that was just sent has been overdue for `extra`.
    pub(super) async fn until_overdue(&self, extra: Duration) {
        let sent_at = Instant::now();
        lenient_sleep(MIN_PATIENCE + extra).await;
        while sent_at.elapsed() < self.patience() + extra {
            sleep(MIN_PATIENCE / 10).await;
        }
    }

    /// Waits until a connection attempt that has just started is overdue. The first one never is.
    pub(super) async fn until_login_is_overdue(&self) -> Duration {
        let Some(interval) = self.redial_interval() else {
            return pending().await;
        };
        lenient_sleep(interval).await;
        interval
    }

    /// Like [`Self::until_login_is_overdue`], but lets only one caller return per interval.
    pub(super) async fn until_redial(&self) {
        let interval = self.until_login_is_overdue().await;
        let mut redialed = self.redialed.lock().await;
        if let Some(last) = *redialed {
            sleep_until(last + interval).await;
        }
        *redialed = Some(Instant::now());
    }

    /// Returns whether an overdue statement may close its connection. A server that has just become
    /// slow thus loses only one.
    pub(super) fn may_give_up(&self) -> bool {
        let mut state = self.state.lock();
        let is_due = |at: Instant| state.heard_at > Some(at) || at.elapsed() >= GIVE_UP_INTERVAL;
        let is_allowed = state.gave_up_at.is_none_or(is_due);
        if is_allowed {
            state.gave_up_at = Some(Instant::now());
        }
        is_allowed
    }

    pub(super) fn patience(&self) -> Duration {
        let slowest = self.state.lock().slowest.map(|it| it.0);
        (slowest.unwrap_or_default() * 2).clamp(MIN_PATIENCE, MAX_PATIENCE)
    }

    fn redial_interval(&self) -> Option<Duration> {
        let state = self.state.lock();
        let least = if state.heard_at?.elapsed() < LONG_OUTAGE {
            REDIAL_INTERVAL
        } else {
            LATE_REDIAL_INTERVAL
        };
        Some(least.max(state.round_trip * LOGIN_ROUND_TRIPS))
    }
}

/// Sleeps without counting the time for which the runtime is blocked.
async fn lenient_sleep(duration: Duration) {
    lenient_timeout(duration, pending::<()>()).await.ok();
}
