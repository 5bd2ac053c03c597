//! Postgres servers: the one that all tests share, and private ones to break.

use std::env;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use coordinator_core::BoxError;
use coordinator_servers as local;
use coordinator_servers::{Binaries, Error, POSTGRES_URL, Stop, Template};
use tokio::task;
use tokio_postgres::NoTls;

use super::blocking::{blocking, unpanicked};
use super::settings::Settings;
use super::skip;

/// The settings of a shared server that this process starts. They match `cargo xtask test`.
const SETTINGS: &[(&str, &str)] = &[("max_connections", "500")];

/// The URL of the server that the tests of this run share: the one that `cargo xtask test` or the
/// user has named, or one that this process starts at the first call, and that ends with it.
///
/// Blocks for about a second if it starts one.
///
/// # Panics
/// If a server is required and there is none.
pub fn shared() -> Option<String> {
    static STARTED: OnceLock<Result<local::Postgres, Error>> = OnceLock::new();
    if let Ok(url) = env::var(POSTGRES_URL) {
        return Some(url);
    }
    let start = || local::Postgres::start(template().map_err(again)?, SETTINGS);
    let started = STARTED.get_or_init(start);
    skip::found("postgres", started.as_ref()).map(local::Postgres::url)
}

/// The cluster that private servers are copied from.
fn template() -> Result<&'static Template, &'static Error> {
    static MADE: OnceLock<Result<Template, Error>> = OnceLock::new();
    let made = MADE.get_or_init(|| {
        let binaries = Binaries::find()?;
        match Template::of_this_run(&binaries)? {
            Some(template) => Ok(template),
            None => Template::make(binaries),
        }
    });
    made.as_ref()
}

/// Makes an owned copy of a cached error.
fn again(error: &Error) -> Error {
    Error::Missing(error.to_string())
}

/// A private server that a test may stop, crash, suspend and promote. It syncs to disk only if
/// `fsync` is set. That makes no difference when its processes crash, because the OS keeps what
/// they wrote. Dropping the last clone stops it and removes its files.
#[derive(Debug, Clone)]
pub struct Postgres {
    server: Arc<Mutex<local::Postgres>>,
    port: u16,
}

impl Postgres {
    /// Starts one, with settings as in `postgresql.conf`. `None` where the machine has no programs
    /// for it.
    ///
    /// Servers started in one run have the same system identifier; see [`Postgres::unrelated`].
    ///
    /// # Errors
    /// When there are programs and the server does not start.
    ///
    /// # Panics
    /// If the programs are required and there are none.
    pub async fn start(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(template) = programs().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || local::Postgres::start(template, &settings.borrowed());
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Like [`Postgres::start`], but on a new cluster with its own system identifier. Takes a
    /// second longer.
    ///
    /// # Errors
    /// As [`Postgres::start`].
    ///
    /// # Panics
    /// As [`Postgres::start`].
    pub async fn unrelated(settings: &[(&str, &str)]) -> Result<Option<Self>, Error> {
        let Some(template) = programs().await else {
            return Ok(None);
        };
        let settings = Settings::from(settings);
        let start = move || {
            let template = Template::make(template.binaries().clone())?;
            local::Postgres::start(&template, &settings.borrowed())
        };
        blocking(start).await.map(|server| Some(server.into()))
    }

    /// Starts a standby that streams from that port of 127.0.0.1: the primary's own, or that of a
    /// proxy in front of it. Its `application_name` is `standby`, for `synchronous_standby_names`.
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

    /// The URL of the superuser `postgres`, for the database `postgres`, over TCP.
    pub fn url(&self) -> String {
        self.inspect(local::Postgres::url)
    }

    /// The URL through another port of 127.0.0.1, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        self.inspect(|server| server.url_at(port))
    }

    /// The URL over the Unix socket.
    pub fn socket_url(&self) -> String {
        self.inspect(local::Postgres::socket_url)
    }

    /// Its port on 127.0.0.1, which never changes.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.inspect(local::Postgres::address)
    }

    /// The whole log.
    pub fn log(&self) -> String {
        self.inspect(local::Postgres::log)
    }

    /// Adds settings, as in `postgresql.conf`, and reloads them. Some take effect only at the next
    /// start.
    pub async fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let settings = Settings::from(settings);
        let set = move |server: &mut local::Postgres| {
            server.set(&settings.borrowed())?;
            server.reload()
        };
        self.with(set).await
    }

    /// Makes commits wait for the standby, and returns when they do.
    pub async fn make_standby_synchronous(&self) -> Result<(), BoxError> {
        const UNTIL_SYNCHRONOUS: &str = "
            set statement_timeout = '60s';
            do $$ begin
                while not exists (select from pg_stat_replication where sync_state = 'sync' and state = 'streaming') loop
                    perform pg_sleep(0.01), pg_stat_clear_snapshot();
                end loop;
            end $$";
        self.set(&[("synchronous_standby_names", "standby")])
            .await?;
        // Each server process reloads the setting on its own schedule, and commits wait only once
        // the checkpointer has done so. The checkpointer is signalled before the second session is
        // accepted.
        for statement in [UNTIL_SYNCHRONOUS, "checkpoint; checkpoint"] {
            let (client, connection) = tokio_postgres::connect(&self.url(), NoTls).await?;
            task::spawn(connection);
            client.batch_execute(statement).await?;
        }
        Ok(())
    }

    /// Writes a file into the data directory: a certificate, a key, or `pg_hba.conf`. It is read at
    /// the next [`Postgres::set`] or start.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        self.inspect(|server| server.write(name, text))
    }

    /// Stops it, and waits for its end.
    pub async fn stop(&self, how: Stop) -> Result<(), Error> {
        self.with(move |server| server.stop(how)).await
    }

    /// Kills all its processes at once, as a machine crash would. Unlike in such a crash, the OS
    /// still closes the clients' connections, which a proxy can prevent.
    pub async fn crash(&self) -> Result<(), Error> {
        self.with(local::Postgres::crash).await
    }

    /// Starts it again after [`Postgres::stop`] or [`Postgres::crash`], on the same port, and waits
    /// until it accepts clients.
    pub async fn start_again(&self) -> Result<(), Error> {
        self.with(local::Postgres::start_again).await
    }

    /// Stops it and starts it again.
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

    /// Suspends all its processes: connections stay open, and nothing answers.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.with(local::Postgres::freeze).await
    }

    /// Resumes it after [`Postgres::freeze`].
    pub async fn thaw(&self) -> Result<(), Error> {
        self.with(local::Postgres::thaw).await
    }

    /// Copies the data directory of the stopped server, as a backup or a disk snapshot does.
    pub async fn copy(&self) -> Result<(), Error> {
        self.with(|server| server.copy()).await
    }

    /// Replaces its data by that copy.
    pub async fn put_back(&self) -> Result<(), Error> {
        self.with(|server| server.put_back()).await
    }

    /// Makes a standby a primary, and waits until it is.
    pub async fn promote(&self) -> Result<(), Error> {
        self.with(|server| server.promote()).await
    }

    /// Runs `work` on a blocking thread. If the caller is dropped, the work still completes.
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

/// The cluster that private servers are copied from. If there is none, reports the skip on the
/// test's own thread, which has the test's name.
async fn programs() -> Option<&'static Template> {
    let made = task::spawn_blocking(template).await;
    skip::found("postgres-bin", unpanicked(made))
}
