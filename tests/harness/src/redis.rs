//! Redis servers: the one that all tests share, and private ones to break.

mod clients;
mod cluster;
mod sentinels;
mod space;

use std::env;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use coordinator_servers as local;
use coordinator_servers::{Error, REDIS_URL, RedisConnection, RedisProgram, Reply};
use tokio::task;
use tokio::time::sleep;

use super::blocking::{blocking, unpanicked};
use super::settings::Settings;
use super::skip;

pub use clients::wanted_client;
pub use cluster::Cluster;
pub use sentinels::{SENTINEL_NAME, Sentinels};
pub use space::{Space, fresh_space};

/// How long a server may take to come to a state.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The URL of the server that the tests of this run share: the one that `cargo xtask test` or the
/// user has named, or one that this process starts at the first call, and that ends with it.
///
/// # Panics
/// If a server is required and there is none.
pub fn shared() -> Option<String> {
    static STARTED: OnceLock<Result<local::Redis, Error>> = OnceLock::new();
    if let Ok(url) = env::var(REDIS_URL) {
        return Some(url);
    }
    let started = STARTED.get_or_init(|| {
        let program = program().map_err(|error| Error::Missing(error.to_string()))?;
        local::Redis::start(program, &[])
    });
    skip::found("redis", started.as_ref()).map(local::Redis::url)
}

/// The URL of a cluster of three primaries that the tests of this process share, started at the first call.
///
/// # Panics
/// If the program is required and there is none.
pub fn shared_cluster() -> Option<String> {
    static STARTED: OnceLock<Result<Vec<local::Redis>, Error>> = OnceLock::new();
    let started = STARTED.get_or_init(|| {
        let program = program().map_err(|error| Error::Missing(error.to_string()))?;
        // On a busy machine nodes may be silent for a while.
        local::in_a_cluster(program, 3, &[("cluster-node-timeout", "30000")])
    });
    let nodes = skip::found("redis-bin", started.as_ref())?;
    let hosts: Vec<_> = nodes
        .iter()
        .map(|node| node.address().to_string())
        .collect();
    let password = nodes.first().map(local::Redis::password)?;
    Some(format!("redis-cluster://:{password}@{}", hosts.join(",")))
}

/// The Sentinel URL of a primary that the tests of this process share, started at the first call.
///
/// # Panics
/// If the program is required and there is none.
pub fn shared_sentinels() -> Option<String> {
    static STARTED: OnceLock<Result<[local::Redis; 2], Error>> = OnceLock::new();
    let started = STARTED.get_or_init(|| {
        let program = program().map_err(|error| Error::Missing(error.to_string()))?;
        let primary = local::Redis::start(program, &[])?;
        let sentinel = local::sentinel(&primary, 1, 60_000)?;
        Ok([primary, sentinel])
    });
    let [primary, sentinel] = skip::found("redis-bin", started.as_ref())?;
    let (password, host) = (primary.password(), sentinel.address());
    Some(format!(
        "redis-sentinel://:{password}@{host}/{SENTINEL_NAME}"
    ))
}

/// The program that runs private servers.
fn program() -> Result<&'static RedisProgram, &'static Error> {
    static FOUND: OnceLock<Result<RedisProgram, Error>> = OnceLock::new();
    FOUND.get_or_init(RedisProgram::find).as_ref()
}

/// The program that runs private servers. If there is none, reports the skip on the test's own
/// thread, which has the test's name.
async fn programs() -> Option<&'static RedisProgram> {
    let found = task::spawn_blocking(program).await;
    skip::found("redis-bin", unpanicked(found))
}

/// A private server that a test may stop, crash, suspend and promote. Dropping the last clone stops
/// it and removes its files.
#[derive(Debug, Clone)]
pub struct Redis {
    server: Arc<Mutex<local::Redis>>,
    port: u16,
}

impl Redis {
    /// Starts one, with settings as in `redis.conf`. It loses its data when it stops, unless
    /// `appendonly` is set. `None` where the machine has no program for it.
    ///
    /// # Errors
    /// When there is a program and the server does not start.
    ///
    /// # Panics
    /// If the program is required and there is none.
    pub async fn start(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(program) = programs().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || local::Redis::start(program, &settings.borrowed());
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Starts a replica of the primary at `port` of 127.0.0.1, which is the primary's own or a
    /// proxy's, and waits until it has synchronised.
    pub async fn replica_of(
        primary: &Self,
        port: u16,
        settings: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let settings = Settings::from(settings);
        let start = move |primary: &mut local::Redis| {
            local::Redis::replica_of(primary, port, &settings.borrowed())
        };
        primary.with(start).await.map(Self::from)
    }

    /// The version of the servers that are started here, as `(7, 0)`.
    pub fn version() -> Option<(u32, u32)> {
        program().ok().map(RedisProgram::version)
    }

    /// Whether the servers that are started here have sharded channels.
    pub fn has_sharded_channels() -> bool {
        Self::version().is_some_and(|version| version >= (7, 0))
    }

    /// The URL of the unrestricted user, over TCP.
    pub fn url(&self) -> String {
        self.inspect(local::Redis::url)
    }

    /// The URL through another port of 127.0.0.1, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        self.inspect(|server| server.url_at(port))
    }

    /// The password of the unrestricted user.
    pub fn password(&self) -> String {
        self.inspect(|server| server.password().to_owned())
    }

    /// Its port on 127.0.0.1, which never changes.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port where it speaks TLS, if it has a certificate.
    pub fn tls_port(&self) -> u16 {
        self.inspect(local::Redis::tls_port)
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.inspect(local::Redis::address)
    }

    /// The whole log.
    pub fn log(&self) -> String {
        self.inspect(local::Redis::log)
    }

    /// Runs one command as the unrestricted user. It must succeed.
    pub async fn ask(&self, command: &[&str]) -> Result<Reply, Error> {
        let command: Vec<String> = command.iter().map(|&word| word.to_owned()).collect();
        self.connection(move |connection| {
            connection.ask(&command.iter().map(String::as_str).collect::<Vec<_>>())
        })
        .await
    }

    /// The value of one field of `INFO`.
    pub async fn info(&self, section: &str, name: &str) -> Result<String, Error> {
        let (section, name) = (section.to_owned(), name.to_owned());
        let output = self
            .connection(move |connection| connection.info(&section, &name))
            .await;
        output.map(Option::unwrap_or_default)
    }

    /// Waits until this replica has caught up with its primary's current offset. `WAIT` is not
    /// enough: it only waits for the writes of its own connection.
    pub async fn until_caught_up(&self, primary: &Self) -> Result<(), Error> {
        let offset = async |server: &Self| {
            let offset = server.info("replication", "master_repl_offset").await?;
            let no_number = |_| Error::Missing(format!("`{offset}` is no offset"));
            offset.parse::<u64>().map_err(no_number)
        };
        let (wanted, began) = (offset(primary).await?, Instant::now());
        self.until_info("replication", "master_link_status", "up")
            .await?;
        while offset(self).await? < wanted {
            if began.elapsed() >= MAX_WAIT {
                return Err(Error::Missing("the replica lags behind".to_owned()));
            }
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Waits until a field of `INFO` has this value. Errors are retried, because Sentinels close
    /// all connections of a server that they demote, including ours.
    pub async fn until_info(&self, section: &str, name: &str, value: &str) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let asked = self.info(section, name).await;
            if asked.as_ref().is_ok_and(|output| output == value) {
                return Ok(());
            }
            if began.elapsed() >= MAX_WAIT {
                let (output, log) = (asked?, self.log());
                let log: Vec<_> = log.lines().rev().take(10).collect();
                return Err(Error::Missing(format!(
                    "{name} is still {output}, not {value}; it said last, newest first: {log:#?}"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until `CLUSTER INFO` has this line.
    pub async fn until_cluster(&self, line: &str) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let output = self.ask(&["CLUSTER", "INFO"]).await?.text();
            if output.lines().any(|output| output == line) {
                return Ok(());
            }
            if began.elapsed() >= MAX_WAIT {
                return Err(Error::Missing(format!("there is no `{line}` in {output}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds settings, as in `redis.conf`, for the next start. Use `CONFIG SET` for a running server.
    pub async fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let settings = Settings::from(settings);
        self.with(move |server| server.set(&settings.borrowed()))
            .await
    }

    /// Stops it as a service manager does, and waits for its end.
    pub async fn stop(&self) -> Result<(), Error> {
        self.with(local::Redis::stop).await
    }

    /// Kills it, as `kill -9` does. The OS still closes the clients' connections, which a proxy can
    /// prevent.
    pub async fn crash(&self) -> Result<(), Error> {
        self.with(local::Redis::crash).await
    }

    /// Starts it again after [`Redis::stop`] or [`Redis::crash`], on the same port, and waits until
    /// it answers.
    pub async fn start_again(&self) -> Result<(), Error> {
        self.with(local::Redis::start_again).await
    }

    /// Kills it as `kill -9` does, and restarts it. It keeps its data only if `appendonly` is set.
    pub async fn restart(&self) -> Result<(), Error> {
        let restart = move |server: &mut local::Redis| {
            server.crash()?;
            server.start_again()
        };
        self.with(restart).await
    }

    /// Suspends it: connections stay open, and nothing answers.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.with(local::Redis::freeze).await
    }

    /// Resumes it after [`Redis::freeze`].
    pub async fn thaw(&self) -> Result<(), Error> {
        self.with(local::Redis::thaw).await
    }

    /// Makes a replica a primary, with what it has received.
    pub async fn promote(&self) -> Result<(), Error> {
        self.with(|server| server.promote()).await
    }

    /// Runs commands without holding the lock, so that others can suspend or stop it meanwhile.
    async fn connection<T: Send + 'static>(
        &self,
        connection: impl FnOnce(&mut RedisConnection) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let url = self.url();
        blocking(move || connection(&mut RedisConnection::to(&url)?)).await
    }

    /// Runs `work` on a blocking thread. If the caller is dropped, the work still completes.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut local::Redis) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let server = Arc::clone(&self.server);
        let work = move || work(&mut server.lock().unwrap_or_else(PoisonError::into_inner));
        blocking(work).await
    }

    fn inspect<T>(&self, inspect: impl FnOnce(&local::Redis) -> T) -> T {
        inspect(&self.server.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl From<local::Redis> for Redis {
    fn from(server: local::Redis) -> Self {
        let port = server.port();
        let server = Arc::new(Mutex::new(server));
        Self { server, port }
    }
}
