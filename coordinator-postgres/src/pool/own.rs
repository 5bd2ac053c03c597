//! A small pool of our own sessions, which are opened when needed and closed when idle.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{LoginRefused, Mutex, lenient_timeout};
use coordinator_core::{Backoff, ErrorKind, with_causes};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Error, Statement};
use tokio_util::task::AbortOnDropHandle;

use super::{ANSWER_TIMEOUT, BEGIN, no_answer};
use crate::error::ConnectError;
use crate::query::{PortableParam, QueryError, Row, typed};
use crate::session::{Session, SessionOptions, Target};
use crate::store_error::{ErrorWithAdvice, StoreError, kind_of_error};

/// The size of the pool, and how long to wait for one of its sessions.
pub(crate) const MAX_SESSIONS: usize = 2;
pub(crate) const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// An unused session is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A busy session is replaced after this time: its host's name may lead to another server by then.
const MAX_LIFETIME: Duration = Duration::from_mins(30);

pub(crate) struct OwnPool {
    target: Target,
    /// `None` behind a pooler, which refuses our settings.
    options: Option<SessionOptions>,
    permits: Semaphore,
    /// A stack, so that the second session expires while one is enough.
    idle: Arc<Mutex<Vec<PooledSession>>>,
    _close_expired: AbortOnDropHandle<()>,
}

impl OwnPool {
    pub(super) fn new(target: &Target, options: Option<SessionOptions>) -> Self {
        let idle = Arc::default();
        Self {
            target: target.clone(),
            options,
            permits: Semaphore::new(MAX_SESSIONS),
            _close_expired: AbortOnDropHandle::new(tokio::spawn(close_expired(Arc::clone(&idle)))),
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
        let answer = async {
            if pooled.session.is_dedicated() {
                pooled.query_prepared(statement, params).await
            } else {
                pooled.query_through_pooler(statement, params).await
            }
        };
        let answer = lenient_timeout(ANSWER_TIMEOUT, answer).await;
        let answer = answer.map_err(|_| no_answer())?;
        // A demoted server would refuse every later write as well. A new session finds the primary.
        let code = answer.as_ref().err().and_then(Error::code);
        if code != Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
            pooled.idle_since = Some(Instant::now());
            self.idle.lock().push(pooled);
        }
        let rows = answer.map_err(QueryError::from)?;
        Ok(rows.into_iter().map(Row::TokioPostgres).collect())
    }

    /// Waits for a free session, and for a server that restarts or has no connection left.
    async fn acquire(&self) -> Result<(SemaphorePermit<'_>, PooledSession), StoreError> {
        let mut last_error = None;
        let acquired = async {
            let permit = self.permits.acquire().await;
            let permit = permit.map_err(StoreError::unavailable)?;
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
                let pause = backoff.next(&mut rand::rng());
                sleep(pause).await;
            }
        };
        let acquired = lenient_timeout(ACQUIRE_TIMEOUT, acquired).await;
        acquired.map_err(|_| {
            let busy = format!("the pool had no connection within {ACQUIRE_TIMEOUT:?}");
            last_error.unwrap_or_else(|| StoreError::unavailable(busy))
        })?
    }

    /// Sessions are replaced with each new control session: a server that was demoted answers reads
    /// for as long as its sockets are open.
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
    /// The value of [`Target::current_host`] when the session was dialled.
    host: (usize, usize),
    opened_at: Instant,
    /// `None` while the session is in use.
    idle_since: Option<Instant>,
}

impl PooledSession {
    fn is_usable(&self) -> bool {
        !self.session.is_ended()
            && self.opened_at.elapsed() < MAX_LIFETIME
            && self
                .idle_since
                .is_some_and(|since| since.elapsed() < IDLE_TIMEOUT)
    }

    async fn query_prepared(
        &mut self,
        statement: &str,
        params: &[&dyn PortableParam],
    ) -> Result<Vec<tokio_postgres::Row>, Error> {
        let client = self.session.client();
        let (values, types): (Vec<_>, Vec<_>) = typed(params).into_iter().unzip();
        if !self.prepared.contains_key(statement) {
            let prepared = client
                .prepare_typed(&self.session.tag(statement), &types)
                .await?;
            self.prepared.insert(statement.to_owned(), prepared);
        }
        client.query(&self.prepared[statement], &values).await
    }

    /// A pooler keeps neither settings nor named statements beyond a transaction.
    async fn query_through_pooler(
        &self,
        statement: &str,
        params: &[&dyn PortableParam],
    ) -> Result<Vec<tokio_postgres::Row>, Error> {
        let client = self.session.client();
        client.batch_execute(BEGIN).await?;
        let rows = client
            .query_typed(&self.session.tag(statement), &typed(params))
            .await;
        // After an error, this statement rolls back.
        let committed = client.batch_execute(&self.session.tag("commit")).await;
        rows.and_then(|rows| committed.map(|()| rows))
    }
}

impl Drop for PooledSession {
    fn drop(&mut self) {
        // The client would keep the socket open until an abandoned statement is answered.
        if self.idle_since.is_none() {
            self.session.close();
        }
    }
}

async fn close_expired(idle: Arc<Mutex<Vec<PooledSession>>>) {
    loop {
        let oldest = idle.lock().first().and_then(|pooled| pooled.idle_since);
        sleep_until(oldest.unwrap_or_else(Instant::now) + IDLE_TIMEOUT).await;
        idle.lock().retain(PooledSession::is_usable);
    }
}

/// Only the server's error code can say that a later attempt would fail as well. A refused login is
/// retryable, because the credentials may be in the middle of a rotation.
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
