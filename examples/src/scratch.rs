//! A temporary Postgres schema for one run.

use std::env;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_postgres::PostgresConfig;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::time::timeout;

/// The timeout for dropping the schema. Recently closed sessions may briefly keep the schema
/// locked.
const DROP_TIMEOUT: Duration = Duration::from_secs(20);

/// The pool size. The examples and their nodes need few connections.
const CONNECTIONS: u32 = 2;

/// A temporary schema. The first backend to connect creates it.
#[derive(Debug)]
pub struct Scratch {
    url: String,
    schema: String,
    pool: PgPool,
}

impl Scratch {
    /// Generates a unique schema name, and reads the URL from the first argument or
    /// `COORDINATOR_URL`.
    ///
    /// # Errors
    /// Fails if the URL is missing or invalid.
    pub fn from_args() -> anyhow::Result<Self> {
        let Some(url) = env::args().nth(1).or_else(|| env::var("COORDINATOR_URL").ok()) else {
            bail!(
                "missing Postgres URL; pass postgres://user:password@host/database as an \
                 argument or set COORDINATOR_URL"
            );
        };
        Self::new(&url, "coordinator_example")
    }

    /// Generates a unique schema name that starts with `prefix`.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn new(url: &str, prefix: &str) -> anyhow::Result<Self> {
        let schema = format!("{prefix}_{:08x}", rand::random::<u32>());
        Self::named(url, schema)
    }

    /// Uses the schema with this name.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn named(url: &str, schema: impl Into<String>) -> anyhow::Result<Self> {
        let schema = schema.into();
        // Ignore any schema specified in the URL because other applications may be using it.
        let config = PostgresConfig::from_url(url)?;
        let options = config
            .url
            .parse::<PgConnectOptions>()
            .context("invalid Postgres URL")?
            .options([("search_path", &schema)]);
        let pool = PgPoolOptions::new().max_connections(CONNECTIONS).connect_lazy_with(options);
        Ok(Self { url: url.to_owned(), schema, pool })
    }

    /// Returns the backend configuration for this schema.
    ///
    /// # Errors
    /// Fails if a URL parameter has an invalid value.
    pub fn config(&self) -> anyhow::Result<PostgresConfig> {
        Ok(PostgresConfig::from_url(&self.url)?.schema(&self.schema).pool(self.pool.clone()))
    }

    /// Returns the schema name.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// Returns a small pool with this schema as its search path. The pool connects on first use.
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Drops the schema and everything in it.
    ///
    /// # Errors
    /// Fails if the schema cannot be dropped. The error includes the statement to run manually.
    pub async fn remove(self) -> anyhow::Result<()> {
        let statement = format!("drop schema if exists {} cascade", self.schema);
        let dropping = async {
            loop {
                // The name is safe to interpolate because we generated it from letters, digits and
                // `_`.
                match sqlx::query(AssertSqlSafe(statement.clone())).execute(&self.pool).await {
                    // A request that is still in flight can lock the tables in a different order.
                    Err(error) if is_deadlock(&error) => {}
                    result => return result,
                }
            }
        };
        let context = || format!("cannot drop the schema (run `{statement}` manually)");
        timeout(DROP_TIMEOUT, dropping).await.with_context(context)?.with_context(context)?;
        self.pool.close().await;
        Ok(())
    }
}

fn is_deadlock(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Database(error) if error.code().as_deref() == Some("40P01"))
}
