//! Isolates each test in its own Redis namespace.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use coordinator_harness::Redis;
use coordinator_harness::redis::{fresh_space, wanted_client};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_servers::{RedisConnection, Reply};
use tokio::net::TcpListener;

use super::{Sandbox, Store, Tested, until_answer};

/// The URL parameter that makes topics durable.
pub(crate) const DURABLE: (&str, &str) = ("durable", "true");

/// Server settings that persist every acknowledged write.
pub(crate) const PERSISTENT: &[(&str, &str)] = &[("appendonly", "yes"), ("appendfsync", "always")];

/// Adds the parameter that selects a client library. The URL must not already have parameters.
pub(crate) fn with_client(url: &str, client: &str) -> String {
    match client {
        "redis" => url.to_owned(),
        other => format!("{url}?client={other}"),
    }
}

impl Store for Sandbox {
    type Server = Redis;

    const STORM: u64 = 1_000;

    fn each() -> impl Iterator<Item = Self> {
        Self::shared(wanted_client()).into_iter()
    }

    fn each_durable() -> impl Iterator<Item = Self> {
        Self::each().map(|sandbox| sandbox.with(DURABLE.0, DURABLE.1))
    }

    async fn each_alone() -> Tested<Vec<(Redis, Self)>> {
        let sandboxes = Self::each_on(PERSISTENT).await?.into_iter();
        let sandboxes = sandboxes.map(|(server, sandbox)| {
            let sandbox = sandbox.with("trust_empty_store", "true");
            (server, sandbox.with("max_ttl_seconds", "2"))
        });
        Ok(sandboxes.collect())
    }

    /// Counts socket reads, because Redis's command count includes every call inside a script.
    async fn requests(server: &Redis) -> Tested<u64> {
        let count = server.info("stats", "total_reads_processed").await?;
        Ok(count.parse()?)
    }

    /// Makes the server a replica of a nonexistent primary, so that it keeps its data but rejects
    /// writes.
    async fn demote(server: &Redis) -> Tested {
        let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = silent.local_addr()?.port().to_string();
        server.ask(&["REPLICAOF", "127.0.0.1", &port]).await?;
        Ok(())
    }

    fn sees_deaths(&self) -> bool {
        false
    }

    async fn until_waiting(&self, wanted: usize) -> Tested {
        let ask = async || {
            let (mut connection, mut waiting) = (RedisConnection::to(self.server())?, 0);
            for key in self.keys("line")? {
                waiting += connection.ask(&["ZCARD", &key])?.text().parse::<usize>()?;
            }
            Ok(waiting)
        };
        until_answer(wanted, &format!("{wanted} waiters are queued"), ask).await
    }

    async fn holder(&self) -> Tested<String> {
        let keys = self.keys("lock")?;
        let key = keys.first().context("there is no lease")?;
        let found =
            RedisConnection::to(self.server())?.ask(&["HMGET", key, "owner", "released"])?;
        let [owner, released] = found.list() else {
            anyhow::bail!("{found:?}");
        };
        anyhow::ensure!(released.text() == "0", "the lease is not held");
        Ok(owner.text())
    }

    async fn forget(&self, member: &str) -> Tested {
        let mut connection = RedisConnection::to(self.server())?;
        let is_member = |incarnation: &String| incarnation.ends_with(&format!(":{member}"));
        let deleted: Vec<String> = self.incarnations()?.into_keys().filter(is_member).collect();
        assert!(!deleted.is_empty(), "{member} has no record");
        for incarnation in &deleted {
            for (kind, command) in [("lives", "HDEL"), ("expiry", "ZREM")] {
                for key in self.keys(kind)? {
                    connection.ask(&[command, &key, incarnation])?;
                }
            }
        }
        // By now the member may have rejoined, or the planner may have noticed the missing record
        // and marked the member as evicted (G7).
        let living = self.incarnations()?;
        let is_out = |incarnation: &String| {
            let record = living.get(incarnation);
            record.is_none_or(|record| record.split(' ').nth(2) == Some("1"))
        };
        assert!(deleted.iter().all(is_out), "{deleted:?}: {living:?}");
        Ok(())
    }

    /// Reads the heartbeat count, which is the fourth field of each record.
    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>> {
        let count = |(incarnation, record): (String, String)| {
            let count = record.split(' ').nth(3).context("missing heartbeat count")?;
            Ok((incarnation, count.parse()?))
        };
        self.incarnations()?.into_iter().map(count).collect()
    }
}

impl Sandbox {
    /// Sets `max_ttl` in whole seconds. This also determines the length of a quarantine.
    pub(crate) fn max_ttl(self, ttl: Duration) -> Self {
        self.with("max_ttl_seconds", &ttl.as_secs().to_string())
    }

    /// Creates a namespace on the shared server with `trust_empty_store`. Returns `None` if there
    /// is no server.
    pub(crate) fn shared(client: &str) -> Option<Self> {
        let space = fresh_space()?;
        let (server, name) = (space.url().to_owned(), space.name().to_owned());
        let sandbox = Self::new(server, "namespace", name, Some(Box::new(space)));
        Some(sandbox.by(client).with("trust_empty_store", "true"))
    }

    /// Creates a namespace on a private server, without `trust_empty_store`.
    pub(crate) fn on(client: &str, server: &Redis) -> Self {
        Self::new(server.url(), "namespace", "ours".to_owned(), None).by(client)
    }

    /// Like `on`, but starts a new server with these settings. Returns an empty list if Redis isn't
    /// installed.
    pub(crate) async fn each_on(settings: &[(&str, &str)]) -> Tested<Vec<(Redis, Self)>> {
        let servers = Redis::start(settings).await?.into_iter();
        let sandboxes = servers.map(|server| {
            let sandbox = Self::on(wanted_client(), &server);
            (server, sandbox)
        });
        Ok(sandboxes.collect())
    }

    /// Initializes the namespace with `trust_empty_store` to skip the first quarantine. Later data
    /// loss still triggers one.
    pub(crate) async fn initialized(self) -> Tested<Self> {
        let config = RedisConfig::from_url(&self.url())?.trust_empty_store(true);
        RedisBackend::connect(config).await?;
        Ok(self)
    }

    fn by(self, client: &str) -> Self {
        match client {
            // The default client needs no URL parameter.
            "redis" => self,
            other => self.with("client", other),
        }
    }

    /// Returns all member records, keyed by `INCARNATION:NAME`.
    fn incarnations(&self) -> Tested<BTreeMap<String, String>> {
        let mut connection = RedisConnection::to(self.server())?;
        let mut incarnations = BTreeMap::new();
        for key in self.keys("lives")? {
            let found = connection.ask(&["HGETALL", &key])?;
            let pairs = found.list().as_chunks::<2>().0.iter();
            incarnations.extend(pairs.map(|pair| (pair[0].text(), pair[1].text())));
        }
        Ok(incarnations)
    }

    /// Returns all keys of one kind.
    pub(crate) fn keys(&self, kind: &str) -> Tested<Vec<String>> {
        let mut connection = RedisConnection::to(self.server())?;
        let found = connection.ask(&["KEYS", &format!("*{}*:{kind}:*", self.name())])?;
        Ok(found.list().iter().map(Reply::text).collect())
    }
}
