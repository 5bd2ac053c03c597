//! Tracks the store's quarantine, for the health report and for waiters that it holds up.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Clock, ErrorKind, LockBackend, Moment};
use tokio::sync::Notify;

use crate::runtime::backend_call::call_within;
use crate::runtime::portable::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Quarantine {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    recorded: Notify,
}

#[derive(Default)]
struct State {
    /// When the quarantine ends at the latest, as last reported.
    until: Moment,
    /// Whether the store has granted a lease since then. That usually means that the quarantine is
    /// over, but it could also be a handoff (I9), so the next poll decides.
    has_granted: bool,
    is_followed: bool,
}

impl Quarantine {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default(), recorded: Notify::new() }
    }

    /// Records that the store is quarantined (I2). Returns `true` if the caller must start
    /// [`Self::follow`].
    pub(crate) fn record(&self, ends_within: Duration) -> bool {
        let mut state = self.state.lock();
        state.until = self.clock.now() + ends_within;
        state.has_granted = false;
        self.recorded.notify_waiters();
        !std::mem::replace(&mut state.is_followed, true)
    }

    pub(crate) fn record_grant(&self) {
        self.state.lock().has_granted = true;
    }

    pub(crate) fn time_left(&self) -> Option<Duration> {
        let state = self.state.lock();
        let left = state.until.since(self.clock.now());
        (!state.has_granted && !left.is_zero()).then_some(left)
    }

    /// Waits until the store is known to be quarantined.
    pub(crate) async fn in_effect(&self) {
        loop {
            let recorded = self.recorded.notified();
            if self.time_left().is_some() {
                return;
            }
            recorded.await;
        }
    }

    /// Polls the store until the quarantine is over, because it can end early (I10).
    pub(crate) async fn follow(&self, store: &dyn LockBackend) {
        let mut is_supported = true;
        loop {
            sleep(POLL_INTERVAL).await;
            if self.stop_following_if_over() {
                return;
            }
            if !is_supported {
                continue;
            }
            match call_within(POLL_TIMEOUT, store.store_status()).await {
                Ok(Ok(status)) => {
                    let ends_within = status
                        .quarantine
                        .map_or(Duration::ZERO, |quarantine| quarantine.ends_within);
                    self.record(ends_within);
                }
                Ok(Err(error)) => is_supported = error.kind() != ErrorKind::Rejected,
                Err(_) => {}
            }
        }
    }

    /// Returns `true` if the quarantine is over, in which case the next one needs a new follower.
    fn stop_following_if_over(&self) -> bool {
        let mut state = self.state.lock();
        state.is_followed = self.clock.now() < state.until;
        !state.is_followed
    }
}
