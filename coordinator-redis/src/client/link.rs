//! Detects and replaces a silent command connection (T8).
//!
//! A NAT gateway or proxy can forget a connection without closing it. From the client's side, that
//! looks like a slow server, until the server answers on a new connection but not on the old one.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, lenient_timeout};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::dialer::Dialer;
use super::library::{CallConnection, Connector};
use super::words;

/// How long a connection may stay silent before it is checked.
const MIN_PATIENCE: Duration = Duration::from_millis(750);
/// The longest patience that a slow server can earn.
const MAX_SLOW_PATIENCE: Duration = Duration::from_secs(4);
/// How long a replacement keeps its longer patience, in addition to twice that patience.
const PROBATION: Duration = Duration::from_secs(10);
/// How long a check waits for its `PING` before each attempt to open a new connection.
const PING_WAIT: Duration = Duration::from_millis(250);
/// How much longer the old connection gets once a new one works. A server that was blocked answers
/// both at about the same time.
const GRACE: Duration = Duration::from_millis(100);

/// A command connection, and a record of how long it has been silent.
pub(super) struct Link<T> {
    pub(super) connection: Arc<T>,
    opened_at: Instant,
    /// The minimum patience during the probation.
    initial_patience: Duration,
    state: Mutex<State>,
    is_retired: watch::Sender<bool>,
}

struct State {
    /// When the current silence began. This outlives a canceled request, so that callers with short
    /// timeouts still reveal a silent connection.
    silent_since: Option<Instant>,
    responded_at: Instant,
    /// How long the last response took.
    latency: Duration,
    is_being_checked: bool,
}

impl<T: CallConnection> Link<T> {
    pub(super) fn new(connection: T) -> Arc<Self> {
        Self::with_patience(connection, MIN_PATIENCE)
    }

    fn with_patience(connection: T, initial_patience: Duration) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            connection: Arc::new(connection),
            opened_at: now,
            initial_patience,
            state: Mutex::new(State {
                silent_since: None,
                responded_at: now,
                latency: Duration::ZERO,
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
            let (mut state, now) = (self.state.lock(), Instant::now());
            (state.silent_since, state.responded_at) = (None, now);
            state.latency = now.saturating_duration_since(sent_at);
        }
    }

    /// Watches over a pending request, and completes if the link is retired. Calls `check` if the
    /// link is silent and isn't being checked yet. That function must run [`Self::check`].
    pub(super) async fn watch(&self, sent_at: Instant, check: impl Fn()) {
        let mut is_retired = self.is_retired.subscribe();
        while !*is_retired.borrow() {
            sleep_until(self.overdue_at(sent_at)).await;
            if self.is_overdue() {
                if !std::mem::replace(&mut self.state.lock().is_being_checked, true) {
                    check();
                }
                drop(timeout(MIN_PATIENCE, is_retired.changed()).await);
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
            connection = self.dial_while_silent(dialer) => connection,
        };
        if replacement.is_none() && !self.is_broken() {
            self.state.lock().is_being_checked = false;
        }
        // A large reply on a slow network also looks like silence. Double the patience, so that a
        // retry of that request eventually completes.
        let patience = self.min_patience().saturating_mul(2);
        replacement.map(|connection| Self::with_patience(connection, patience))
    }

    async fn dial_while_silent<C>(&self, dialer: &Dialer<C>) -> Option<T>
    where
        C: Connector<Connection = T>,
    {
        let_responses_arrive(PING_WAIT).await;
        while self.is_overdue() {
            if let Ok(connection) = dialer.connect().await {
                let_responses_arrive(GRACE).await;
                return self.is_overdue().then_some(connection);
            }
            sleep(PING_WAIT).await;
        }
        None
    }

    /// Returns when the link becomes overdue, given that the request sent at `sent_at` is pending.
    fn overdue_at(&self, sent_at: Instant) -> Instant {
        let mut state = self.state.lock();
        let since = sent_at.max(state.responded_at);
        *state.silent_since.get_or_insert(since) + self.patience(&state)
    }

    fn is_overdue(&self) -> bool {
        let state = self.state.lock();
        let silence = state.silent_since.map(|since| since.elapsed());
        silence >= Some(self.patience(&state))
    }

    /// Returns how much silence is normal. A slow server gets more time, so that it doesn't see a
    /// new connection for every request.
    fn patience(&self, state: &State) -> Duration {
        let earned = (state.latency * 3 / 2).min(MAX_SLOW_PATIENCE);
        earned.max(self.min_patience())
    }

    fn min_patience(&self) -> Duration {
        if self.opened_at.elapsed() < PROBATION + self.initial_patience * 2 {
            self.initial_patience
        } else {
            MIN_PATIENCE
        }
    }
}

/// Sleeps in a way that lets a runtime that was blocked read its sockets first.
pub(super) async fn let_responses_arrive(duration: Duration) {
    lenient_timeout(duration, pending::<()>()).await.ok();
}
