//! Runs autocommit statements on a few connections.
//!
//! sqlx's pool pings the server after every use, and can't fetch credentials per connection. Here,
//! each statement runs in a task that owns its connection, so canceling a caller never leaves a
//! half-read response in the pool.

mod affinity;
mod orphans;
mod pace;
mod permits;
mod silence;

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError, lenient_timeout};
use coordinator_core::ErrorKind;
use sqlx::{AssertSqlSafe, Executor as _, MySqlConnection};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};

use self::affinity::Affinity;
use self::orphans::Orphans;
use self::pace::Pace;
pub(crate) use self::permits::Priority;
use self::permits::{Limits, Permits};
use crate::config::MySqlConfig;
use crate::connector::{Connector, Session};
use crate::error::{Class, StoreResult, classify};
use crate::server::Server;
use crate::statement::{Row, STATEMENT_TIMEOUT, Statement};
use crate::task::Spawner;

/// How long a statement may run after its caller has given up. This is longer than the lock wait
/// timeout.
const ABANDONED_GRACE: Duration = Duration::from_millis(1500);

/// Idle connections are closed before a firewall or `wait_timeout` would drop them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// From this round trip on, statements are sent as text, because each connection would spend
/// another round trip to prepare them.
const SLOW_LINK: Duration = Duration::from_millis(100);

pub(crate) struct Pool {
    pub(crate) spawner: Spawner,
    pub(crate) affinity: Affinity,
    connector: Connector,
    /// The most recently used connection is at the back.
    idle: Mutex<VecDeque<IdleSession>>,
    /// Connections that were opened before this time are closed after their current statement.
    retired_at: Mutex<Option<Instant>>,
    /// The server's start time, according to the latest connection.
    boot: Mutex<Option<u64>>,
    limits: Limits,
    orphans: Orphans,
    /// Held by the one connection attempt that may outlive its caller.
    slow_login: Semaphore,
    /// Held by the one connection attempt that is only replaced as a last resort (T8).
    patient_login: Semaphore,
    pace: Pace,
}

struct IdleSession {
    session: Session,
    used_at: Instant,
}

/// Where a statement's connection came from.
#[derive(Clone, Copy, PartialEq)]
enum SessionSource {
    Reused,
    Dialed,
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Write,
}

struct Request {
    statement: Statement,
    access: Access,
    permits: Permits,
}

#[derive(Default)]
struct Response {
    /// The rows that a read returned.
    rows: Vec<Row>,
    /// The number of rows that a write matched.
    matched: u64,
}

type Caller = oneshot::Sender<StoreResult<Response>>;

impl Pool {
    pub(crate) fn new(config: MySqlConfig) -> Arc<Self> {
        let spawner = Spawner::new();
        let closer = spawner.closer.clone();
        let pool = Arc::new(Self {
            spawner,
            affinity: Affinity::default(),
            idle: Mutex::default(),
            retired_at: Mutex::default(),
            boot: Mutex::default(),
            limits: Limits::new(config.max_connections),
            orphans: Orphans::default(),
            slow_login: Semaphore::new(1),
            patient_login: Semaphore::new(1),
            pace: Pace::default(),
            connector: Connector::new(config, closer),
        });
        let weak = Arc::downgrade(&pool);
        pool.spawner.on_each_runtime(move |runtime, _| {
            if let Some(pool) = weak.upgrade() {
                pool.move_to(runtime);
            }
        });
        pool
    }

    fn move_to(self: &Arc<Self>, runtime: &Handle) {
        // A previous runtime's sockets can still send a write, but can't wait for its response.
        self.retire();
        let weak = Arc::downgrade(self);
        runtime.spawn(self.spawner.closer.on_close(async move {
            if let Some(pool) = weak.upgrade() {
                pool.orphans.forget();
                pool.disconnect();
            }
        }));
    }

    pub(crate) fn config(&self) -> &MySqlConfig {
        &self.connector.config
    }

    pub(crate) fn server(&self) -> Server {
        self.connector.server.lock().clone()
    }

    /// Returns how long the latest read took.
    pub(crate) fn round_trip(&self) -> Duration {
        self.pace.round_trip()
    }

    pub(crate) async fn read(self: &Arc<Self>, statement: Statement) -> StoreResult<Vec<Row>> {
        Ok(self.submit(statement, Access::Read).await?.rows)
    }

    /// Reads a statement's only row.
    pub(crate) async fn read_one(self: &Arc<Self>, statement: Statement) -> StoreResult<Row> {
        self.read(statement).await?.pop().ok_or_else(|| StoreError::unreadable("no rows"))
    }

    /// Runs a write and returns whether it matched any row.
    pub(crate) async fn write(self: &Arc<Self>, statement: Statement) -> StoreResult<bool> {
        Ok(self.write_rows(statement).await? > 0)
    }

    /// Runs a write and returns the number of rows that it matched.
    pub(crate) async fn write_rows(self: &Arc<Self>, statement: Statement) -> StoreResult<u64> {
        Ok(self.submit(statement, Access::Write).await?.matched)
    }

    /// Like `write`, for statements that are large or may wait for an application's transaction.
    /// These are never urgent, so they leave a connection free for renewals and heartbeats (F3).
    pub(crate) async fn write_slow(self: &Arc<Self>, statement: Statement) -> StoreResult<bool> {
        Priority::Slow.scope(self.write(statement)).await
    }

    /// Like `write_slow`, for a statement that is expected to wait for a row lock.
    pub(crate) async fn write_blocked(self: &Arc<Self>, statement: Statement) -> StoreResult<bool> {
        Priority::Blocked.scope(self.write(statement)).await
    }

    /// Replaces every connection, including those in use once their statements have finished.
    pub(crate) fn retire(&self) {
        *self.retired_at.lock() = Some(Instant::now());
        self.disconnect();
    }

    /// Replaces the older connections if a new one reports another start time. They can outlive a
    /// reset of the uptime, and would keep putting their start time back into the identity (I1).
    fn retire_other_boots(&self, new: &Session) {
        let mut boot = self.boot.lock();
        let old_boot = boot.replace(new.boot);
        if old_boot.is_some_and(|old| old != new.boot) {
            let mut retired_at = self.retired_at.lock();
            *retired_at = (*retired_at).max(Some(new.opened_at));
            drop(retired_at);
            self.disconnect();
        }
    }

    /// Drops the idle connections, so that the next statement resolves the host name again.
    pub(crate) fn disconnect(&self) {
        self.idle.lock().clear();
    }

    async fn submit(
        self: &Arc<Self>,
        statement: Statement,
        access: Access,
    ) -> StoreResult<Response> {
        debug_assert!(access == Access::Read || statement.is_guarded());
        let permits = tokio::select! {
            biased;
            permits = self.limits.acquire(Priority::current(), access) => permits,
            error = self.until_stalled(access) => return Err(error),
        };
        self.spawn(Request { statement, access, permits }).await
    }

    async fn spawn(self: &Arc<Self>, request: Request) -> StoreResult<Response> {
        let pool = self.clone();
        let (mut caller, response) = oneshot::channel();
        let access = request.access;
        let in_use = self.spawner.closer.track();
        self.spawner.spawn(async move {
            let response = pool.run(&request, &mut caller).await;
            if request.permits.is_extra {
                pool.disconnect();
            }
            drop(request);
            drop(in_use);
            drop(caller.send(response));
        });
        response
            .await
            .map_err(|_| StoreError::new(access.if_unknown(), "the connection's task stopped"))?
    }

    async fn run(
        self: &Arc<Self>,
        request: &Request,
        caller: &mut Caller,
    ) -> StoreResult<Response> {
        let access = request.access;
        if let Some(session) = self.take_idle() {
            let response = self.run_on(session, request, SessionSource::Reused, caller).await;
            // The connection may have been closed or silenced while it was idle.
            if access == Access::Write || !response.as_ref().is_err_and(is_fatal) {
                return response;
            }
        }

        // Attempts on an unresponsive address must not hold every permit after a failover.
        let given_up = async {
            abandoned(caller).await;
            if let Ok(_permit) = self.slow_login.try_acquire() {
                pending::<()>().await;
            }
        };
        let session = tokio::select! {
            biased;
            session = self.dial(access) => session.map_err(StoreError::unavailable)?,
            () = given_up => return Ok(Response::default()),
        };
        self.run_on(session, request, SessionSource::Dialed, caller).await
    }

    /// A read is only repeated if it ran on a reused connection, so a slow one always completes.
    async fn run_on(
        self: &Arc<Self>,
        mut session: Session,
        request: &Request,
        source: SessionSource,
        caller: &mut Caller,
    ) -> StoreResult<Response> {
        let statement = &request.statement;
        let access = request.access;
        let timed_out =
            || Err(StoreError::new(access.if_unknown(), "MySQL did not respond in time"));
        if caller.is_closed() {
            self.keep(session);
            return Ok(Response::default());
        }

        let id = session.id;
        let replaced = async {
            match access {
                _ if statement.is_large() => pending().await,
                Access::Read if source == SessionSource::Reused => {
                    self.repeat_read(statement).await
                }
                Access::Read => pending().await,
                Access::Write => {
                    self.until_write_is_lost(id).await;
                    self.disconnect();
                    None
                }
            }
        };
        let sent = lenient_timeout(STATEMENT_TIMEOUT, self.send(&mut session, statement, access));
        let response = tokio::select! {
            biased;
            response = sent => response.unwrap_or_else(|_| timed_out()),
            () = abandoned(caller) => timed_out(),
            response = replaced => return response.unwrap_or_else(timed_out),
        };

        self.recycle(session, statement, &response);
        let is_unanswered = response.as_ref().is_err_and(|error| Class::of(error).is_none());
        if access == Access::Write && is_unanswered {
            self.add_orphan(id, request.permits.session.clone());
        }
        response
    }

    async fn send(
        &self,
        session: &mut Session,
        statement: &Statement,
        access: Access,
    ) -> StoreResult<Response> {
        let sent_at = Instant::now();
        let prefix = &self.config().prefix;
        let as_text =
            statement.is_text() || (self.round_trip() >= SLOW_LINK && !statement.is_large());
        let sql = as_text.then(|| AssertSqlSafe(statement.inlined(prefix)));
        let response = execute(&mut session.connection, statement, sql, prefix, access).await;
        if response.is_ok() && !statement.is_large() {
            self.pace.record(sent_at, access == Access::Read);
        }
        response
    }

    fn recycle(&self, session: Session, statement: &Statement, response: &StoreResult<Response>) {
        if response.as_ref().is_err_and(is_fatal) {
            // Whatever broke this connection has probably broken the others too.
            self.disconnect();
        } else if response.is_err() && statement.is_transaction() {
            // The server skipped the `COMMIT`. Closing the connection rolls the transaction back.
            drop(session);
        } else {
            self.keep(session);
        }
    }

    /// Keeps a connection for the next statement, unless it is retired or the backend is closed.
    fn keep(&self, session: Session) {
        let mut idle = self.idle.lock();
        let is_retired = Some(session.opened_at) < *self.retired_at.lock();
        if !is_retired && !self.spawner.closer.is_closed() {
            idle.push_back(IdleSession { session, used_at: Instant::now() });
        }
    }

    fn take_idle(&self) -> Option<Session> {
        let mut idle = self.idle.lock();
        idle.retain(|entry| entry.used_at.elapsed() <= IDLE_TIMEOUT);
        idle.pop_back().map(|entry| entry.session)
    }
}

impl Access {
    fn if_unknown(self) -> ErrorKind {
        match self {
            Self::Read => ErrorKind::Unavailable,
            Self::Write => ErrorKind::Indeterminate,
        }
    }
}

async fn abandoned(caller: &mut Caller) {
    caller.closed().await;
    sleep(ABANDONED_GRACE).await;
}

async fn execute(
    connection: &mut MySqlConnection,
    statement: &Statement,
    text: Option<AssertSqlSafe<String>>,
    prefix: &str,
    access: Access,
) -> StoreResult<Response> {
    let failed = |error| classify(&error, access.if_unknown());
    match access {
        Access::Read => {
            let query = match text {
                Some(text) => connection.fetch_all(text),
                None => connection.fetch_all(statement.query(prefix)),
            };
            let rows = query.await.map_err(failed)?.into_iter().map(Row).collect();
            Ok(Response { rows, matched: 0 })
        }
        Access::Write => {
            let query = match text {
                Some(text) => connection.execute(text),
                None => connection.execute(statement.query(prefix)),
            };
            let matched = query.await.map_err(failed)?.rows_affected();
            Ok(Response { rows: Vec::new(), matched })
        }
    }
}

/// Returns whether the connection must be replaced.
fn is_fatal(error: &StoreError) -> bool {
    !matches!(Class::of(error), Some(Class::Conflict | Class::MissingTable | Class::Unconvertible))
}

/// Waits before retrying after a conflict. The jitter keeps any one writer from starving.
pub(crate) async fn back_off(conflicts: &mut u32) {
    *conflicts += 1;
    if *conflicts > 1 {
        sleep(Duration::from_millis(1 << (*conflicts).min(6)).mul_f64(rand::random())).await;
    }
}
