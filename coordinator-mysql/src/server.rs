//! Sets up a new session, and reads the server's version, settings and start time.

use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::{ErrorKind, Guarantee, Guarantees};
use sqlx::ConnectOptions as _;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::{Executor as _, MySqlConnection};
use tokio::time::sleep;

use crate::config::MySqlConfig;
use crate::error::{StoreResult, classify};
use crate::statement::{Row, Statement};

/// Overrides every server default that the statements depend on. `READ COMMITTED` avoids gap locks
/// and most locks in subqueries. sqlx has no TCP keepalive, so `wait_timeout` is what
/// frees the sessions of a host that has vanished.
///
/// The session must never be left in a transaction, or a disconnect would roll back acknowledged
/// renewals. `completion_type` and `init_connect` can each start one despite `autocommit`.
const SET_UP: &str = "\
    SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, sql_safe_updates = 0, \
        sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', sql_big_selects = 1, \
        sql_select_limit = 18446744073709551615, innodb_lock_wait_timeout = 1, \
        lock_wait_timeout = 4, wait_timeout = 120, completion_type = 'NO_CHAIN'; \
    COMMIT; \
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; \
    SELECT UNIX_TIMESTAMP(); \
    SHOW GLOBAL STATUS LIKE 'Uptime'; \
    SELECT UNIX_TIMESTAMP(), VERSION(), {writable} AND NOT @@innodb_read_only, \
        @@max_allowed_packet, @@innodb_flush_log_at_trx_commit, @@log_bin, @@sync_binlog, \
        CONNECTION_ID(), {server}, @@version, @@version_comment, MICROSECOND(NOW(6))";

/// Makes the server reject writes, and requests accept an identity from any server.
const READ_ONLY: &str = "SET @coordinator_read_only = 1; SET SESSION TRANSACTION READ ONLY";

/// A product that speaks MySQL's protocol, but on which a lease could have two holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsupported {
    /// The product's name.
    pub product: &'static str,
    /// Why it is unsafe.
    pub reason: &'static str,
}

const TIDB: Unsupported = Unsupported {
    product: "TiDB",
    reason: "each of its servers has its own clock, and fenced transactions need shared row locks",
};

const VITESS: Unsupported = Unsupported {
    product: "Vitess",
    reason: "its sessions don't stay on one server connection, so a restart or failover can go unnoticed",
};

/// What the latest connection found out about the server.
#[derive(Debug, Clone, Default)]
pub(crate) struct Server {
    pub(crate) version: String,
    pub(crate) unsupported: Option<Unsupported>,
    pub(crate) fingerprint: u64,
    /// The start time, in Unix seconds.
    pub(crate) boot: u64,
    pub(crate) is_writable: bool,
    pub(crate) max_packet_bytes: u64,
    flush_log: u64,
    /// `None` if the binary log is off.
    sync_binlog: Option<u64>,
}

impl Server {
    /// Sets up the session, and stores the server's start time in it (I1). Also
    /// returns the session's ID.
    pub(crate) async fn set_up(
        connection: &mut MySqlConnection,
        config: &MySqlConfig,
    ) -> StoreResult<(Self, u64)> {
        loop {
            let rows = run(connection, Statement::new(SET_UP)).await?;
            let [before, uptime, row] = rows.as_slice() else {
                return Err(StoreError::rejected("the server doesn't report its uptime"));
            };
            // The start time is only exact if the uptime was read in the same second as the clock.
            if before.number(0)? != row.number(0)? {
                continue;
            }
            let version = row.text(1)?;
            if !is_supported(&version) {
                return Err(StoreError::rejected(format!(
                    "version {version} is too old; use MySQL 8 or MariaDB 10.6 or later"
                )));
            }

            // Start times are whole seconds, so a restart within the server's first second would go
            // unnoticed. Don't use the server until that second has ended.
            let uptime = uptime.number(1)?;
            if uptime == 0 {
                let elapsed = Duration::from_micros(row.number(11)?);
                sleep(Duration::from_secs(1).saturating_sub(elapsed)).await;
            }

            // The uptime underflows if the clock is set back past the start time.
            let boot = row.number(0)?.wrapping_sub(uptime);
            let set_boot = format!("SET @coordinator_boot = {boot}");
            run(connection, Statement::new(set_boot)).await?;
            if config.is_read_only {
                run(connection, Statement::new(READ_ONLY)).await?;
            }

            // An operator can override some of these, and a proxy can pass some through.
            let labels = format!("{version} {} {}", row.text(9)?, row.text(10)?);
            let server = Self {
                version,
                unsupported: find_unsupported(&labels),
                fingerprint: row.number(8)?,
                boot,
                is_writable: row.number(2)? == 1,
                max_packet_bytes: row.number(3)?,
                flush_log: row.number(4)?,
                sync_binlog: (row.number(5)? == 1).then_some(row.number(6)?),
            };
            return Ok((server, row.number(7)?));
        }
    }

    pub(crate) fn guarantees(&self) -> Guarantees {
        let guarantees = Guarantees::unknown()
            .given(Guarantee::NeverEvicts, "MySQL keeps rows until they are deleted")
            .missing(
                Guarantee::SeesDeadHolders,
                "takeovers wait for a dead holder's TTL to expire",
                "use a shorter TTL for faster failover",
            )
            .missing(
                Guarantee::SurvivesFailover,
                "a replica may be missing recent commits",
                "stop the old primary or make it read-only before promoting a replica",
            );

        let binlog = self
            .sync_binlog
            .map_or("log_bin = OFF".to_owned(), |value| format!("sync_binlog = {value}"));
        let found = format!("innodb_flush_log_at_trx_commit = {}, {binlog}", self.flush_log);
        let flushes_redo_log = matches!(self.flush_log, 1 | 3);
        let syncs_any_binlog = matches!(self.sync_binlog, None | Some(1));
        if flushes_redo_log && syncs_any_binlog {
            guarantees.given(Guarantee::SurvivesCrash, found)
        } else {
            let remedy = "set `innodb_flush_log_at_trx_commit = 1` and `sync_binlog = 1`";
            guarantees.missing(Guarantee::SurvivesCrash, found, remedy)
        }
    }
}

async fn run(connection: &mut MySqlConnection, statement: Statement) -> StoreResult<Vec<Row>> {
    let rows = connection
        .fetch_all(statement.sql(""))
        .await
        .map_err(|error| classify(&error, ErrorKind::Unavailable))?;
    Ok(rows.into_iter().map(Row).collect())
}

fn is_supported(version: &str) -> bool {
    let oldest = if version.contains("MariaDB") { [10, 6] } else { [8, 0] };
    version.split('.').map_while(|part| part.parse::<u32>().ok()).ge(oldest)
}

fn find_unsupported(labels: &str) -> Option<Unsupported> {
    let labels = labels.to_ascii_lowercase();
    [("tidb", TIDB), ("vitess", VITESS), ("planetscale", VITESS)]
        .into_iter()
        .find_map(|(label, product)| labels.contains(label).then_some(product))
}

/// Turns off sqlx's session setup, which [`Server::set_up`] replaces.
pub(crate) fn without_session_setup(options: MySqlConnectOptions) -> MySqlConnectOptions {
    // Without the statement cache, sqlx would send small packets back to back, which stall because
    // it doesn't set `TCP_NODELAY`.
    options
        .pipes_as_concat(false)
        .no_engine_substitution(false)
        .timezone(None)
        .set_names(false)
        .statement_cache_capacity(100)
        .disable_statement_logging()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_product_has_its_own_minimum_version() {
        for version in ["8.0.36-log", "9.6.0", "10.6.4-MariaDB", "10.11.6-MariaDB-0+deb12u1"] {
            assert!(is_supported(version), "{version}");
        }
        for version in ["5.7.44", "10.5.27-MariaDB", ""] {
            assert!(!is_supported(version), "{version}");
        }
    }
}
