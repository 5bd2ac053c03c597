//! The built-in pool, which opens sessions on demand and closes them when idle.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{LoginRefused, Mutex, lenient_timeout};
use coordinator_core::{Backoff, ErrorKind, with_causes};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::{Error, Statement};
use tokio_util::task::AbortOnDropHandle;

use super::{BEGIN, RESPONSE_TIMEOUT, timeout_error};
use crate::error::ConnectError;
use crate::query::{PortableParam, QueryError, Row, typed};
use crate::session::{CurrentHost, SILENT, Session, SessionOptions, Target};
use crate::store_error::{ErrorWithAdvice, StoreError, is_from_standby, kind_of_error};

/// The pool size, and the timeout for acquiring a session.
pub(crate) const MAX_SESSIONS: usize = 2;
pub(crate) const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a session can be idle before it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum lifetime of a session. Even busy sessions are replaced, in case the hostname now
/// resolves to a different server.
const MAX_LIFETIME: Duration = Duration::from_mins(30);

pub(crate) struct OwnPool {
    target: Target,
    /// `None` behind a pooler, which rejects our startup options.
    options: Option<SessionOptions>,
    permits: Semaphore,
    /// The idle sessions. They are reused in LIFO order, so that the second session reaches its
    /// idle timeout if only one is needed.
    idle: Arc<Mutex<Vec<PooledSession>>>,
    _close_expired: AbortOnDropHandle<()>,
}

impl OwnPool {
    pub(super) fn new(target: &Target, options: Option<SessionOptions>) -> Self {
        let idle = Arc::<Mutex<Vec<PooledSession>>>::default();
        let expiry = target.closer.while_open({
            let idle = idle.clone();
            move || close_expired(idle.clone())
        });
        let cleanup = target.closer.on_close({
            let idle = idle.clone();
            async move { idle.lock().clear() }
        });
        let task = async move {
            tokio::join!(expiry, cleanup);
        };
        Self {
            target: target.clone(),
            options,
            permits: Semaphore::new(MAX_SESSIONS),
            _close_expired: AbortOnDropHandle::new(tokio::spawn(task)),
            idle,
        }
    }

    pub(super) async fn rows(
        &self,
        statement: &str,
        params: &[&dyn PortableParam],
    ) -> Result<Vec<Row>, StoreError> {
        let (_permit, mut pooled) = self.acquire().await?;
        pooled.idle_since = None;
        let session = &pooled.session;
        let prepared = &mut pooled.prepared;
        let request = async {
            if session.is_dedicated() {
                query_prepared(session, prepared, statement, params).await
            } else {
                query_through_pooler(session, statement, params).await
            }
        };
        let response = tokio::select! {
            biased;
            response = lenient_timeout(RESPONSE_TIMEOUT, request) => response,
            () = self.target.until_silent(session) => {
                // The idle sessions have probably gone silent too (T8).
                self.idle.lock().clear();
                return Err(StoreError::unavailable(SILENT));
            }
        };
        let response = response.map_err(|_| timeout_error())?;

        // Discard a session to a demoted server, so that the next session connects to the primary.
        if !response.as_ref().is_err_and(is_from_standby) {
            pooled.idle_since = Some(Instant::now());
            let mut idle = self.idle.lock();
            if !self.target.closer.is_closed() {
                idle.push(pooled);
            }
        }
        let rows = response.map_err(QueryError::from)?;
        Ok(rows.into_iter().map(Row::TokioPostgres).collect())
    }

    /// Acquires a session, retrying while the server is restarting or at its connection limit.
    async fn acquire(&self) -> Result<(SemaphorePermit<'_>, PooledSession), StoreError> {
        let mut last_error = None;
        let acquire = async {
            let permit = self.permits.acquire().await.map_err(StoreError::unavailable)?;
            let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
            loop {
                if let Some(pooled) = self.take_idle() {
                    return Ok((permit, pooled));
                }
                match Box::pin(self.dial()).await {
                    Ok(pooled) => return Ok((permit, pooled)),
                    Err(error) if error.is_transient() => last_error = Some(dial_error(&error)),
                    Err(error) => return Err(dial_error(&error)),
                }
                let delay = backoff.next(&mut rand::rng());
                sleep(delay).await;
            }
        };
        lenient_timeout(ACQUIRE_TIMEOUT, acquire).await.map_err(|_| {
            let reason = format!("no pool connection became available within {ACQUIRE_TIMEOUT:?}");
            last_error.unwrap_or_else(|| StoreError::unavailable(reason))
        })?
    }

    /// Takes an idle session. Discards sessions that were opened before the control session last
    /// reconnected, because a demoted server keeps serving reads on open sockets.
    fn take_idle(&self) -> Option<PooledSession> {
        let host = self.target.current_host();
        let mut idle = self.idle.lock();
        idle.retain(|pooled| pooled.host == host && pooled.is_usable());
        idle.pop()
    }

    async fn dial(&self) -> Result<PooledSession, ConnectError> {
        let host = self.target.current_host();
        Ok(PooledSession {
            session: self.target.dial(self.options).await?,
            prepared: BTreeMap::new(),
            host,
            opened_at: Instant::now(),
            idle_since: None,
        })
    }
}

impl fmt::Debug for OwnPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnPool").finish_non_exhaustive()
    }
}

struct PooledSession {
    session: Session,
    prepared: BTreeMap<String, Statement>,
    /// The value of [`Target::current_host`] when the session was opened.
    host: CurrentHost,
    opened_at: Instant,
    /// `None` while the session is in use.
    idle_since: Option<Instant>,
}

impl PooledSession {
    fn is_usable(&self) -> bool {
        !self.session.is_ended()
            && self.opened_at.elapsed() < MAX_LIFETIME
            && self.idle_since.is_some_and(|since| since.elapsed() < IDLE_TIMEOUT)
    }
}

impl Drop for PooledSession {
    fn drop(&mut self) {
        // Otherwise the driver would keep the socket open until the abandoned statement finishes.
        if self.idle_since.is_none() {
            self.session.close();
        }
    }
}

async fn query_prepared(
    session: &Session,
    prepared: &mut BTreeMap<String, Statement>,
    statement: &str,
    params: &[&dyn PortableParam],
) -> Result<Vec<tokio_postgres::Row>, Error> {
    let client = session.client();
    let (values, types): (Vec<_>, Vec<_>) = typed(params).into_iter().unzip();
    if !prepared.contains_key(statement) {
        let new = client.prepare_typed(&session.tag(statement), &types).await?;
        prepared.insert(statement.to_owned(), new);
    }
    client.query(&prepared[statement], &values).await
}

/// Runs the query in a transaction because a pooler doesn't preserve settings or named
/// statements between transactions.
async fn query_through_pooler(
    session: &Session,
    statement: &str,
    params: &[&dyn PortableParam],
) -> Result<Vec<tokio_postgres::Row>, Error> {
    let client = session.client();
    client.batch_execute(BEGIN).await?;
    let rows = client.query_typed(&session.tag(statement), &typed(params)).await;
    // If the query failed, this `commit` rolls back the transaction. The semicolon keeps the tag
    // out of `pg_stat_statements`.
    let committed = client.batch_execute(&session.tag("commit;")).await;
    let rows = rows?;
    committed?;
    Ok(rows)
}

async fn close_expired(idle: Arc<Mutex<Vec<PooledSession>>>) {
    loop {
        let oldest = idle.lock().first().and_then(|pooled| pooled.idle_since);
        sleep_until(oldest.unwrap_or_else(Instant::now) + IDLE_TIMEOUT).await;
        idle.lock().retain(PooledSession::is_usable);
    }
}

/// Classifies a connection error. The error is treated as permanent only if the server's error code
/// says so. Rejected logins are retryable because a credential rotation may be in progress.
fn dial_error(error: &ConnectError) -> StoreError {
    if let Some(refused) = LoginRefused::find(error) {
        return StoreError::unavailable(refused.clone());
    }
    match std::error::Error::source(error).and_then(|source| source.downcast_ref()) {
        Some(ErrorWithAdvice(source)) if kind_of_error(source) == ErrorKind::Rejected => {
            StoreError::rejected(with_causes(error))
        }
        _ => StoreError::unavailable(with_causes(error)),
    }
}
