//! A private store behind a proxy, and the faults that it can have.

mod privileges;
mod server;

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use coordinator_conformance::proxy::{Direction, Mode, Proxy};
use coordinator_servers::Folder;
use tokio::runtime::{Builder, Runtime};

pub use self::server::Kind;
use self::server::Server;
pub(crate) use self::server::output_of;
use crate::sleep_until;

/// How to set up a store.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// The kind of server.
    pub kind: Kind,
    /// The longest TTL, and the length of a quarantine.
    pub max_ttl: Duration,
    /// Whether to start a replica for [`Store::fail_over`].
    pub has_replica: bool,
}

impl Setup {
    /// Returns a single server with the default `max_ttl`.
    pub fn of(kind: Kind) -> Self {
        Self { kind, max_ttl: Duration::from_secs(30), has_replica: false }
    }
}

/// The period in which clients couldn't use a store.
#[derive(Debug, Clone, Copy)]
pub struct Outage {
    /// When the fault began.
    pub start: Instant,
    /// When new connections worked again.
    pub end: Instant,
}

/// A store that is stopped on drop. Clients connect through one proxy per server.
#[derive(Debug)]
pub struct Store {
    setup: Setup,
    proxies: Vec<Proxy>,
    runtime: Runtime,
    server: Server,
    folder: Folder,
}

impl Store {
    pub(crate) fn start(setup: Setup) -> Result<Self> {
        let server = Server::start(setup.kind, setup.has_replica)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let addresses = server.addresses()?.into_iter();
        let proxies =
            runtime.block_on(async { addresses.map(Proxy::to).collect::<Result<_, _>>() });
        Ok(Self { setup, proxies: proxies?, runtime, server, folder: Folder::new(None)? })
    }

    /// Returns the administrator's URL, which leads through the proxy.
    pub fn url(&self) -> Result<String> {
        let proxy = &self.proxies[0];
        let base = match &self.server {
            Server::Postgres(server, _) => proxy.url(&server.url()) + "?",
            Server::Redis(server, _) => proxy.url(&server.url()) + "?",
            Server::MySql(server) => proxy.url(&server.url()) + "?",
            Server::Kubernetes(server) => {
                let config = fs::read_to_string(server.kubeconfig())?
                    .replace(&server.address().to_string(), &proxy.address().to_string());
                let file = self.folder.write("kubeconfig", &config, None)?;
                format!("kubernetes:default?kubeconfig={}&", file.display())
            }
            Server::Etcd(_) => bail!("Coordinator has no etcd backend"),
        };
        let max_ttl = self.setup.max_ttl.as_secs();
        Ok(format!("{base}max_ttl_seconds={max_ttl}"))
    }

    /// Silences every open connection for good. The server is healthy, and new connections work.
    pub fn silence_connections(&self) -> Outage {
        let start = Instant::now();
        for proxy in &self.proxies {
            self.runtime.block_on(proxy.silence());
        }
        Outage::since(start)
    }

    /// Stops responding for `length`. Connections that were open, or were attempted in the meantime,
    /// stay silent afterward.
    pub fn go_silent(&self, length: Duration) -> Outage {
        let start = Instant::now();
        self.set_mode(Mode::Hold);
        sleep_until(start + length);
        self.silence_connections();
        self.set_mode(Mode::Pass);
        Outage::since(start)
    }

    /// Stops responding for `length`, and then handles the requests that were sent in the meantime.
    pub fn stall(&self, length: Duration) -> Outage {
        let start = Instant::now();
        self.set_mode(Mode::Hold);
        sleep_until(start + length);
        self.set_mode(Mode::Pass);
        Outage::since(start)
    }

    /// Resets all connections and refuses new ones for `length`, while the server keeps running.
    pub fn disconnect(&mut self, length: Duration) -> Result<Outage> {
        self.refuse_during(length, |store| {
            for proxy in &store.proxies {
                store.runtime.block_on(proxy.reset_all());
            }
            Ok(())
        })
    }

    /// Restarts the server, and refuses connections for at least `length`.
    pub fn restart(&mut self, length: Duration) -> Result<Outage> {
        self.refuse_during(length, |store| {
            store.server.stop()?;
            store.server.start_again()
        })
    }

    /// Kills the primary, and moves its address to the promoted replica after at least `length`.
    /// On etcd, kills the Raft leader, which the cluster replaces by itself.
    pub fn fail_over(&mut self, length: Duration) -> Result<Outage> {
        if let Server::Etcd(cluster) = &mut self.server {
            let leader = cluster.crash_leader()?;
            let start = Instant::now();
            self.runtime.block_on(self.proxies[leader].refuse())?;
            cluster.wait_until_writable()?;
            return Ok(Outage::since(start));
        }
        self.refuse_during(length, |store| {
            store.server.promote_replica()?;
            store.proxies[0].lead_to(store.server.addresses()?[0]);
            Ok(())
        })
    }

    pub(crate) fn kind(&self) -> Kind {
        self.setup.kind
    }

    /// Returns the addresses that clients connect to.
    pub(crate) fn endpoints(&self) -> Vec<SocketAddr> {
        self.proxies.iter().map(Proxy::address).collect()
    }

    /// Returns the number of requests that clients have sent, and the bytes in both directions.
    pub(crate) fn traffic(&self) -> (u64, u64) {
        let proxy = &self.proxies[0];
        (proxy.writes(Direction::ToServer), proxy.passed(Direction::Both))
    }

    fn refuse_during(
        &mut self,
        length: Duration,
        fault: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Outage> {
        let start = Instant::now();
        for proxy in &self.proxies {
            self.runtime.block_on(proxy.refuse())?;
        }
        fault(self)?;
        sleep_until(start + length);
        for proxy in &self.proxies {
            self.runtime.block_on(proxy.accept())?;
        }
        Ok(Outage::since(start))
    }

    fn set_mode(&self, mode: Mode) {
        for proxy in &self.proxies {
            proxy.set(Direction::Both, mode);
        }
    }
}

impl Outage {
    fn since(start: Instant) -> Self {
        let end = Instant::now();
        Self { start, end }
    }
}
