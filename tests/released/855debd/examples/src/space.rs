//! A temporary Redis namespace for one run.

use std::env;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_redis::RedisConfig;
use tokio::time::timeout;

/// Timeout for removing the keys.
const REMOVING: Duration = Duration::from_secs(20);

/// The number of keys scanned per request.
const STEP: usize = 1_000;

/// A namespace that is still empty.
#[derive(Debug, Clone)]
pub struct Space {
    url: String,
    name: String,
    client: redis::Client,
}

impl Space {
    /// Picks a new namespace on the server named by the program's first argument, or else by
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
                "no server: give the URL of a Redis server, redis://user:password@host:port, \
                 as the argument or in COORDINATOR_URL"
            );
        };
        Self::new(&url, "coordinator_example")
    }

    /// Picks a new namespace whose name begins with `prefix`.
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
        let client = redis::Client::open(config.url).context("this is no URL of a server")?;
        Ok(Self {
            url: url.to_owned(),
            name: name.into(),
            client,
        })
    }

    /// Returns the backend configuration for this namespace. It trusts the empty store, because
    /// nobody can hold a lease in a new namespace.
    ///
    /// # Errors
    /// Fails if a URL parameter has an invalid value.
    pub fn config(&self) -> anyhow::Result<RedisConfig> {
        let config = RedisConfig::from_url(&self.url)?;
        Ok(config.namespace(&self.name).trust_empty_store(true))
    }

    /// The name of the namespace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The program's own client of the server.
    pub fn client(&self) -> &redis::Client {
        &self.client
    }

    /// Removes all keys that contain the name of the namespace.
    ///
    /// # Errors
    /// Fails if the keys cannot be removed. The message says which are left.
    pub async fn remove(self) -> anyhow::Result<()> {
        let left = || format!("keys with {} in their names are left behind", self.name);
        let removed = async { anyhow::Ok(timeout(REMOVING, self.remove_all()).await??) };
        removed.await.with_context(left)
    }

    async fn remove_all(&self) -> anyhow::Result<()> {
        let mut connection = self.client.get_multiplexed_async_connection().await?;
        let mut cursor = 0_u64;
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor)
                .arg("MATCH")
                .arg(format!("*{}*", self.name));
            scan.arg("COUNT").arg(STEP);
            let (next, keys): (u64, Vec<String>) = scan.query_async(&mut connection).await?;
            for key in keys {
                let () = redis::cmd("UNLINK")
                    .arg(key)
                    .query_async(&mut connection)
                    .await?;
            }
            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}
