//! Reads what the server reveals about other sessions and their metadata locks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use coordinator_node::mysql::__private::Probe;

use crate::doctor::blocking::{is_maintenance, keyword};

/// Without the `PROCESS` privilege, this only lists the user's own sessions.
const SESSIONS: &str = "SELECT id, user, host, command, time, state, LEFT(info, 1000), \
    LOCATE('{p}_', info) > 0 FROM information_schema.processlist \
    WHERE id <> CONNECTION_ID() AND command NOT IN ('Daemon', 'Connect') \
    AND command NOT LIKE 'Binlog%' AND user <> 'system user'";

const TRANSACTIONS: &str =
    "SELECT trx_mysql_thread_id, trx_rows_locked FROM information_schema.innodb_trx";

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
    /// `None` if the session has no transaction, or if this user can't see it.
    pub(super) rows_locked: Option<u64>,
}

pub(super) struct Sessions {
    pub(super) by_id: BTreeMap<u64, Session>,
    /// Whether the user has the `PROCESS` privilege.
    pub(super) sees_everyone: bool,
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
        let transactions = probe.query(TRANSACTIONS).await?.rows();
        let rows_locked: BTreeMap<_, _> = transactions
            .iter()
            .flatten()
            .filter_map(|row| Some((row.first()?, row.get(1)?.parse::<u64>().ok()?)))
            .collect();
        let mut by_id = BTreeMap::new();
        for row in probe.query(SESSIONS).await?.rows().unwrap_or_default() {
            let [id, user, host, command, time, state, sql, mentions] = &row[..] else {
                continue;
            };
            let session = Session {
                id: id.parse()?,
                account: format!("{user}@{host}"),
                is_idle: command == "Sleep",
                seconds: time.parse().unwrap_or(0),
                state: state.clone(),
                keyword: keyword(sql),
                mentions_store: mentions == "1",
                rows_locked: rows_locked.get(id).copied(),
            };
            by_id.insert(session.id, session);
        }
        Ok(Self { by_id, sees_everyone: transactions.is_some() })
    }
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
