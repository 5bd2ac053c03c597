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

/// Timeout for creating a database or dropping a schema.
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
    /// If the schema has its own database of the same name, the URL to drop that from.
    server: Option<String>,
}

/// Picks a schema name on the shared server, without creating the schema. Returns `None` if no
/// server is available.
///
/// # Panics
/// Panics if a server is required but unavailable.
pub fn fresh_schema() -> Option<Schema> {
    shared().map(Schema::at)
}

/// Like [`fresh_schema`], but in a new database. Use this if the test relies on crash detection,
/// which another test would delay by terminating any session of the same database.
///
/// # Panics
/// Panics if a server is required but unavailable, or if the database can't be created.
#[allow(clippy::expect_used, reason = "test fixtures fail by panicking")]
pub fn fresh_database() -> Option<Schema> {
    let server = shared()?;
    let mut schema = Schema::at(&server);
    let create = format!("CREATE DATABASE {} TEMPLATE template0", schema.name);
    let created = on_other_thread(&server, async |client| client.batch_execute(&create).await);
    created.expect("cannot create a database");
    let (address, query) = server.split_at(server.find('?').unwrap_or(server.len()));
    let (host, _) = address.rsplit_once('/').expect("the URL should name a database");
    schema.url = format!("{host}/{}{query}", schema.name);
    schema.server = Some(server);
    Some(schema)
}

/// Like [`fresh_database`], but also returns `None` if the server doesn't [detect
/// crashes](detects_crashes).
pub fn with_crash_detection() -> Option<Schema> {
    detects_crashes(&shared()?).then(fresh_database)?
}

/// Returns whether the server is Postgres 15 or later, which crash detection needs.
///
/// # Panics
/// Panics if the server can't be reached.
#[allow(clippy::expect_used, reason = "test fixtures fail by panicking")]
pub fn detects_crashes(url: &str) -> bool {
    let query = "SELECT current_setting('server_version_num')::integer >= 150000";
    let row = on_other_thread(url, async |client| client.query_one(query, &[]).await);
    row.expect("cannot read the server's version").get(0)
}

/// Runs statements on their own runtime, because the test's may be paused or single-threaded.
fn on_other_thread<T: Send>(
    url: &str,
    run: impl AsyncFnOnce(&Client) -> Result<T, tokio_postgres::Error> + Send,
) -> Result<T, String> {
    let session = || async {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        let serve = tokio::spawn(connection);
        let result = run(&client).await;
        drop(client);
        // Any connection error has already been reported by the failed statement.
        drop(serve.await);
        result
    };
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            match runtime.block_on(async { timeout(MAX_WAIT, session()).await }) {
                Ok(result) => result.map_err(|error| error_message(&error)),
                Err(_) => Err(format!("timed out after {MAX_WAIT:?}")),
            }
        });
        thread.join().unwrap_or_else(|_| Err("the thread panicked".to_owned()))
    })
}

impl Schema {
    /// Picks a schema name on the server at `url`. The user needs the privilege to drop the schema.
    pub fn at(url: impl Into<String>) -> Self {
        let (url, name) = (url.into(), fresh_name());
        let afterwards = Vec::new();
        Self { url, name, afterwards, server: None }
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
        let mut removed = on_other_thread(&self.url, async |client| self.remove_with(client).await);
        if let Some(server) = &self.server {
            let drop = format!("DROP DATABASE {} WITH (FORCE)", self.name);
            removed =
                removed.and(on_other_thread(server, async |it| it.batch_execute(&drop).await));
        }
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
