//! Identifies the transactions that hold a fence (F3).
//!
//! MariaDB only lists the locks that a transaction is waiting for, so this waits for the row on one
//! connection while it queries the lock waits on another.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{Blocked, BlockedRows, BlockingSession};
use coordinator_backend_kit::Mutex;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::address::Id;
use crate::error::{Class, StoreResult};
use crate::pool::Pool;
use crate::statement::{Row, Statement};

const HINT: &str = "look for it in information_schema.innodb_trx or SHOW FULL PROCESSLIST";
/// How long the wait needs to reach the server.
const FIRST_POLL: Duration = Duration::from_millis(25);
/// InnoDB caches its list of transactions until the list has gone unread for 100 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// A denied statement costs the pool its connections, so it isn't repeated for this long.
const DENIAL_PAUSE: Duration = Duration::from_mins(1);

/// A row that fenced transactions lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FenceRow {
    /// A lease's fence, while it holds this token.
    Lease { id: Id, token: u64 },
    /// A checkpoint, or any other record that a transaction has locked.
    Record(Id),
}

/// Finds out which sessions blocked requests are waiting for.
pub(crate) struct Blockers {
    rows: BlockedRows<FenceRow>,
    denied_at: Arc<Mutex<Option<Instant>>>,
}

impl Blockers {
    pub(crate) fn new() -> Self {
        Self { rows: BlockedRows::new(HINT), denied_at: Arc::default() }
    }

    /// Reports that the current request found `row` locked, and returns the same error.
    pub(crate) fn report(&self, pool: &Arc<Pool>, row: FenceRow) -> Blocked {
        let lookup_pool = pool.clone();
        let denied_at = self.denied_at.clone();
        let lookup = async move {
            if denied_at.lock().is_some_and(|at| at.elapsed() < DENIAL_PAUSE) {
                return Vec::new();
            }
            describe_blockers(&lookup_pool, row).await.unwrap_or_else(|error| {
                debug!(%error, "cannot identify the transaction that holds a fence");
                if Class::of(&error) == Some(Class::Privilege) {
                    *denied_at.lock() = Some(Instant::now());
                }
                Vec::new()
            })
        };

        // A lease request times out after a third of its TTL, but other requests have longer.
        let delay = match row {
            FenceRow::Lease { .. } => Duration::from_millis(100),
            FenceRow::Record(_) => Duration::from_secs(1),
        };
        let (blocked, task) = self.rows.wait(row, delay, lookup);
        blocked.report();
        if let Some(task) = task {
            pool.spawner.spawn(pool.spawner.closer.until_closed(task));
        }
        blocked
    }

    pub(crate) fn forget(&self, row: FenceRow) {
        self.rows.forget(&row);
    }
}

async fn describe_blockers(pool: &Arc<Pool>, row: FenceRow) -> StoreResult<Vec<BlockingSession>> {
    let (table, id) = match row {
        FenceRow::Lease { id, .. } => ("counter", id),
        FenceRow::Record(id) => ("record", id),
    };
    let tag = format!("blockers_{:016x}", rand::random::<u64>());
    let lock =
        format!("SELECT 1 AS {tag} FROM {{p}}_{table} WHERE id = {id} AND {{writable}} FOR UPDATE");
    let waiter_pool = pool.clone();
    // This normally times out. In autocommit mode, it doesn't keep the lock if it succeeds.
    let wait = pool.spawner.spawn(async move {
        drop(waiter_pool.write_blocked(Statement::new(lock)).await);
    });

    let select = blockers_of(&tag, pool.server().version.contains("MariaDB"));
    sleep(FIRST_POLL).await;
    while !wait.is_finished() {
        let sessions = match pool.read(select.clone()).await {
            Err(error) if Class::of(&error) == Some(Class::Unconvertible) => {
                find_in_process_list(pool, &tag).await?
            }
            rows => {
                let rows = rows?;
                rows.iter().map(|row| describe(row, rows.len() == 1)).collect::<StoreResult<_>>()?
            }
        };
        if !sessions.is_empty() {
            return Ok(sessions);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(Vec::new())
}

/// Builds a query for the transactions that block the statement containing `tag`. It leaves out
/// other waiters, which also count as blockers.
fn blockers_of(tag: &str, is_mariadb: bool) -> Statement {
    let (waits, id) = if is_mariadb {
        ("information_schema.innodb_lock_waits", "trx_id")
    } else {
        ("performance_schema.data_lock_waits", "engine_transaction_id")
    };
    // InnoDB reports times in the server's time zone.
    Statement::new(format!(
        "SELECT DISTINCT p.id, p.user, p.host, p.command, b.trx_id = 0, \
         GREATEST(p.time, COALESCE(TIMESTAMPDIFF(SECOND, b.trx_started, \
         CONVERT_TZ(NOW(), '+00:00', 'SYSTEM')), 0)) AS age \
         FROM information_schema.innodb_trx r JOIN {waits} w ON w.requesting_{id} = r.trx_id \
         JOIN information_schema.innodb_trx b ON b.trx_id = w.blocking_{id} \
         JOIN information_schema.processlist p ON p.id = b.trx_mysql_thread_id \
         WHERE r.trx_query LIKE 'SELECT 1 AS {tag}%' AND b.trx_state <> 'LOCK WAIT' \
         AND b.trx_rows_locked > 0 ORDER BY age DESC"
    ))
}

fn describe(session: &Row, is_alone: bool) -> StoreResult<BlockingSession> {
    let id = session.number(0)?;
    let user = session.text(1)?;
    let host = session.text(2)?;
    let state = state_of(session.bytes(3)?);
    // On MariaDB, all transactions that haven't written anything have the ID zero.
    let is_ambiguous = session.number(4)? == 1 && !is_alone;
    let doubt = if is_ambiguous { ", may be unrelated" } else { "" };
    let name = format!("connection {id}");
    let age = session.number(5)?;
    let details = format!("{user}@{host}, {state}{doubt}");
    Ok(BlockingSession::new(name, details, Some(Duration::from_secs(age))))
}

/// Does the job of [`blockers_of`] on a MySQL whose `information_schema` can't list sessions. It needs
/// the same privileges, but doesn't learn how old a transaction is.
async fn find_in_process_list(pool: &Arc<Pool>, tag: &str) -> StoreResult<Vec<BlockingSession>> {
    const ID: usize = 0;
    const USER: usize = 1;
    const HOST: usize = 2;
    const COMMAND: usize = 4;
    const INFO: usize = 7;

    // `FULL` would transfer every running statement in its entirety, but the tag is at the start.
    let sessions = pool.read(Statement::new("SHOW PROCESSLIST")).await?;
    let start = format!("SELECT 1 AS {tag}");
    let is_waiter = |row: &&Row| row.bytes(INFO).is_ok_and(|sql| sql.starts_with(start.as_bytes()));
    let Some(waiter) = sessions.iter().find(is_waiter) else {
        return Ok(Vec::new());
    };
    let thread_of = |row: &Row| Ok(format!("PS_THREAD_ID({})", row.number(ID)?));
    let threads: Vec<_> = sessions.iter().map(thread_of).collect::<StoreResult<_>>()?;
    // `FIELD` returns a thread's position in the list, counting from 1, or 0 if it isn't listed.
    let select = Statement::new(format!(
        "SELECT DISTINCT FIELD(blocking_thread_id, {}) FROM performance_schema.data_lock_waits \
         WHERE requesting_thread_id = {} AND blocking_thread_id NOT IN \
         (SELECT requesting_thread_id FROM performance_schema.data_lock_waits)",
        threads.join(", "),
        thread_of(waiter)?
    ));

    let mut blockers = Vec::new();
    for row in pool.read(select).await? {
        let index = usize::try_from(row.number(0)?).ok().and_then(|it| it.checked_sub(1));
        if let Some(session) = index.and_then(|index| sessions.get(index)) {
            let name = format!("connection {}", session.number(ID)?);
            let state = state_of(session.bytes(COMMAND)?);
            let details = format!("{}@{}, {state}", session.text(USER)?, session.text(HOST)?);
            blockers.push(BlockingSession::new(name, details, None));
        }
    }
    Ok(blockers)
}

fn state_of(command: &[u8]) -> &'static str {
    if command == b"Sleep" { "idle in transaction" } else { "active" }
}
