//! A temporary Redis namespace for one run.

use std::env;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_redis::RedisConfig;
use tokio::time::timeout;

/// Timeout for removing the keys.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of keys scanned per request.
const SCAN_COUNT: usize = 1_000;

/// A temporary Redis namespace.
#[derive(Debug, Clone)]
pub struct Space {
    url: String,
    name: String,
    client: redis::Client,
}

impl Space {
    /// Generates a unique namespace, and reads the URL from the first argument or
    /// `COORDINATOR_URL`.
    ///
    /// # Errors
    /// Fails if the URL is missing or invalid.
    pub fn from_args() -> anyhow::Result<Self> {
        let Some(url) = env::args().nth(1).or_else(|| env::var("COORDINATOR_URL").ok()) else {
            bail!(
                "missing Redis URL; pass redis://user:password@host:port as an argument or \
                 set COORDINATOR_URL"
            );
        };
        Self::new(&url, "coordinator_example")
    }

    /// Generates a unique namespace that starts with `prefix`.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn new(url: &str, prefix: &str) -> anyhow::Result<Self> {
        Self::named(url, format!("{prefix}_{:08x}", rand::random::<u32>()))
    }

    /// Uses the namespace with this name.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn named(url: &str, name: impl Into<String>) -> anyhow::Result<Self> {
        let config = RedisConfig::from_url(url)?;
        let client = redis::Client::open(config.url).context("invalid Redis URL")?;
        Ok(Self { url: url.to_owned(), name: name.into(), client })
    }

    /// Returns the backend configuration. It enables `trust_empty_store`, which is safe because a
    /// new namespace has no lease holders.
    ///
    /// # Errors
    /// Fails if a URL parameter has an invalid value.
    pub fn config(&self) -> anyhow::Result<RedisConfig> {
        Ok(RedisConfig::from_url(&self.url)?.namespace(&self.name).trust_empty_store(true))
    }

    /// Returns the namespace name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a client for the example's own commands.
    pub fn client(&self) -> &redis::Client {
        &self.client
    }

    /// Removes all keys whose names contain the namespace.
    ///
    /// # Errors
    /// Fails if the keys cannot be removed. The error includes a pattern that matches them.
    pub async fn remove(self) -> anyhow::Result<()> {
        let context = || format!("cannot remove the keys matching `*{}*`", self.name);
        timeout(REMOVE_TIMEOUT, self.remove_all())
            .await
            .with_context(context)?
            .with_context(context)
    }

    async fn remove_all(&self) -> anyhow::Result<()> {
        let mut connection = self.client.get_multiplexed_async_connection().await?;
        let mut cursor = 0_u64;
        loop {
            let (next, keys): (u64, Vec<String>) = redis::cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(format!("*{}*", self.name))
                .arg("COUNT")
                .arg(SCAN_COUNT)
                .query_async(&mut connection)
                .await?;
            for key in keys {
                let () = redis::cmd("UNLINK").arg(key).query_async(&mut connection).await?;
            }
            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}
