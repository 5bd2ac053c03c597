//! The table's columns, and the servers and proxies behind them.
//!
//! All cells of a column that have the same round-trip time share one server.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fmt, io};

use anyhow::{Context as _, Result};
use coordinator_harness::redis::Cluster;
use coordinator_harness::{Direction, Mode, PgBouncer, Pooling, Postgres, Proxy, Redis, skip};
use coordinator_servers::{Kubernetes, MySql, RedisProgram, SENTINEL_NAME};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{sleep, timeout};

/// A failure detection timeout that a busy machine never reaches, in milliseconds.
const NO_FAILOVER: u32 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Store {
    Sqlite,
    Postgres,
    /// Postgres through PgBouncer in transaction mode.
    PgBouncer,
    Redis,
    Sentinel,
    Cluster,
    MySql,
    Kubernetes,
    Memory,
}

impl Store {
    /// In declaration order.
    pub(crate) const ALL: [Self; 9] = [
        Self::Sqlite,
        Self::Postgres,
        Self::PgBouncer,
        Self::Redis,
        Self::Sentinel,
        Self::Cluster,
        Self::MySql,
        Self::Kubernetes,
        Self::Memory,
    ];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "Postgres",
            Self::PgBouncer => "PgBouncer",
            Self::Redis => "Redis",
            Self::Sentinel => "Redis Sentinel",
            Self::Cluster => "Redis Cluster",
            Self::MySql => "MySQL",
            Self::Kubernetes => "Kubernetes",
            Self::Memory => "[Memory](rust.md#testing)",
        }
    }

    /// Returns the column's server, and starts it if necessary.
    pub(crate) async fn server(self, round_trip: Duration) -> Result<Server> {
        type Servers = BTreeMap<(Store, Duration), Arc<OnceCell<Server>>>;
        static SERVERS: Mutex<Servers> = Mutex::const_new(BTreeMap::new());
        let server = Arc::clone(SERVERS.lock().await.entry((self, round_trip)).or_default());
        let start = || async {
            let mut network = Network { round_trip, proxies: Vec::new() };
            let url = Box::pin(self.start(&mut network)).await?;
            Ok(Server { url, proxies: network.proxies })
        };
        // Errors aren't cached, so every test reports its own skip.
        server.get_or_try_init(start).await.cloned()
    }

    async fn start(self, network: &mut Network) -> Result<String> {
        match self {
            Self::Sqlite => Ok("sqlite:".to_owned()),
            Self::Memory => Ok("memory:".to_owned()),
            Self::Postgres => {
                let server = postgres().await?;
                network.reroute(&server.url(), server.address())
            }
            Self::PgBouncer => {
                let url = postgres().await?.url();
                let pooler = PgBouncer::start(&url, Pooling::Transaction, &[]).await?;
                let pooler = keep(pooler.ok_or(NotInstalled)?);
                network.reroute(&pooler.url(), pooler.address())
            }
            Self::Redis => {
                let server = keep(Redis::start(&[]).await?.ok_or(NotInstalled)?);
                network.reroute(&server.url(), server.address())
            }
            Self::Sentinel => sentinel(network),
            Self::Cluster => cluster(network).await,
            Self::MySql => {
                let url = MySql::shared().ok_or(NotInstalled)?.url();
                let address = url.split(['@', '/']).nth(3).context("the URL has no host")?;
                network.reroute(&url, address.parse()?)
            }
            Self::Kubernetes => {
                let server = Kubernetes::shared().ok_or(NotInstalled)?;
                let address = network.route(server.address())?;
                Ok(format!("{}&server=https://{address}/", server.url()))
            }
        }
    }
}

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) url: String,
    proxies: Vec<&'static Proxy>,
}

impl Server {
    /// Returns the number of bytes that clients have sent through the proxies.
    pub(crate) fn proxied_bytes(&self) -> u64 {
        self.proxies.iter().map(|proxy| proxy.passed(Direction::ToServer)).sum()
    }
}

/// A server is missing, and the test has been reported as skipped.
#[derive(Debug)]
pub(crate) struct NotInstalled;

impl fmt::Display for NotInstalled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server is not installed")
    }
}

impl Error for NotInstalled {}

struct Network {
    round_trip: Duration,
    proxies: Vec<&'static Proxy>,
}

impl Network {
    /// Returns the address at which clients reach `server`. Without a delay there is no proxy,
    /// because Postgres only detects crashes on a direct connection.
    fn route(&mut self, server: SocketAddr) -> Result<SocketAddr> {
        // The proxies outlive the runtime of the test that starts them.
        static RUNTIME: LazyLock<io::Result<Runtime>> =
            LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());
        if self.round_trip.is_zero() {
            return Ok(server);
        }
        let _entered = RUNTIME.as_ref()?.enter();
        let proxy = keep(Proxy::to(server)?);
        proxy.set(Direction::Both, Mode::Delay(self.round_trip / 2));
        self.proxies.push(proxy);
        Ok(proxy.address())
    }

    fn reroute(&mut self, url: &str, server: SocketAddr) -> Result<String> {
        Ok(url.replace(&server.to_string(), &self.route(server)?.to_string()))
    }
}

/// Starts a private server, because other suites' open transactions would delay durable messages.
async fn postgres() -> Result<&'static Postgres> {
    let server = Postgres::start(&[("max_connections", "500")]).await?;
    Ok(keep(server.ok_or(NotInstalled)?))
}

/// Clients connect to the address that the Sentinel monitors, so it must monitor the proxy.
fn sentinel(network: &mut Network) -> Result<String> {
    let program = skip::found("redis-bin", RedisProgram::find()).ok_or(NotInstalled)?;
    let primary = keep(coordinator_servers::Redis::start(&program, &[])?);
    let sentinel = keep(coordinator_servers::sentinel(primary, 1, NO_FAILOVER)?);
    let port = network.route(primary.address())?.port().to_string();
    let (name, password, timeout) = (SENTINEL_NAME, primary.password(), NO_FAILOVER.to_string());
    sentinel.ask(&["SENTINEL", "REMOVE", name])?;
    sentinel.ask(&["SENTINEL", "MONITOR", name, "127.0.0.1", &port, "1"])?;
    sentinel.ask(&["SENTINEL", "SET", name, "auth-pass", password])?;
    sentinel.ask(&["SENTINEL", "SET", name, "down-after-milliseconds", &timeout])?;
    let address = network.route(sentinel.address())?;
    Ok(format!("redis-sentinel://:{password}@{address}/{name}"))
}

/// Clients connect to the ports that the nodes announce, so each node must announce its proxy.
async fn cluster(network: &mut Network) -> Result<String> {
    let cluster = keep(Cluster::without_failover(3, &[]).await?.ok_or(NotInstalled)?);
    let (mut url, mut routes) = (cluster.url(), Vec::new());
    for node in cluster.nodes() {
        let route = network.route(node.address())?;
        if route != node.address() {
            let (port, timeout) = (route.port().to_string(), NO_FAILOVER.to_string());
            node.set(&[("cluster-announce-port", &port), ("cluster-node-timeout", &timeout)])
                .await?;
            // Redis 6.2 only updates its own entry in the slot map at startup.
            node.restart().await?;
            url = url.replace(&node.address().to_string(), &route.to_string());
        }
        routes.push(route);
    }
    let announced = timeout(Duration::from_secs(60), until_announced(cluster, &routes));
    announced.await.context("the nodes did not announce their proxies")??;
    cluster.until_well().await?;
    Ok(url)
}

async fn until_announced(cluster: &Cluster, routes: &[SocketAddr]) -> Result<()> {
    for node in cluster.nodes() {
        loop {
            let known = node.ask(&["CLUSTER", "NODES"]).await?.text();
            if routes.iter().all(|route| known.contains(&format!(" {route}@"))) {
                break;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// Keeps a server or proxy running. Servers are cleaned up when this process exits.
fn keep<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}
