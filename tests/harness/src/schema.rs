//! Per-test schemas, which isolate tests on a shared server.

use std::io::Write;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use super::names::fresh_name;
use super::postgres::shared;

/// Timeout for dropping a schema.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Terminates any sessions that still hold a lock in the schema after the test has finished.
const TERMINATE_HOLDERS: &str = "\
    SELECT pg_terminate_backend(l.pid, 5000) FROM (
        SELECT DISTINCT l.pid FROM pg_catalog.pg_locks l
            JOIN pg_catalog.pg_class c ON c.oid = l.relation
            JOIN pg_catalog.pg_database d ON d.oid = l.database
            JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE d.datname = current_database() AND n.nspname = $1 AND l.pid <> pg_backend_pid()) l";

/// A unique schema name. Everything created under it is removed on drop, even if the test fails.
#[derive(Debug)]
pub struct Schema {
    url: String,
    name: String,
    afterwards: Vec<String>,
}

/// Picks a schema name on the shared server, without creating the schema. Returns `None` if no
/// server is available.
///
/// # Panics
/// Panics if a server is required but unavailable.
pub fn fresh_schema() -> Option<Schema> {
    shared().map(Schema::at)
}

impl Schema {
    /// Picks a schema name on the server at `url`. The user needs the privilege to drop the schema.
    pub fn at(url: impl Into<String>) -> Self {
        let (url, name) = (url.into(), fresh_name());
        let afterwards = Vec::new();
        Self { url, name, afterwards }
    }

    /// Returns the server's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the name, which consists of up to 48 lowercase letters, digits and underscores.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Registers a statement, such as `DROP ROLE`, to run after the schema is dropped. Statements
    /// run in reverse order.
    pub fn afterwards(&mut self, statement: impl Into<String>) {
        self.afterwards.push(statement.into());
    }

    async fn remove(&self) -> Result<(), tokio_postgres::Error> {
        let (client, connection) = tokio_postgres::connect(&self.url, NoTls).await?;
        let serve = tokio::spawn(connection);
        let removed = self.remove_with(&client).await;
        drop(client);
        // Any connection error has already been reported by the failed statement.
        drop(serve.await);
        removed
    }

    async fn remove_with(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let drop = format!("DROP SCHEMA IF EXISTS \"{}\" CASCADE", self.name);
        client.batch_execute("SET client_min_messages = warning; SET lock_timeout = '1s'").await?;
        let mut dropped = client.batch_execute(&drop).await;
        if is_locked(&dropped) {
            client.execute(TERMINATE_HOLDERS, &[&self.name]).await?;
            client.batch_execute("SET lock_timeout = '20s'").await?;
            dropped = client.batch_execute(&drop).await;
        }
        for statement in self.afterwards.iter().rev() {
            dropped = dropped.and(client.batch_execute(statement).await);
        }
        dropped
    }
}

impl Drop for Schema {
    fn drop(&mut self) {
        // Use a separate runtime because the test's runtime may be paused or single-threaded.
        let removed = thread::scope(|scope| {
            let removed = scope.spawn(|| {
                let runtime = Builder::new_current_thread().enable_all().build();
                let runtime = runtime.map_err(|error| error.to_string())?;
                let removed = runtime.block_on(async { timeout(MAX_WAIT, self.remove()).await });
                match removed {
                    Ok(removed) => removed.map_err(|error| error_message(&error)),
                    Err(_) => Err(format!("timed out after {MAX_WAIT:?}")),
                }
            });
            removed.join().unwrap_or_else(|_| Err("cleanup panicked".to_owned()))
        });
        if let Err(why) = removed {
            let name = &self.name;
            drop(writeln!(std::io::stderr(), "cannot drop schema {name}: {why}"));
        }
    }
}

/// Returns whether the drop hit a lock timeout or a deadlock. Leftover sessions may still be using
/// the schema and taking locks in a different order.
fn is_locked(dropped: &Result<(), tokio_postgres::Error>) -> bool {
    let code = dropped.as_ref().err().and_then(tokio_postgres::Error::code);
    code.is_some_and(|code| {
        [SqlState::LOCK_NOT_AVAILABLE, SqlState::T_R_DEADLOCK_DETECTED].contains(code)
    })
}

/// Returns the server's message instead of the generic "db error".
fn error_message(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string)
}
