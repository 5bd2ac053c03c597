//! A Postgres session that the backend opens and monitors itself, and never shares with the
//! application.

mod activity;
mod backend_pid;
mod client;
mod dial_error;
mod id;
mod login;
mod orphans;
mod passwords;
#[cfg(unix)]
mod peer;
mod prepared;
mod race;
mod silence;
mod socket;
mod startup;
mod target;
#[cfg(feature = "_tls")]
mod tls;
mod url;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_backend_kit::__private::InUse;
use coordinator_backend_kit::Mutex;
use futures_util::future::poll_fn;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Connection, Notification, Row};
use tracing::trace;

pub(crate) use client::{Client, Label};
pub(crate) use silence::SILENT;
pub(crate) use socket::SocketAddrs;
pub(crate) use startup::SessionOptions;
pub(crate) use target::{CurrentHost, Target};
#[cfg(any(test, fuzzing))]
pub(crate) use url::ConnectionParams;
pub use url::split_parameters;

use crate::query::{Param, typed};
use crate::store_error::{StoreError, classify, is_from_standby};
use id::SessionId;
use orphans::Orphans;
use socket::SocketHandle;

/// A callback that handles notifications. It runs on the session's own task and must not block.
type NotificationHandler = Box<dyn Fn(Notification) + Send + Sync>;

/// The reason recorded when a session is abandoned because its server became read-only.
pub(crate) const DEMOTED: &str = "the server is no longer the primary";

/// How long to wait for a dropped session's statements to finish before closing its socket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The server routines that raise the warnings we handle. Unlike the messages, their names aren't
/// localized.
const STANDBY_WAIT_ROUTINE: &str = "SyncRepWaitForLSN";
const QUEUE_WARNING_ROUTINE: &str = "asyncQueueFillWarning";

/// How a session ended.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the session ended: {reason}")]
pub(crate) struct SessionEnded {
    pub(crate) reason: Arc<str>,
    /// When the session stops counting toward the liveness proof, if it still does.
    counts_until: Option<Instant>,
}

impl SessionEnded {
    fn is_lost(&self) -> bool {
        self.counts_until.is_none_or(|until| until <= Instant::now())
    }
}

/// A commit that the standby didn't confirm. The server reports it as successful, with only a
/// warning.
#[derive(Debug, thiserror::Error)]
#[error(
    "the commit's wait for the synchronous standby was canceled, so a failover may lose it; check \
     that the standby is connected"
)]
struct StandbyWaitCanceled;

/// How a [`Target`] keeps track of one of its sessions.
struct Registration {
    id: SessionId,
    orphans: Arc<Orphans>,
    /// Makes a closing backend wait for the session.
    in_use: InUse,
}

/// A server session, which is closed on drop.
pub(crate) struct Session {
    client: Client,
    id: SessionId,
    /// The host's index in the URL.
    host: usize,
    /// The startup options, unless the session was opened without any.
    options: Option<SessionOptions>,
    /// The PID reported at startup by the server, proxy or pooler.
    startup_pid: Option<i32>,
    /// The PID of the backend, if it was started for this session.
    dedicated_pid: Option<i32>,
    may_be_relayed: bool,
    ended: watch::Sender<Option<SessionEnded>>,
    handler: Arc<OnceLock<NotificationHandler>>,
    socket: SocketHandle,
    task: AbortHandle,
    /// Held while checking whether the session has gone silent. Contains the time of the last
    /// warning about the pooler's pool.
    silence_check: tokio::sync::Mutex<Option<Instant>>,
    /// The session that found this one silent, which can take its place.
    replacement: Mutex<Option<Box<Self>>>,
    /// How many commits have stopped waiting for the synchronous standby.
    canceled_waits: Arc<AtomicU64>,
    orphans: Arc<Orphans>,
    prepared: prepared::PreparedStatements,
    /// Signals the connection task on drop.
    _alive: oneshot::Sender<()>,
}

impl Session {
    /// Starts the task that reads the socket.
    fn start<S, T>(
        client: tokio_postgres::Client,
        connection: Connection<S, T>,
        startup_pid: Option<i32>,
        socket: SocketHandle,
        registration: Registration,
    ) -> Self
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
        T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let Registration { id, orphans, in_use } = registration;
        let ended = watch::Sender::new(None);
        let handler = Arc::new(OnceLock::<NotificationHandler>::new());
        let canceled_waits = Arc::<AtomicU64>::default();
        let (alive, dropped) = oneshot::channel::<()>();
        let task = tokio::spawn({
            let ended = ended.clone();
            let handler = handler.clone();
            let canceled_waits = canceled_waits.clone();
            let orphans = orphans.clone();
            async move {
                let on_notification = |notification| {
                    if let Some(handler) = handler.get()
                        && ended.borrow().is_none()
                    {
                        handler(notification);
                    }
                };
                let overdue = async {
                    let _closed = dropped.await;
                    sleep(CLOSE_TIMEOUT).await;
                    orphans.add(id);
                };
                let reason = tokio::select! {
                    biased;
                    reason = drive(connection, on_notification, &canceled_waits) => reason,
                    () = overdue => "connection closed".to_owned(),
                };
                trace!(reason, "session ended");
                record_end(&ended, &reason, None);
                drop(in_use);
            }
        });
        Self {
            client: Client::new(client, id),
            id,
            host: 0,
            options: None,
            startup_pid,
            dedicated_pid: None,
            may_be_relayed: may_be_relayed(&socket, startup_pid),
            ended,
            handler,
            socket,
            task: task.abort_handle(),
            silence_check: tokio::sync::Mutex::default(),
            replacement: Mutex::default(),
            canceled_waits,
            orphans,
            prepared: prepared::PreparedStatements::default(),
            _alive: alive,
        }
    }

    /// Checks whether the backend is dedicated to this session.
    async fn claim_backend(&mut self) {
        self.dedicated_pid = startup::claim_backend(&self.client, self.id).await;
    }

    /// Sets the notification handler. Call this once, before `LISTEN`.
    pub(crate) fn on_notification(&self, handler: NotificationHandler) {
        self.handler.get_or_init(|| handler);
    }

    /// Returns the client. Concurrent requests are pipelined in the order they are first polled.
    /// Wrap writes in [`confirm`](Self::confirm).
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Tags a statement with the session ID so that its backend can be found if the statement
    /// blocks (P24).
    pub(crate) fn tag(&self, statement: &str) -> String {
        self.id.tag(statement)
    }

    /// Sends one statement. Concurrent calls are pipelined.
    pub(crate) async fn query(
        &self,
        statement: &str,
        parameters: &[&dyn Param],
    ) -> Result<Vec<Row>, StoreError> {
        let statement = self.tag(statement);
        let parameters = typed(parameters);
        self.confirm(self.client.query_typed(&statement, &parameters)).await
    }

    /// Like [`query`](Self::query), but skips parsing and planning after the first call, unless a
    /// pooler shares the backend.
    ///
    /// Only use this for statements that just call functions. A cached plan that reads a table may
    /// keep scanning it after it has grown.
    pub(crate) async fn query_prepared(
        &self,
        statement: &str,
        parameters: &[&dyn Param],
    ) -> Result<Vec<Row>, StoreError> {
        if !self.is_dedicated() {
            return self.query(statement, parameters).await;
        }
        let statement = self.tag(statement);
        let request = self.prepared.query(&self.client, &statement, parameters);
        self.confirm(Box::pin(request)).await
    }

    /// Runs a request that has not been polled yet. Its outcome is unknown if the session is
    /// abandoned, or if a commit stops waiting for the synchronous standby (I8).
    ///
    /// The server's warning arrives before the response but doesn't identify the statement, so it
    /// applies to every request in flight.
    pub(crate) async fn confirm<T>(
        &self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, StoreError> {
        let canceled_before = self.canceled_waits.load(Ordering::SeqCst);
        let response = tokio::select! {
            biased;
            response = request => response,
            () = self.end_signal() => return Err(self.closed_error()),
        };
        let response = response.map_err(|error| self.call_error(error))?;
        if self.canceled_waits.load(Ordering::SeqCst) != canceled_before {
            return Err(StoreError::indeterminate(StandbyWaitCanceled));
        }
        Ok(response)
    }

    /// Returns the dedicated backend's PID, or else the one reported at startup. Behind a pooler, a
    /// different backend runs our statements.
    pub(crate) fn pid(&self) -> Option<i32> {
        self.dedicated_pid.or(self.startup_pid)
    }

    /// Returns whether the backend was started for this session with our options. If so, settings
    /// and prepared statements persist and don't affect other clients.
    pub(crate) fn is_dedicated(&self) -> bool {
        self.dedicated_pid.is_some()
    }

    /// Returns whether the session was opened with startup options, which a pooler may reject.
    pub(crate) fn has_options(&self) -> bool {
        self.options.is_some()
    }

    /// Takes the session that found this one silent. It has the same host and, if the server still
    /// accepts them, the same startup options (T8).
    pub(crate) fn take_replacement(&self) -> Option<Self> {
        self.replacement.lock().take().map(|session| *session)
    }

    /// Returns whether a protocol-aware proxy, such as Neon's, reported a synthetic PID at startup.
    pub(crate) fn has_substitute_pid(&self) -> bool {
        self.pid() != self.startup_pid
    }

    /// Returns whether this is a Unix socket whose peer may not be the server (P7).
    pub(crate) fn may_be_relayed(&self) -> bool {
        self.may_be_relayed
    }

    /// Returns the local and peer addresses.
    pub(crate) fn addresses(&self) -> &SocketAddrs {
        &self.socket.addresses
    }

    /// Waits until the session has ended. This method is cancel safe.
    pub(crate) async fn ended(&self) -> SessionEnded {
        self.end_signal().await;
        self.end_reason()
    }

    /// Like [`ended`](Self::ended), but doesn't borrow the session or keep it alive. This method is
    /// cancel safe.
    pub(crate) fn end_signal(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut ended = self.ended.subscribe();
        async move {
            // An error means that the sender is gone, so the session has ended.
            drop(ended.wait_for(Option::is_some).await);
        }
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.client.is_closed() || self.ended.borrow().is_some()
    }

    pub(crate) fn has_responded_within(&self, duration: Duration) -> bool {
        self.socket.activity.last_received().is_some_and(|received| received.elapsed() < duration)
    }

    /// Returns whether the server may have closed the session and released its locks.
    pub(crate) fn is_lost(&self) -> bool {
        let ended = self.ended.borrow();
        self.client.is_closed() || ended.as_ref().is_some_and(SessionEnded::is_lost)
    }

    /// Waits until [`is_lost`](Self::is_lost), without borrowing the session. This method is cancel
    /// safe.
    pub(crate) fn loss_signal(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut ended = self.ended.subscribe();
        async move {
            let end = ended.wait_for(Option::is_some).await.ok();
            let Some(until) = end.and_then(|end| end.as_ref()?.counts_until) else {
                return;
            };
            tokio::select! {
                () = sleep_until(until) => {}
                // The socket has closed.
                _ = ended.changed() => {}
            }
        }
    }

    /// Marks the session as ended and stops delivering its notifications. The socket stays open, so
    /// server-side locks are held until the session is dropped.
    pub(crate) fn abandon(&self, reason: &str) {
        record_end(&self.ended, reason, None);
    }

    /// Abandons a session that has gone silent. Both ends keep it open for longer than any lease
    /// that it covers (P18), so it isn't lost until the socket closes or `until` has passed.
    pub(crate) fn abandon_silent(&self, until: Instant) {
        record_end(&self.ended, SILENT, Some(until));
    }

    /// Closes the socket immediately, without a `Terminate` message. If a statement is blocked, the
    /// next session terminates its backend (P24).
    pub(crate) fn close(&self) {
        self.task.abort();
        self.orphans.add(self.id);
        // This only fails if the socket is already closed.
        drop(self.socket.duplicate.shutdown(std::net::Shutdown::Both));
    }

    /// Converts a driver error, and abandons the session if the server is read-only.
    pub(crate) fn call_error(&self, error: tokio_postgres::Error) -> StoreError {
        if is_from_standby(&error) {
            // Managed services and proxies leave sockets open when they demote a server. A new
            // connection finds the primary.
            self.abandon(DEMOTED);
        } else if error.as_db_error().is_none() && self.is_ended() {
            return self.closed_error();
        }
        classify(error)
    }

    /// Returns the error for a request interrupted by a disconnect.
    pub(crate) fn closed_error(&self) -> StoreError {
        StoreError::indeterminate(self.end_reason())
    }

    fn end_reason(&self) -> SessionEnded {
        self.ended
            .borrow()
            .clone()
            .unwrap_or(SessionEnded { reason: "connection closed".into(), counts_until: None })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The driver would keep the socket open until all statements finish. Wait up to
        // `CLOSE_TIMEOUT` for them, but only if the session is healthy.
        if self.is_ended() {
            self.close();
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("pid", &self.pid())
            .field("ended", &*self.ended.borrow())
            .finish_non_exhaustive()
    }
}

/// Returns whether this is a Unix socket whose peer may not be the server.
#[cfg_attr(not(unix), expect(unused_variables, reason = "only used on Unix"))]
fn may_be_relayed(socket: &SocketHandle, backend: Option<i32>) -> bool {
    #[cfg(unix)]
    if socket.addresses == SocketAddrs::Local {
        return !backend.is_some_and(|backend| peer::is_server(&socket.duplicate, backend));
    }
    false
}

/// Records why a session ended, unless an earlier reason is recorded. A later end can still make a
/// silent session count as lost.
fn record_end(
    end_sender: &watch::Sender<Option<SessionEnded>>,
    reason: &str,
    counts_until: Option<Instant>,
) {
    end_sender.send_if_modified(|ended| {
        if let Some(ended) = ended {
            let stops_counting = ended.counts_until.is_some() && counts_until.is_none();
            if stops_counting {
                ended.counts_until = None;
            }
            return stops_counting;
        }
        *ended = Some(SessionEnded { reason: reason.into(), counts_until });
        true
    });
}

async fn drive<S, T>(
    mut connection: Connection<S, T>,
    on_notification: impl Fn(Notification),
    canceled_waits: &AtomicU64,
) -> String
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    loop {
        match poll_fn(|context| connection.poll_message(context)).await {
            Some(Ok(AsyncMessage::Notification(notification))) => on_notification(notification),
            Some(Ok(AsyncMessage::Notice(notice)))
                if notice.routine() == Some(STANDBY_WAIT_ROUTINE) =>
            {
                canceled_waits.fetch_add(1, Ordering::SeqCst);
            }
            Some(Ok(AsyncMessage::Notice(notice))) => log_queue_warning(&notice),
            Some(Ok(_)) => {}
            Some(Err(error)) => return crate::store_error::ErrorWithAdvice(error).to_string(),
            None => return "connection closed".to_owned(),
        }
    }
}

/// Logs the server's warning that the NOTIFY queue is filling up. Notifying sessions receive the
/// warning at most once every five seconds. It identifies the process responsible.
fn log_queue_warning(notice: &DbError) {
    if notice.routine() == Some(QUEUE_WARNING_ROUTINE) {
        tracing::warn!(
            detail = notice.detail(),
            hint = notice.hint(),
            "Postgres warning: {}",
            notice.message()
        );
    }
}
