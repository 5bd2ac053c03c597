//! A session of our own: dialled and monitored here, and never shared with the application.

mod backend_pid;
mod passwords;
mod socket;
mod target;
#[cfg(feature = "tls")]
mod tls;
mod url;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use futures_util::future::poll_fn;
use socket2::Socket;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{AsyncMessage, Client, Connection, Notification, Row};
use tracing::trace;

pub(crate) use socket::SocketAddrs;
pub(crate) use target::{SessionOptions, Target};
pub(crate) use url::pairs_of_text;

use crate::query::{Param, typed};
use crate::store_error::{StoreError, classify};

/// Handles each notification, on the session's own task. Must not block.
type NotificationHandler = Box<dyn Fn(Notification) + Send + Sync>;

/// The reason to abandon a session whose server is read-only.
pub(crate) const DEMOTED: &str = "the server is no primary any more";

/// How a session ended.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the session ended: {reason}")]
pub(crate) struct SessionEnded {
    pub(crate) reason: Arc<str>,
}

/// A session with the server. Dropping it ends it.
pub(crate) struct Session {
    client: Client,
    /// The PID of the backend that greeted us. Behind a pooler another one may serve us later.
    pid: Option<i32>,
    addresses: SocketAddrs,
    ended: watch::Sender<Option<SessionEnded>>,
    handler: Arc<OnceLock<NotificationHandler>>,
    /// A duplicate of the socket. It keeps the connection open for as long as this value lives,
    /// even when the runtime has shut down and dropped all its tasks.
    socket: Socket,
    task: AbortHandle,
    /// When the session last answered a statement.
    last_answer: Mutex<Instant>,
}

impl Session {
    /// Starts the task that reads the socket.
    fn start<S, T>(
        (client, connection): (Client, Connection<S, T>),
        pid: Option<i32>,
        addresses: SocketAddrs,
        socket: Socket,
    ) -> Self
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
        T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let ended = watch::Sender::new(None);
        let handler = Arc::new(OnceLock::<NotificationHandler>::new());
        let (task_ended, task_handler) = (ended.clone(), handler.clone());
        let task = tokio::spawn(async move {
            let on_notification = |notification| {
                if let Some(handler) = task_handler.get()
                    && task_ended.borrow().is_none()
                {
                    handler(notification);
                }
            };
            let reason = drive(connection, on_notification).await;
            trace!(reason, "session ended");
            record_end(&task_ended, &reason);
        });
        Self {
            client,
            pid,
            addresses,
            ended,
            handler,
            socket,
            task: task.abort_handle(),
            last_answer: Mutex::new(Instant::now()),
        }
    }

    /// Sets the handler of notifications. Call it once, before the session listens on any channel.
    pub(crate) fn on_notification(&self, handler: NotificationHandler) {
        self.handler.get_or_init(|| handler);
    }

    /// Sends statements. Concurrent requests are pipelined, in the order of their first poll.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Sends one statement. Concurrent calls are pipelined.
    pub(crate) async fn query(
        &self,
        statement: &str,
        parameters: &[&dyn Param],
    ) -> Result<Vec<Row>, StoreError> {
        let answer = self.client.query_typed(statement, &typed(parameters)).await;
        *self.last_answer.lock() = Instant::now();
        answer.map_err(|error| self.call_error(error))
    }

    /// The PID of the backend that greeted us.
    pub(crate) fn pid(&self) -> Option<i32> {
        self.pid
    }

    /// The addresses of both ends, as seen from here.
    pub(crate) fn addresses(&self) -> &SocketAddrs {
        &self.addresses
    }

    /// Waits until the session has ended. Cancel safe.
    pub(crate) async fn ended(&self) -> SessionEnded {
        self.end_signal().await;
        self.end_reason()
    }

    /// The same as a future that keeps nothing alive. Cancel safe.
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

    pub(crate) fn has_answered_within(&self, span: Duration) -> bool {
        self.last_answer.lock().elapsed() < span
    }

    /// Treats the session as ended: this process gets no more notifications from it. The socket
    /// stays open, so whatever the session holds on the server stays until this is dropped.
    pub(crate) fn abandon(&self, reason: &str) {
        record_end(&self.ended, reason);
    }

    /// Closes the socket at once, without a `Terminate` message: the server sees the end of the
    /// stream.
    pub(crate) fn close(&self) {
        self.task.abort();
        // An error means that it is closed already.
        drop(self.socket.shutdown(std::net::Shutdown::Both));
    }

    /// Converts an error of the driver, and abandons the session if the server is read-only.
    pub(crate) fn call_error(&self, error: tokio_postgres::Error) -> StoreError {
        if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
            // Managed services and proxies leave sockets open when they demote a server. A new
            // connection finds the primary.
            self.abandon(DEMOTED);
        } else if error.as_db_error().is_none() && self.is_ended() {
            return self.closed_error();
        }
        classify(error)
    }

    /// The error for a session that has ended.
    pub(crate) fn closed_error(&self) -> StoreError {
        StoreError::indeterminate(self.end_reason())
    }

    fn end_reason(&self) -> SessionEnded {
        self.ended.borrow().clone().unwrap_or(SessionEnded {
            reason: "it was closed".into(),
        })
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("pid", &self.pid)
            .field("ended", &*self.ended.borrow())
            .finish_non_exhaustive()
    }
}

/// Records why a session ended, unless an earlier reason is recorded.
fn record_end(end_sender: &watch::Sender<Option<SessionEnded>>, reason: &str) {
    let reason = reason.into();
    end_sender.send_if_modified(|ended| {
        let first = ended.is_none();
        ended.get_or_insert(SessionEnded { reason });
        first
    });
}

async fn drive<S, T>(
    mut connection: Connection<S, T>,
    on_notification: impl Fn(Notification),
) -> String
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    loop {
        match poll_fn(|context| connection.poll_message(context)).await {
            Some(Ok(AsyncMessage::Notification(notification))) => on_notification(notification),
            Some(Ok(AsyncMessage::Notice(notice))) => log_queue_warning(&notice),
            Some(Ok(_)) => {}
            Some(Err(error)) => return crate::store_error::ErrorWithAdvice(error).to_string(),
            None => return "it was closed".to_owned(),
        }
    }
}

/// The server function that raises the warning. Its name is the same in every language.
const QUEUE_WARNING_ROUTINE: &str = "asyncQueueFillWarning";

/// Logs the server's warning that its notification queue fills up. The server sends it to sessions
/// that notify, every five seconds at most, and names the process to blame and a remedy.
fn log_queue_warning(notice: &DbError) {
    if notice.routine() == Some(QUEUE_WARNING_ROUTINE) {
        let (detail, hint) = (notice.detail(), notice.hint());
        tracing::warn!(detail, hint, "the server warns: {}", notice.message());
    }
}
