//! A session that reconnects whenever it ends.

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

/// How long a call waits for a session that is being dialled.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses between attempts to connect are short: a leader that waits for a server to come back
/// has only a part of its TTL left.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Whether there is a session.
#[derive(Debug, Clone)]
pub(crate) enum SessionState {
    Up(Arc<Session>),
    /// There is none, for this reason.
    Down(Arc<str>),
    /// There is none, because the server refused the last login.
    Refused(LoginRefused),
}

/// Opens the sessions of a [`ReconnectingSession`], and is told when they start and end.
pub(crate) trait Dialler: Send + Sync + 'static {
    /// Opens a session and prepares it for use.
    fn dial(&self) -> impl Future<Output = Result<Session, ConnectError>> + Send;
    fn session_started(&self, _session: &Arc<Session>) {}
    fn session_ended(&self) {}
}

/// Keeps one session open, and reconnects when it ends. Dropping this ends it.
pub(crate) struct ReconnectingSession {
    name: &'static str,
    state: watch::Receiver<SessionState>,
    _task: AbortOnDropHandle<()>,
}

impl ReconnectingSession {
    /// Starts with this session, and reconnects from then on.
    pub(crate) fn start(name: &'static str, first: Session, dialler: impl Dialler) -> Self {
        let first = Arc::new(first);
        let (state_sender, state) = watch::channel(SessionState::Up(first.clone()));
        Self {
            name,
            state,
            _task: AbortOnDropHandle::new(tokio::spawn(keep_open(
                name,
                first,
                dialler,
                state_sender,
            ))),
        }
    }

    /// The present session, if there is one.
    pub(crate) fn current(&self) -> Option<Arc<Session>> {
        match &*self.state.borrow() {
            SessionState::Up(session) if !session.is_ended() => Some(session.clone()),
            SessionState::Up(_) | SessionState::Down(_) | SessionState::Refused(_) => None,
        }
    }

    /// Returns the session, and waits briefly if it is being dialled. Cancel safe.
    pub(crate) async fn session(&self) -> Result<Arc<Session>, StoreError> {
        if let Some(session) = self.current() {
            return Ok(session);
        }
        let mut state = self.state.clone();
        // A refusal is reported immediately, before the caller times out and takes it for an outage.
        let up = state.wait_for(|state| match state {
            SessionState::Up(session) => !session.is_ended(),
            SessionState::Down(_) => false,
            SessionState::Refused(_) => true,
        });
        if let Ok(Ok(state)) = timeout(SESSION_TIMEOUT, up).await
            && let SessionState::Up(session) = &*state
        {
            return Ok(session.clone());
        }
        let why = match &*self.state.borrow() {
            SessionState::Down(why) => why.to_string(),
            SessionState::Refused(refused) => return Err(StoreError::unavailable(refused.clone())),
            SessionState::Up(_) => "its session has just ended".to_owned(),
        };
        Err(StoreError::unavailable(format!(
            "Postgres is out of reach: {why}"
        )))
    }

    /// Subscribes to the state of the session.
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

async fn keep_open(
    name: &'static str,
    mut session: Arc<Session>,
    dialler: impl Dialler,
    state: watch::Sender<SessionState>,
) {
    loop {
        dialler.session_started(&session);
        let ended = session.ended().await;
        info!(session = name, reason = %ended.reason, "session ended");
        state.send_replace(SessionState::Down(ended.reason));
        drop(session);
        dialler.session_ended();
        session = redial(name, &dialler, &state).await;
        debug!(session = name, "session up again");
        state.send_replace(SessionState::Up(session.clone()));
    }
}

async fn redial(
    name: &'static str,
    dialler: &impl Dialler,
    state: &watch::Sender<SessionState>,
) -> Arc<Session> {
    let mut outage = Outage::begin(BACKOFF);
    loop {
        let error = match Box::pin(dialler.dial()).await {
            Ok(session) => return Arc::new(session),
            Err(error) => error,
        };
        let why = error.to_string();
        if outage.should_report(&why) {
            let source = std::error::Error::source(&error).map(ToString::to_string);
            warn!(session = name, %error, source, "cannot connect: trying again until it works");
        }
        state.send_replace(match LoginRefused::find(&error) {
            Some(refused) => SessionState::Refused(refused.clone()),
            None => SessionState::Down(why.into()),
        });
        outage.pause().await;
    }
}
