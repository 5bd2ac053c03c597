//! The shared Postgres server, and private servers for fault injection.

use std::env;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use coordinator_core::BoxError;
use coordinator_servers as local;
use coordinator_servers::{Binaries, Error, POSTGRES_URL, Stop, Template};
use tokio::task;
use tokio_postgres::NoTls;

use super::blocking::{blocking, propagate_panic};
use super::settings::Settings;
use super::skip;

/// Settings for a shared server started by this process. `cargo xtask test` uses the same settings.
const SETTINGS: &[(&str, &str)] = &[("max_connections", "500")];

/// Returns the shared server's URL.
///
/// This is `COORDINATOR_TEST_POSTGRES_URL` if that variable is set. Otherwise, the first call
/// starts a server, which blocks for about a second. The server runs until this process exits.
///
/// # Panics
/// Panics if a server is required but unavailable.
pub fn shared() -> Option<String> {
    static STARTED: OnceLock<Result<local::Postgres, Error>> = OnceLock::new();
    if let Ok(url) = env::var(POSTGRES_URL) {
        return Some(url);
    }
    let start = || local::Postgres::start(template().map_err(clone_error)?, SETTINGS);
    let started = STARTED.get_or_init(start);
    skip::found("postgres", started.as_ref()).map(local::Postgres::url)
}

/// Returns the template that private servers are copied from.
fn template() -> Result<&'static Template, &'static Error> {
    static TEMPLATE: OnceLock<Result<Template, Error>> = OnceLock::new();
    let result = TEMPLATE.get_or_init(|| {
        let binaries = Binaries::find()?;
        match Template::of_this_run(&binaries)? {
            Some(template) => Ok(template),
            None => Template::make(binaries),
        }
    });
    result.as_ref()
}

/// Makes an owned copy of a cached error.
fn clone_error(error: &Error) -> Error {
    Error::Missing(error.to_string())
}

/// A private server that a test can stop, crash, suspend and promote. Dropping the last clone stops
/// the server and removes its files.
///
/// `fsync` is off by default. The OS keeps unsynced writes, so they still survive a process crash.
#[derive(Debug, Clone)]
pub struct Postgres {
    server: Arc<Mutex<local::Postgres>>,
    port: u16,
}

impl Postgres {
    /// Starts a server with extra `postgresql.conf` settings. Returns `None` if Postgres isn't
    /// installed.
    ///
    /// Servers started in one run have the same system identifier; see [`Postgres::unrelated`].
    ///
    /// # Errors
    /// Fails if Postgres is installed but doesn't start.
    ///
    /// # Panics
    /// Panics if Postgres is required but not installed.
    pub async fn start(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(template) = template_or_skip().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || local::Postgres::start(template, &settings.borrowed());
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Like [`Postgres::start`], but initializes a new cluster with its own system identifier,
    /// which takes about a second longer.
    ///
    /// # Errors
    /// See [`Postgres::start`].
    ///
    /// # Panics
    /// See [`Postgres::start`].
    pub async fn unrelated(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(template) = template_or_skip().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || {
            let template = Template::make(template.binaries().clone())?;
            local::Postgres::start(&template, &settings.borrowed())
        };
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Starts a standby that streams from `port` on 127.0.0.1. The port can belong to the primary
    /// or to a proxy in front of it. The standby's name in `synchronous_standby_names` is
    /// `standby`.
    pub async fn standby_of(
        primary: &Self,
        port: u16,
        settings: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let settings = Settings::from(settings);
        let start = move |primary: &mut local::Postgres| {
            local::Postgres::standby_of(primary, port, &settings.borrowed())
        };
        primary.with(start).await.map(Self::from)
    }

    /// Returns a TCP URL for the `postgres` superuser and database.
    pub fn url(&self) -> String {
        self.inspect(local::Postgres::url)
    }

    /// Returns the URL with a different port, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        self.inspect(|server| server.url_at(port))
    }

    /// Returns the Unix socket URL.
    pub fn socket_url(&self) -> String {
        self.inspect(local::Postgres::socket_url)
    }

    /// Returns the port, which stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        self.inspect(local::Postgres::address)
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        self.inspect(local::Postgres::log)
    }

    /// Appends settings to `postgresql.conf` and reloads it. Some settings require a restart.
    pub async fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let settings = Settings::from(settings);
        let set = move |server: &mut local::Postgres| {
            server.set(&settings.borrowed())?;
            server.reload()
        };
        self.with(set).await
    }

    /// Enables synchronous replication and waits for it to take effect.
    pub async fn make_standby_synchronous(&self) -> Result<(), BoxError> {
        const UNTIL_SYNCHRONOUS: &str = "
            set statement_timeout = '60s';
            do $$ begin
                while not exists (select from pg_stat_replication where sync_state = 'sync' and state = 'streaming') loop
                    perform pg_sleep(0.01), pg_stat_clear_snapshot();
                end loop;
            end $$";
        self.set(&[("synchronous_standby_names", "standby")]).await?;
        // Each server process reloads the setting independently, and commits only start waiting
        // once the checkpointer has reloaded it. The checkpointer is signaled before the second
        // session is accepted.
        for statement in [UNTIL_SYNCHRONOUS, "checkpoint; checkpoint"] {
            let (client, connection) = tokio_postgres::connect(&self.url(), NoTls).await?;
            task::spawn(connection);
            client.batch_execute(statement).await?;
        }
        Ok(())
    }

    /// Writes a file, such as a certificate, key or `pg_hba.conf`, to the data directory. The
    /// server reads the file on the next [`Postgres::set`] or restart.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        self.inspect(|server| server.write(name, text))
    }

    /// Stops the server and waits for it to exit.
    pub async fn stop(&self, how: Stop) -> Result<(), Error> {
        self.with(move |server| server.stop(how)).await
    }

    /// Kills all server processes to simulate a machine crash. The OS still closes client
    /// connections; use a proxy to hide that from clients.
    pub async fn crash(&self) -> Result<(), Error> {
        self.with(local::Postgres::crash).await
    }

    /// Restarts the server on the same port after [`Postgres::stop`] or [`Postgres::crash`], and
    /// waits until it accepts connections.
    pub async fn start_again(&self) -> Result<(), Error> {
        self.with(local::Postgres::start_again).await
    }

    /// Stops and restarts the server.
    pub async fn restart(&self, how: Stop) -> Result<(), Error> {
        let restart = move |server: &mut local::Postgres| {
            server.stop(how)?;
            server.start_again()
        };
        self.with(restart).await
    }

    /// Kills one session's process, as the OOM killer does. The server then disconnects all other
    /// sessions and recovers.
    pub async fn kill_session(&self, process: u32) -> Result<(), Error> {
        self.with(move |server| server.kill_session(process)).await
    }

    /// Suspends all server processes. Connections stay open but get no responses.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.with(local::Postgres::freeze).await
    }

    /// Resumes the server after [`Postgres::freeze`].
    pub async fn thaw(&self) -> Result<(), Error> {
        self.with(local::Postgres::thaw).await
    }

    /// Takes a snapshot of the data directory. The server must be stopped.
    pub async fn copy(&self) -> Result<(), Error> {
        self.with(|server| server.copy()).await
    }

    /// Restores the snapshot taken by [`Postgres::copy`].
    pub async fn put_back(&self) -> Result<(), Error> {
        self.with(|server| server.put_back()).await
    }

    /// Promotes this standby and waits for the promotion to complete.
    pub async fn promote(&self) -> Result<(), Error> {
        self.with(|server| server.promote()).await
    }

    /// Runs `work` on a blocking thread. The work completes even if the future is dropped.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut local::Postgres) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let server = Arc::clone(&self.server);
        let work = move || work(&mut server.lock().unwrap_or_else(PoisonError::into_inner));
        blocking(work).await
    }

    fn inspect<T>(&self, inspect: impl FnOnce(&local::Postgres) -> T) -> T {
        inspect(&self.server.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl From<local::Postgres> for Postgres {
    fn from(server: local::Postgres) -> Self {
        let port = server.port();
        let server = Arc::new(Mutex::new(server));
        Self { server, port }
    }
}

/// Returns the template, or reports a skip. The skip must be reported on the test's thread because
/// the test name comes from the thread name.
async fn template_or_skip() -> Option<&'static Template> {
    let result = task::spawn_blocking(template).await;
    skip::found("postgres-bin", propagate_panic(result))
}
