//! Shared Redis servers, and private servers for fault injection.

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

use super::blocking::{blocking, propagate_panic};
use super::settings::Settings;
use super::skip;

pub use clients::wanted_client;
pub use cluster::Cluster;
pub use sentinels::{SENTINEL_NAME, Sentinels};
pub use space::{Space, fresh_space};

/// How long to wait for a server to reach an expected state.
const MAX_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the shared server's URL.
///
/// This is `COORDINATOR_TEST_REDIS_URL` if set. Otherwise, the first call starts a server, which
/// runs until this process exits.
///
/// # Panics
/// Panics if a server is required but unavailable.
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

/// Returns the URL of a three-primary cluster shared by this process's tests. The cluster is
/// started on first use.
///
/// # Panics
/// Panics if Redis is required but not installed.
pub fn shared_cluster() -> Option<String> {
    static STARTED: OnceLock<Result<Vec<local::Redis>, Error>> = OnceLock::new();
    let started = STARTED.get_or_init(|| {
        let program = program().map_err(|error| Error::Missing(error.to_string()))?;
        // Nodes can be slow to respond on a busy machine.
        local::in_a_cluster(program, 3, &[("cluster-node-timeout", "30000")])
    });
    let nodes = skip::found("redis-bin", started.as_ref())?;
    let hosts: Vec<_> = nodes.iter().map(|node| node.address().to_string()).collect();
    let password = nodes.first().map(local::Redis::password)?;
    Some(format!("redis-cluster://:{password}@{}", hosts.join(",")))
}

/// Returns the Sentinel URL of a primary shared by this process's tests. The servers are started on
/// first use.
///
/// # Panics
/// Panics if Redis is required but not installed.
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
    Some(format!("redis-sentinel://:{password}@{host}/{SENTINEL_NAME}"))
}

/// Locates the server binary and caches the result.
fn program() -> Result<&'static RedisProgram, &'static Error> {
    static FOUND: OnceLock<Result<RedisProgram, Error>> = OnceLock::new();
    FOUND.get_or_init(RedisProgram::find).as_ref()
}

/// Returns the server binary, or reports a skip. The skip must be reported on the test's thread
/// because the test name comes from the thread name.
async fn program_or_skip() -> Option<&'static RedisProgram> {
    let found = task::spawn_blocking(program).await;
    skip::found("redis-bin", propagate_panic(found))
}

/// A private server that a test can stop, crash, suspend and promote. Dropping the last clone stops
/// the server and removes its files.
#[derive(Debug, Clone)]
pub struct Redis {
    server: Arc<Mutex<local::Redis>>,
    port: u16,
}

impl Redis {
    /// Starts a server with extra `redis.conf` settings. Persistence is off unless you set
    /// `appendonly`. Returns `None` if Redis isn't installed.
    ///
    /// # Errors
    /// Fails if Redis is installed but doesn't start.
    ///
    /// # Panics
    /// Panics if Redis is required but not installed.
    pub async fn start(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(program) = program_or_skip().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || local::Redis::start(program, &settings.borrowed());
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Starts a replica and waits for its initial sync. The replica connects to `port` on
    /// 127.0.0.1. The port can belong to the primary or to a proxy in front of it.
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

    /// Returns the installed server's major and minor version.
    pub fn version() -> Option<(u32, u32)> {
        program().ok().map(RedisProgram::version)
    }

    /// Returns whether the installed server supports sharded pub/sub.
    pub fn has_sharded_channels() -> bool {
        Self::version().is_some_and(|version| version >= (7, 0))
    }

    /// Returns a TCP URL for the default user, which has all permissions.
    pub fn url(&self) -> String {
        self.inspect(local::Redis::url)
    }

    /// Returns the URL with a different port, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        self.inspect(|server| server.url_at(port))
    }

    /// Returns the default user's password.
    pub fn password(&self) -> String {
        self.inspect(|server| server.password().to_owned())
    }

    /// Returns the port, which stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the TLS port, or 0 if no certificate is configured.
    pub fn tls_port(&self) -> u16 {
        self.inspect(local::Redis::tls_port)
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        self.inspect(local::Redis::address)
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        self.inspect(local::Redis::log)
    }

    /// Runs a command as the default user. An error reply is returned as `Err`.
    pub async fn ask(&self, command: &[&str]) -> Result<Reply, Error> {
        let command: Vec<String> = command.iter().map(|&word| word.to_owned()).collect();
        self.connection(move |connection| {
            connection.ask(&command.iter().map(String::as_str).collect::<Vec<_>>())
        })
        .await
    }

    /// Returns the value of an `INFO` field.
    pub async fn info(&self, section: &str, name: &str) -> Result<String, Error> {
        let (section, name) = (section.to_owned(), name.to_owned());
        let output = self.connection(move |connection| connection.info(&section, &name)).await;
        output.map(Option::unwrap_or_default)
    }

    /// Waits until this replica has caught up with its primary's current offset. `WAIT` is not
    /// enough, because it only waits for writes made on the same connection.
    pub async fn until_caught_up(&self, primary: &Self) -> Result<(), Error> {
        let offset = async |server: &Self| {
            let offset = server.info("replication", "master_repl_offset").await?;
            let invalid = |_| Error::Missing(format!("invalid replication offset `{offset}`"));
            offset.parse::<u64>().map_err(invalid)
        };
        let (wanted, started_at) = (offset(primary).await?, Instant::now());
        self.until_info("replication", "master_link_status", "up").await?;
        while offset(self).await? < wanted {
            if started_at.elapsed() >= MAX_WAIT {
                return Err(Error::Missing("the replica did not catch up in time".to_owned()));
            }
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Waits until an `INFO` field equals `value`. Errors are retried because Sentinel disconnects
    /// all clients when it demotes a server.
    pub async fn until_info(&self, section: &str, name: &str, value: &str) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let result = self.info(section, name).await;
            if result.as_ref().is_ok_and(|output| output == value) {
                return Ok(());
            }
            if started_at.elapsed() >= MAX_WAIT {
                let (output, log) = (result?, self.log());
                let log: Vec<_> = log.lines().rev().take(10).collect();
                return Err(Error::Missing(format!(
                    "{name} is still {output}, expected {value}; server log, newest first: \
                     {log:#?}"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until `CLUSTER INFO` contains `line`.
    pub async fn until_cluster(&self, line: &str) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let output = self.ask(&["CLUSTER", "INFO"]).await?.text();
            if output.lines().any(|output| output == line) {
                return Ok(());
            }
            if started_at.elapsed() >= MAX_WAIT {
                return Err(Error::Missing(format!("timed out waiting for `{line}` in {output}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Appends settings to `redis.conf` for the next start. Use `CONFIG SET` to change a running
    /// server.
    pub async fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let settings = Settings::from(settings);
        self.with(move |server| server.set(&settings.borrowed())).await
    }

    /// Sends `SIGTERM` and waits for the server to exit.
    pub async fn stop(&self) -> Result<(), Error> {
        self.with(local::Redis::stop).await
    }

    /// Sends `SIGKILL`. The OS still closes client connections; use a proxy to hide that from
    /// clients.
    pub async fn crash(&self) -> Result<(), Error> {
        self.with(local::Redis::crash).await
    }

    /// Restarts the server on the same port after [`Redis::stop`] or [`Redis::crash`], and waits
    /// until it responds.
    pub async fn start_again(&self) -> Result<(), Error> {
        self.with(local::Redis::start_again).await
    }

    /// Kills and restarts the server. Its data survives only if `appendonly` is set.
    pub async fn restart(&self) -> Result<(), Error> {
        let restart = move |server: &mut local::Redis| {
            server.crash()?;
            server.start_again()
        };
        self.with(restart).await
    }

    /// Suspends the server. Connections stay open but get no responses.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.with(local::Redis::freeze).await
    }

    /// Resumes the server after [`Redis::freeze`].
    pub async fn thaw(&self) -> Result<(), Error> {
        self.with(local::Redis::thaw).await
    }

    /// Promotes this replica without waiting for it to catch up.
    pub async fn promote(&self) -> Result<(), Error> {
        self.with(|server| server.promote()).await
    }

    /// Runs commands without holding the lock, so that other tasks can still suspend or stop the
    /// server.
    async fn connection<T: Send + 'static>(
        &self,
        connection: impl FnOnce(&mut RedisConnection) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let url = self.url();
        blocking(move || connection(&mut RedisConnection::to(&url)?)).await
    }

    /// Runs `work` on a blocking thread. The work completes even if the future is dropped.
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
