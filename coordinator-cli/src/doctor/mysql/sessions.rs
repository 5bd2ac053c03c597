//! Reads what the server reveals about other sessions and their metadata locks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use coordinator_node::mysql::__private::{Answer, Probe};

use crate::doctor::blocking::{is_maintenance, keyword};

/// Both queries return the same columns. Without the `PROCESS` privilege, they only list the user's own
/// sessions.
///
/// On MySQL 9, the first fails while any statement contains raw bytes or an emoji, as Coordinator's
/// queued requests do. The second is only a fallback, because a proxy may answer it with its own sessions.
const SESSIONS: [&str; 2] = [
    "SELECT id, user, host, db, command, time, state, LEFT(info, 65535) FROM information_schema.processlist",
    "SHOW FULL PROCESSLIST",
];

const TRANSACTIONS: &str =
    "SELECT trx_mysql_thread_id, trx_rows_locked FROM information_schema.innodb_trx";

/// Stands in for [`TRANSACTIONS`], which fails on MySQL 9 just as [`SESSIONS`] does. It omits the
/// transactions that have locked no rows.
const ROW_LOCKS: &str = "SELECT processlist_id, COUNT(*) FROM performance_schema.data_locks \
    JOIN performance_schema.threads USING (thread_id) \
    WHERE lock_type = 'RECORD' AND lock_status = 'GRANTED' GROUP BY processlist_id";

/// Each query lists the locks on the store's tables and on the whole server. The first needs the
/// Performance Schema, and the second needs a MariaDB plugin.
const LOCKS: [&str; 2] = [
    "SELECT processlist_id, lock_type, object_name FROM performance_schema.metadata_locks \
     JOIN performance_schema.threads ON thread_id = owner_thread_id \
     WHERE lock_status = 'GRANTED' AND processlist_id <> CONNECTION_ID() \
     AND (object_type IN ('GLOBAL', 'COMMIT', 'BACKUP') \
     OR object_type = 'TABLE' AND object_schema = DATABASE())",
    "SELECT thread_id, SUBSTRING(lock_mode, 5), table_name FROM information_schema.metadata_lock_info \
     WHERE thread_id <> CONNECTION_ID() AND (lock_type = 'Backup lock' \
     OR lock_type = 'Table metadata lock' AND table_schema = DATABASE())",
];

/// The table locks that ordinary statements take.
const WEAK_LOCKS: [&str; 5] =
    ["SHARED", "SHARED_HIGH_PRIO", "SHARED_READ", "SHARED_WRITE", "SHARED_UPGRADABLE"];

/// The server-wide locks that block writes.
const GLOBAL_LOCKS: [&str; 4] = ["SHARED", "BACKUP_FTWRL1", "BACKUP_FTWRL2", "BACKUP_WAIT_COMMIT"];

pub(super) struct Session {
    pub(super) id: u64,
    account: String,
    pub(super) is_idle: bool,
    /// How long the session has been idle, or in its current state.
    pub(super) seconds: u64,
    state: String,
    keyword: Option<&'static str>,
    mentions_store: bool,
    /// `None` if the session has no transaction, or if it can't be seen.
    pub(super) rows_locked: Option<u64>,
}

pub(super) struct Sessions {
    pub(super) by_id: BTreeMap<u64, Session>,
    /// Whether the user has the `PROCESS` privilege.
    pub(super) sees_everyone: bool,
    /// Whether the server listed its sessions at all.
    pub(super) is_readable: bool,
    pub(super) transactions: Transactions,
}

/// Which transactions [`Session::rows_locked`] reveals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transactions {
    All,
    WithRowLocks,
    Unknown,
}

/// The IDs of the sessions that hold metadata locks.
#[derive(Default)]
pub(super) struct Holders {
    /// These locks block writes.
    pub(super) strong: BTreeSet<u64>,
    /// These locks block DDL. MariaDB also shows `LOCK TABLES … READ` this way.
    pub(super) weak: BTreeSet<u64>,
}

impl Sessions {
    pub(super) async fn read(probe: &mut Probe) -> Result<Self> {
        let answer = probe.query(TRANSACTIONS).await?;
        let sees_everyone = !matches!(answer, Answer::Denied);
        let (transactions, counts) = match answer.rows() {
            Some(rows) => (Transactions::All, rows),
            None => match probe.query(ROW_LOCKS).await?.rows() {
                // A disabled Performance Schema is empty.
                Some(rows) if !rows.is_empty() => (Transactions::WithRowLocks, rows),
                _ => (Transactions::Unknown, Vec::new()),
            },
        };
        let rows_locked: BTreeMap<_, _> = counts
            .iter()
            .filter_map(|row| Some((row.first()?, row.get(1)?.parse::<u64>().ok()?)))
            .collect();

        let own_id =
            probe.query("SELECT CONNECTION_ID()").await?.rows().unwrap_or_default().concat();
        let table_prefix = format!("{}_", probe.prefix());
        let rows = process_list(probe).await?;
        let mut by_id = BTreeMap::new();
        for row in rows.iter().flatten() {
            let [id, user, host, _, command, time, state, sql, ..] = &row[..] else {
                continue;
            };
            let is_internal = matches!(command.as_str(), "Daemon" | "Connect")
                || command.starts_with("Binlog")
                || user == "system user";
            if is_internal || own_id.contains(id) {
                continue;
            }
            let session = Session {
                id: id.parse()?,
                account: format!("{user}@{host}"),
                is_idle: command == "Sleep",
                seconds: time.parse().unwrap_or(0),
                state: state.clone(),
                keyword: keyword(sql),
                mentions_store: sql.to_ascii_lowercase().contains(&table_prefix),
                rows_locked: rows_locked.get(id).copied(),
            };
            by_id.insert(session.id, session);
        }
        Ok(Self { by_id, sees_everyone, is_readable: rows.is_some(), transactions })
    }
}

async fn process_list(probe: &mut Probe) -> Result<Option<Vec<Vec<String>>>> {
    for query in SESSIONS {
        if let Some(rows) = probe.query(query).await?.rows() {
            return Ok(Some(rows));
        }
    }
    Ok(None)
}

impl Holders {
    /// Reads the locks on the `blocked` table and on the whole server. Returns no holders if the
    /// server or the user's privileges don't reveal them.
    pub(super) async fn read(probe: &mut Probe, blocked: Option<&str>) -> Result<Self> {
        let mut holders = Self::default();
        for query in LOCKS {
            for row in probe.query(query).await?.rows().unwrap_or_default() {
                let [id, mode, table] = &row[..] else {
                    continue;
                };
                let is_ours = blocked == Some(table.as_str());
                let is_global = table.is_empty() && GLOBAL_LOCKS.contains(&mode.as_str());
                if is_ours && WEAK_LOCKS.contains(&mode.as_str()) {
                    holders.weak.insert(id.parse()?);
                } else if is_ours || is_global {
                    holders.strong.insert(id.parse()?);
                }
            }
        }
        Ok(holders)
    }

    /// Forgets the locks that didn't last until a later reading.
    pub(super) fn retain(&mut self, later: &Self) {
        self.strong.retain(|id| later.strong.contains(id));
        self.weak.retain(|id| later.weak.contains(id));
    }
}

impl Session {
    pub(super) fn is_waiting(&self) -> bool {
        let is_waiting_for_lock =
            self.state.starts_with("Waiting for") && self.state.ends_with(" lock");
        is_waiting_for_lock || self.is_waiting_for_flush()
    }

    pub(super) fn is_waiting_for_flush(&self) -> bool {
        self.state == "Waiting for table flush"
    }

    /// Returns whether a commit is waiting for a semisynchronous replica.
    pub(super) fn is_waiting_for_replica(&self) -> bool {
        self.state.starts_with("Waiting for semi-sync ACK")
    }

    /// Returns whether a backup keeps this session from committing, or from writing to the store.
    pub(super) fn is_waiting_to_commit(&self) -> bool {
        let states = ["Waiting for backup lock", "Waiting for commit lock"];
        // A backup blocks other statements, such as DDL and `GRANT`, for much longer.
        let is_request = self.mentions_store && !self.keyword.is_some_and(is_maintenance);
        states.contains(&self.state.as_str()) && (self.keyword == Some("COMMIT") || is_request)
    }

    /// Returns whether the statement takes a strong lock on the store's tables or the whole server.
    pub(super) fn is_disruptive(&self) -> bool {
        let locks_server = matches!(self.keyword, Some("FLUSH" | "BACKUP"));
        let locks_store = self.mentions_store && self.keyword.is_some_and(is_maintenance);
        locks_server || locks_store
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "connection {} ({}, ", self.id, self.account)?;
        match self.keyword {
            _ if self.is_idle && self.rows_locked.is_some() => {
                f.write_str("idle in transaction")?;
            }
            _ if self.is_idle => f.write_str("idle")?,
            Some(keyword) => write!(f, "running {keyword}")?,
            None => f.write_str("active")?,
        }
        write!(f, " for {}s)", self.seconds)
    }
}
