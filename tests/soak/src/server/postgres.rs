//! Postgres server statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls};

use super::NAME;

const MAX_WAIT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity \
    WHERE datname = current_database() AND pid <> pg_backend_pid() AND application_name <> ''";
const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM (SELECT pid, \
    row_number() OVER (ORDER BY pid) - 1 AS at, count(*) OVER () AS count FROM pg_stat_activity \
    WHERE datname = current_database() AND pid <> pg_backend_pid() AND application_name <> '') s \
    WHERE at = floor($1::float8 * count)";
const TABLES: &str = "SELECT relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE nspname = 'soak' AND relkind = 'r'";

/// A short-lived connection for inspecting the server. It isn't reused, because the server may
/// restart.
pub(super) struct Inspector {
    client: Client,
}

impl Inspector {
    /// Connects, retrying until the server responds.
    pub(super) async fn at(url: &str) -> Result<Self, String> {
        let connect = async {
            loop {
                if let Ok((client, connection)) = tokio_postgres::connect(url, NoTls).await {
                    // The task exits when the client is dropped.
                    tokio::spawn(connection);
                    return client;
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        let connected = timeout(MAX_WAIT, connect).await;
        connected
            .map(|client| Self { client })
            .map_err(|_| "timed out waiting for the server".to_owned())
    }

    /// Counts the nodes' sessions.
    pub(super) async fn sessions(&self) -> Result<i64, String> {
        let row = self.client.query_one(SESSIONS, &[]).await.map_err(describe)?;
        Ok(row.get(0))
    }

    /// Terminates one of the nodes' connections. `which`, from 0 to 1, selects a position in the
    /// connection list.
    pub(super) async fn terminate(&self, which: f64) -> Result<(), String> {
        self.client.execute(TERMINATE, &[&which]).await.map(drop).map_err(describe)
    }

    /// Counts the rows in each table.
    pub(super) async fn rows(&self) -> Result<BTreeMap<String, i64>, String> {
        let mut rows = BTreeMap::new();
        for table in self.client.query(TABLES, &[]).await.map_err(describe)? {
            let table: String = table.get(0);
            let count = format!("SELECT count(*) FROM {NAME}.\"{table}\"");
            let count = self.client.query_one(&count, &[]).await.map_err(describe)?;
            rows.insert(table, count.get(0));
        }
        Ok(rows)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn describe(error: tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string)
}
