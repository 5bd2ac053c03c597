//! A temporary Postgres schema for one run.

use std::env;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_postgres::PostgresConfig;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::time::timeout;

/// Timeout for dropping a schema. Sessions that have just ended may still lock it for a moment.
const DROPPING: Duration = Duration::from_secs(20);

/// The pool size. The examples and their nodes need few connections.
const CONNECTIONS: u32 = 2;

/// A schema that does not exist yet. The first node that starts in it creates it.
#[derive(Debug)]
pub struct Scratch {
    url: String,
    schema: String,
    pool: PgPool,
}

impl Scratch {
    /// Picks a new schema in the database named by the program's first argument, or else by
    /// `COORDINATOR_URL`.
    ///
    /// # Errors
    /// Fails if neither is given. The message says how to pass the URL.
    pub fn of_example() -> anyhow::Result<Self> {
        let named = env::args()
            .nth(1)
            .or_else(|| env::var("COORDINATOR_URL").ok());
        let Some(url) = named else {
            bail!(
                "no database: give the URL of a Postgres database, \
                 postgres://user:password@host/database, as the argument or in COORDINATOR_URL"
            );
        };
        Self::new(&url, "coordinator_example")
    }

    /// Picks a new schema whose name begins with `prefix`.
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
        // A schema named in the URL is ignored, because others may use it.
        let config = PostgresConfig::from_url(url)?;
        let options: PgConnectOptions =
            config.url.parse().context("this is no URL of a database")?;
        let options = options.options([("search_path", &schema)]);
        let pool = PgPoolOptions::new().max_connections(CONNECTIONS);
        Ok(Self {
            url: url.to_owned(),
            schema,
            pool: pool.connect_lazy_with(options),
        })
    }

    /// Returns the backend configuration for this schema.
    ///
    /// # Errors
    /// Fails if a URL parameter has an invalid value.
    pub fn config(&self) -> anyhow::Result<PostgresConfig> {
        let config = PostgresConfig::from_url(&self.url)?;
        Ok(config.schema(&self.schema).pool(self.pool.clone()))
    }

    /// The name of the schema.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// A small pool whose search path is this schema. It connects on first use.
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Drops the schema and everything in it.
    ///
    /// # Errors
    /// Fails if the schema cannot be dropped. The message gives the statement to run later.
    pub async fn remove(self) -> anyhow::Result<()> {
        let statement = format!("drop schema if exists {} cascade", self.schema);
        // We chose the name, and it has only letters, digits and `_`.
        let dropping = sqlx::query(AssertSqlSafe(statement.clone())).execute(&self.pool);
        let dropped = async { anyhow::Ok(timeout(DROPPING, dropping).await??) };
        let left = || format!("the schema is left behind; to remove it: {statement}");
        dropped.await.with_context(left)?;
        self.pool.close().await;
        Ok(())
    }
}
