//! Detects and replaces a silent command connection (T8).
//!
//! A NAT gateway or proxy can forget a connection without closing it. From the client's side, that
//! looks like a slow server, until the server answers on a new connection but not on the old one.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{
    GRACE, PATIENCE, PROBE_INTERVAL, Patience, lenient_sleep,
};
use coordinator_backend_kit::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::dialer::Dialer;
use super::library::{CallConnection, Connector};
use super::words;

/// A command connection, and a record of how long it has been silent.
pub(super) struct Link<T> {
    pub(super) connection: Arc<T>,
    state: Mutex<State>,
    is_retired: watch::Sender<bool>,
}

struct State {
    /// When the current silence began. This outlives a canceled request, so that callers with short
    /// timeouts still reveal a silent connection.
    silent_since: Option<Instant>,
    responded_at: Instant,
    patience: Patience,
    is_being_checked: bool,
}

impl<T: CallConnection> Link<T> {
    pub(super) fn new(connection: T) -> Arc<Self> {
        Self::with_patience(connection, Patience::default())
    }

    fn with_patience(connection: T, patience: Patience) -> Arc<Self> {
        Arc::new(Self {
            connection: Arc::new(connection),
            state: Mutex::new(State {
                silent_since: None,
                responded_at: Instant::now(),
                patience,
                is_being_checked: false,
            }),
            is_retired: watch::Sender::new(false),
        })
    }

    pub(super) fn is_broken(&self) -> bool {
        self.connection.is_broken()
    }

    /// Records that the request sent at `sent_at` has completed.
    pub(super) fn record_response(&self, sent_at: Instant) {
        if !self.is_broken() {
            let mut state = self.state.lock();
            let now = Instant::now();
            state.silent_since = None;
            state.responded_at = now;
            state.patience.record(now.saturating_duration_since(sent_at));
        }
    }

    /// Watches over a pending request, and completes if the link is retired. Calls `check` if the
    /// link is silent and isn't being checked yet. That function must run [`Self::check`].
    pub(super) async fn watch(&self, sent_at: Instant, check: impl Fn()) {
        let mut is_retired = self.is_retired.subscribe();
        while !*is_retired.borrow() {
            sleep_until(self.overdue_at(sent_at)).await;
            if self.is_overdue() {
                let was_being_checked =
                    std::mem::replace(&mut self.state.lock().is_being_checked, true);
                if !was_being_checked {
                    check();
                }
                drop(timeout(PATIENCE, is_retired.changed()).await);
            }
        }
    }

    /// Fails the pending requests.
    pub(super) fn retire(&self) {
        self.is_retired.send_replace(true);
    }

    /// Returns a replacement, or `None` once this link responds or breaks.
    pub(super) async fn check<C>(&self, dialer: &Dialer<C>) -> Option<Arc<Self>>
    where
        C: Connector<Connection = T>,
    {
        let sent_at = Instant::now();
        let replacement = tokio::select! {
            biased;
            // An error reply also proves that the connection works.
            _ = self.connection.pipeline(vec![words(&["PING"])]) => {
                self.record_response(sent_at);
                None
            }
            () = self.until_answered() => None,
            connection = Self::dial(dialer) => self.is_overdue().then_some(connection),
        };
        if replacement.is_none() && !self.is_broken() {
            self.state.lock().is_being_checked = false;
        }
        // A large reply on a slow network also looks like silence.
        let patience = self.state.lock().patience.doubled();
        replacement.map(|connection| Self::with_patience(connection, patience))
    }

    async fn dial<C: Connector<Connection = T>>(dialer: &Dialer<C>) -> T {
        loop {
            lenient_sleep(PROBE_INTERVAL).await;
            if let Ok(connection) = dialer.connect().await {
                lenient_sleep(GRACE).await;
                return connection;
            }
        }
    }

    async fn until_answered(&self) {
        while self.is_overdue() {
            sleep(GRACE).await;
        }
    }

    /// Returns when the link becomes overdue, given that the request sent at `sent_at` is pending.
    fn overdue_at(&self, sent_at: Instant) -> Instant {
        let mut state = self.state.lock();
        let since = sent_at.max(state.responded_at);
        *state.silent_since.get_or_insert(since) + state.ping_after()
    }

    fn is_overdue(&self) -> bool {
        let state = self.state.lock();
        state.silent_since.is_some_and(|since| since.elapsed() >= state.ping_after())
    }
}

impl State {
    /// Returns how much silence triggers a `PING`. This leaves time for a reply before the limit.
    fn ping_after(&self) -> Duration {
        self.patience.limit().saturating_sub(PROBE_INTERVAL)
    }
}
