//! A session that reconnects automatically.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{LoginRefused, Outage};
use coordinator_core::Backoff;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use crate::error::ConnectError;
use crate::session::Session;
use crate::store_error::StoreError;

/// How long a request waits for a reconnect.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// The reconnect backoff. It is short because a leader must reconnect before its lease expires.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
const CLOSED: &str = "the node that opened this backend has shut down";

#[derive(Debug, Clone)]
pub(crate) enum SessionState {
    Up(Arc<Session>),
    /// Disconnected for the given reason.
    Down(Arc<str>),
    /// Disconnected because the server rejected the last login.
    Refused(LoginRefused),
}

/// Opens sessions for a [`ReconnectingSession`] and receives their lifecycle events.
pub(crate) trait Dialer: Send + Sync + 'static {
    /// Opens a session, or adopts the `spare` one, and prepares it for use.
    fn dial(
        &self,
        spare: Option<Session>,
    ) -> impl Future<Output = Result<Session, ConnectError>> + Send;
    fn session_started(&self, _session: &Arc<Session>) {}
    fn session_ended(&self) {}
}

/// Keeps one session open unless it is closed or dropped, reconnecting as needed.
pub(crate) struct ReconnectingSession {
    name: &'static str,
    state: watch::Receiver<SessionState>,
    is_closed: watch::Sender<bool>,
    _task: AbortOnDropHandle<()>,
}

impl ReconnectingSession {
    /// Wraps `first` and starts the reconnect task.
    pub(crate) fn start(name: &'static str, first: Session, dialer: impl Dialer) -> Self {
        let first = Arc::new(first);
        let (state_sender, state) = watch::channel(SessionState::Up(first.clone()));
        let (is_closed, mut changes) = watch::channel(false);
        let task = async move {
            let mut first = Some(first);
            loop {
                tokio::select! {
                    biased;
                    _ = changes.wait_for(|is_closed| *is_closed) => {}
                    () = keep_open(name, first.take(), &dialer, &state_sender) => {}
                }
                state_sender.send_replace(SessionState::Down(CLOSED.into()));
                if changes.wait_for(|is_closed| !is_closed).await.is_err() {
                    return;
                }
            }
        };
        Self { name, state, is_closed, _task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    /// Stops or resumes reconnecting. A closed session ends once its requests have completed.
    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.is_closed.send_replace(is_closed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Returns the current session, if connected.
    pub(crate) fn current(&self) -> Option<Arc<Session>> {
        match &*self.state.borrow() {
            SessionState::Up(session) if !session.is_ended() && !self.is_closed() => {
                Some(session.clone())
            }
            SessionState::Up(_) | SessionState::Down(_) | SessionState::Refused(_) => None,
        }
    }

    /// Returns the session, waiting briefly if it is reconnecting. This method is cancel safe.
    pub(crate) async fn session(&self) -> Result<Arc<Session>, StoreError> {
        if let Some(session) = self.current() {
            return Ok(session);
        }
        if self.is_closed() {
            return Err(StoreError::unavailable(CLOSED));
        }
        let mut state = self.state.clone();
        // Report a rejected login immediately, before the caller times out and mistakes it for an
        // outage.
        let settled = state.wait_for(|state| match state {
            SessionState::Up(session) => !session.is_ended(),
            SessionState::Down(_) => false,
            SessionState::Refused(_) => true,
        });
        if let Ok(Ok(state)) = timeout(SESSION_TIMEOUT, settled).await
            && let SessionState::Up(session) = &*state
        {
            return Ok(session.clone());
        }
        let reason = match &*self.state.borrow() {
            SessionState::Down(reason) => reason.to_string(),
            SessionState::Refused(refused) => return Err(StoreError::unavailable(refused.clone())),
            SessionState::Up(_) => "the connection just closed".to_owned(),
        };
        Err(StoreError::unavailable(format!("not connected: {reason}")))
    }

    /// Subscribes to state changes.
    pub(crate) fn state(&self) -> watch::Receiver<SessionState> {
        self.state.clone()
    }
}

impl fmt::Debug for ReconnectingSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReconnectingSession")
            .field("name", &self.name)
            .field("state", &*self.state.borrow())
            .finish_non_exhaustive()
    }
}

/// Starts with the `first` session, or reconnects if there is none.
async fn keep_open(
    name: &'static str,
    mut first: Option<Arc<Session>>,
    dialer: &impl Dialer,
    state: &watch::Sender<SessionState>,
) {
    let mut spare = None;
    loop {
        let session = if let Some(session) = first.take() {
            session
        } else {
            dialer.session_ended();
            let session = redial(name, dialer, state, spare).await;
            debug!(session = name, "reconnected");
            state.send_replace(SessionState::Up(session.clone()));
            session
        };
        dialer.session_started(&session);
        let ended = session.ended().await;
        info!(session = name, reason = %ended.reason, "session ended");
        state.send_replace(SessionState::Down(ended.reason));
        spare = session.take_replacement();
    }
}

async fn redial(
    name: &'static str,
    dialer: &impl Dialer,
    state: &watch::Sender<SessionState>,
    mut spare: Option<Session>,
) -> Arc<Session> {
    let mut outage = Outage::begin(BACKOFF);
    loop {
        let error = match Box::pin(dialer.dial(spare.take())).await {
            Ok(session) => return Arc::new(session),
            Err(error) => error,
        };
        let reason = coordinator_core::with_causes(&error);
        if outage.should_report(&reason) {
            warn!(session = name, error = %reason, "reconnect failed; retrying");
        }
        state.send_replace(match LoginRefused::find(&error) {
            Some(refused) => SessionState::Refused(refused.clone()),
            None => SessionState::Down(reason.into()),
        });
        outage.pause().await;
    }
}
