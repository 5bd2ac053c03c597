//! Applies the timing for silent connections to a pool of limited size (T8).

use std::future::pending;
use std::time::Duration;

use coordinator_backend_kit::__private::{PATIENCE, Patience, Redial, lenient_sleep};
use coordinator_backend_kit::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// An upper bound on the round trips of a login, including TLS.
const LOGIN_ROUND_TRIPS: u32 = 10;

/// How often a pool that gets no responses closes a connection to make room for a new one.
const GIVE_UP_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Pace {
    state: Mutex<State>,
    /// When a connection attempt was last replaced.
    redialed_at: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Default)]
struct State {
    last_response_at: Option<Instant>,
    /// The duration of the latest read, which unlike a write doesn't wait for the disk.
    round_trip: Duration,
    patience: Patience,
    gave_up_at: Option<Instant>,
}

impl Pace {
    pub(super) fn record(&self, sent_at: Instant, is_read: bool) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let latency = now - sent_at;
        state.last_response_at = Some(now);
        if is_read {
            state.round_trip = latency;
        }
        state.patience.record(latency);
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.state.lock().round_trip
    }

    /// Waits until a statement that was just sent has been overdue for `extra`.
    pub(super) async fn until_overdue(&self, extra: Duration) {
        let sent_at = Instant::now();
        lenient_sleep(PATIENCE + extra).await;
        while sent_at.elapsed() < self.patience() + extra {
            sleep(PATIENCE / 10).await;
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
        let mut redialed_at = self.redialed_at.lock().await;
        if let Some(previous) = *redialed_at {
            sleep_until(previous + interval).await;
        }
        *redialed_at = Some(Instant::now());
    }

    /// Returns whether an overdue statement may close its connection. A server that has just become
    /// slow thus loses only one.
    pub(super) fn may_give_up(&self) -> bool {
        let mut state = self.state.lock();
        let is_due =
            |at: Instant| state.last_response_at > Some(at) || at.elapsed() >= GIVE_UP_INTERVAL;
        let is_allowed = state.gave_up_at.is_none_or(is_due);
        if is_allowed {
            state.gave_up_at = Some(Instant::now());
        }
        is_allowed
    }

    pub(super) fn patience(&self) -> Duration {
        self.state.lock().patience.limit()
    }

    fn redial_interval(&self) -> Option<Duration> {
        let state = self.state.lock();
        // The server may count each abandoned attempt against `max_connect_errors`.
        let redial = Redial::default().costly().at_least(state.round_trip * LOGIN_ROUND_TRIPS);
        // An attempt ends when the next one starts, so each needs as long as a first attempt.
        let outage = state.last_response_at?.elapsed();
        Some(redial.interval(Some(outage)).max(redial.interval(None)))
    }
}
