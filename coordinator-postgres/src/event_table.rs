//! Waits until an application's table has rows that are safe to read in ID order (C3 to C5).

mod horizon;

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::__private::excerpt;
use coordinator_core::{BoxError, ErrorKind, with_causes};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use self::horizon::{Horizon, Observation};
use crate::connections::Connections;
use crate::pool::Pool;
use crate::store_error::StoreError;

const POLL: &str =
    "select generation, highest, candidate, writers from {schema}.poll_table($1, $2, $3)";
const DESCRIBE: &str = "select {schema}.describe_writers($1, $2, $3)";

/// The polling interval for [`BUSY_PERIOD`] after a change, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(25);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
const BUSY_PERIOD: Duration = Duration::from_secs(1);
/// The delay after a retryable error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a reader can be held back, or fail, before that is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// One of your tables, which tells its readers how far they can safely read.
///
/// IDs are drawn before their rows commit, so a reader that only filters by `id > position` skips
/// rows that commit late. Get this handle from
/// [`PostgresBackend::event_table`](crate::PostgresBackend::event_table), and clone it for each
/// shard, because clones share their queries.
///
/// `docs/tables.md` in the repository has a complete consumer, and the table's requirements.
///
/// # Examples
/// ```
/// use coordinator_node::Leadership;
/// use coordinator_node::postgres::EventTable;
///
/// async fn tail(term: &Leadership, events: &EventTable, db: &tokio_postgres::Client) -> anyhow::Result<()> {
///     let mut position = 0;
///     while let Some(bound) = term.until_drain(events.wait_for_rows(position)).await.transpose()? {
///         let read = "select body from events where id > $1 and id <= $2 order by id";
///         for row in db.query(read, &[&position, &bound]).await? {
///             println!("{}", row.get::<_, &str>(0));
///         }
///         position = bound;
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct EventTable {
    poller: Arc<Poller>,
    runtime: Handle,
}

/// The error returned if a table can't be read safely, for example because it doesn't exist or its
/// sequence caches IDs. Retrying won't help. `Error::source` says what to change.
#[derive(Debug, thiserror::Error)]
#[error("cannot wait for rows in `{}`", excerpt(.table))]
pub struct TableError {
    table: String,
    source: BoxError,
}

impl EventTable {
    pub(crate) fn new(connections: &Connections, table: String, column: String) -> Self {
        let now = Instant::now();
        let state = State {
            horizon: Horizon::default(),
            is_failing: false,
            next_poll: now,
            changed_at: now,
            has_warned: false,
        };
        let poller =
            Poller { pool: connections.pool.clone(), table, column, state: Mutex::new(state) };
        Self { poller: Arc::new(poller), runtime: connections.runtime.clone() }
    }

    /// Waits for an ID above `after` up to which the table's rows are final, and returns it.
    ///
    /// Read `id > after and id <= bound` in a transaction that begins *after* this returns. The
    /// wait lasts for as long as a writer may still commit a lower ID, or the database is
    /// unreachable. If that takes several seconds, a warning names the cause.
    ///
    /// # Errors
    /// Returns a [`TableError`] if the table is missing or unsuitable, or if a privilege is missing.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn wait_for_rows(&self, after: i64) -> Result<i64, TableError> {
        self.wait(after)
            .await
            .map_err(|source| TableError { table: self.poller.table.clone(), source })
    }

    /// Waits in a task, so that a caller that stops polling its future can't block the others.
    fn wait(&self, after: i64) -> Precompiled<'_, Result<i64, BoxError>> {
        Precompiled::new(async move {
            let task = self.runtime.spawn(self.poller.clone().wait(after));
            Ok(AbortOnDropHandle::new(task).await??)
        })
    }
}

/// The waiters take turns at polling, so nothing runs while there are none.
#[derive(Debug)]
struct Poller {
    pool: Arc<Pool>,
    table: String,
    column: String,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Only valid until `next_poll`.
    horizon: Horizon,
    is_failing: bool,
    next_poll: Instant,
    /// When [`State::summary`] last changed.
    changed_at: Instant,
    has_warned: bool,
}

/// The parts of [`State`] whose changes count as activity.
#[derive(PartialEq, Eq)]
struct Summary {
    safe: Option<i64>,
    is_held_back: bool,
    is_failing: bool,
}

impl State {
    fn summary(&self) -> Summary {
        Summary {
            safe: self.horizon.safe(),
            is_held_back: self.horizon.is_held_back(),
            is_failing: self.is_failing,
        }
    }

    fn interval(&self) -> Duration {
        if self.is_failing {
            RETRY_DELAY
        } else if self.changed_at.elapsed() < BUSY_PERIOD {
            BUSY_INTERVAL
        } else {
            IDLE_INTERVAL
        }
    }
}

impl Poller {
    async fn wait(self: Arc<Self>, after: i64) -> Result<i64, StoreError> {
        loop {
            let mut state = self.state.lock().await;
            if Instant::now() >= state.next_poll {
                self.poll(&mut state).await?;
            }
            if let Some(safe) = state.horizon.safe()
                && safe > after
            {
                return Ok(safe);
            }
            let next_poll = state.next_poll;
            drop(state);
            sleep_until(next_poll).await;
        }
    }

    async fn poll(&self, state: &mut State) -> Result<(), StoreError> {
        let before = state.summary();
        let failure = match self.observe(state.horizon.safe()).await {
            Ok(observation) => {
                state.horizon.record(observation);
                None
            }
            Err(error) => {
                state.horizon = Horizon::default();
                if error.kind() == ErrorKind::Rejected {
                    return Err(error);
                }
                Some(error)
            }
        };
        state.is_failing = failure.is_some();
        if state.summary() != before {
            state.changed_at = Instant::now();
            state.has_warned = false;
        }
        state.next_poll = Instant::now() + state.interval();
        if !state.has_warned && state.changed_at.elapsed() >= WARN_AFTER {
            self.warn_if_stalled(&state.horizon, failure).await;
            state.has_warned = true;
        }
        Ok(())
    }

    async fn observe(&self, safe: Option<i64>) -> Result<Observation, StoreError> {
        let rows = self.pool.rows(POLL, &[&self.table, &self.column, &safe]).await?;
        let row =
            rows.first().ok_or_else(|| StoreError::unavailable("the query returned no rows"))?;
        Ok(Observation {
            generation: row.try_get(0)?,
            highest: row.try_get(1)?,
            candidate: row.try_get(2)?,
            writers: row.try_get(3)?,
        })
    }

    async fn warn_if_stalled(&self, horizon: &Horizon, failure: Option<StoreError>) {
        let table = &self.table;
        let blockers = horizon.blockers();
        if let Some(error) = failure {
            let error = with_causes(&error);
            warn!(table, error, "cannot check the table for new rows; retrying");
        } else if !blockers.is_empty() {
            let writer = self.describe(blockers).await;
            warn!(table, writer, "an open transaction is holding back the table's readers");
        } else if horizon.is_held_back() {
            warn!(
                table,
                "the table has IDs that are ahead of its sequence, which can't be read yet; \
                 advance the sequence with `setval(SEQUENCE, HIGHEST_ID)`"
            );
        }
    }

    async fn describe(&self, writers: Vec<String>) -> Option<String> {
        let rows = self.pool.rows(DESCRIBE, &[&self.table, &self.column, &writers]).await.ok()?;
        rows.first()?.try_get(0).ok()?
    }
}
