//! Runs a private PgBouncer instance in front of a Postgres server.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use coordinator_servers::{Account, Error, Folder, PGBOUNCER_PLACES, Port, accepts, find_program};
use tokio::task;
use tokio::time::sleep;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::blocking::blocking;
use super::skip;

/// Startup timeout.
const MAX_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of ports to try, since another process may bind a port before we do.
const PORT_ATTEMPTS: usize = 5;

/// How long a client keeps its server connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pooling {
    /// The client keeps the connection until it disconnects.
    Session,
    /// The client keeps the connection until its transaction ends.
    Transaction,
}

/// A private PgBouncer process, killed on drop.
#[derive(Debug)]
pub struct PgBouncer {
    process: Child,
    server: Server,
    port: Port,
    folder: Folder,
}

/// The upstream server's address and credentials.
#[derive(Debug, Clone)]
struct Server {
    host: String,
    port: u16,
    user: String,
    password: String,
    database: String,
}

impl PgBouncer {
    /// Starts PgBouncer in front of the server at `url`, with extra `pgbouncer.ini` settings.
    /// Returns `None` if PgBouncer isn't installed.
    ///
    /// # Errors
    /// Fails if PgBouncer is installed but doesn't start.
    ///
    /// # Panics
    /// Panics if PgBouncer is required but not installed.
    pub async fn start(
        url: &str,
        pooling: Pooling,
        settings: &[(&str, &str)],
    ) -> Result<Option<Self>, Error> {
        let missing = Error::Missing("`pgbouncer` is not installed".to_owned());
        let program = find_program("pgbouncer", PGBOUNCER_PLACES).ok_or(&missing);
        let Some(program) = skip::found("pgbouncer", program) else {
            return Ok(None);
        };
        let (server, settings) = (Server::of(url)?, lines(settings));
        for _ in 1..PORT_ATTEMPTS {
            match Self::start_once(&program, &server, pooling, &settings).await {
                Err(Error::Failed { output, .. }) if output.contains("ddress already in use") => (),
                result => return result.map(Some),
            }
        }
        let started = Self::start_once(&program, &server, pooling, &settings);
        started.await.map(Some)
    }

    async fn start_once(
        program: &Path,
        server: &Server,
        pooling: Pooling,
        settings: &str,
    ) -> Result<Self, Error> {
        let (program, server) = (program.to_owned(), server.clone());
        let settings = settings.to_owned();
        let mut pooler = blocking(move || Self::spawn(program, server, pooling, &settings)).await?;
        pooler.await_ready().await?;
        Ok(pooler)
    }

    fn spawn(
        program: PathBuf,
        server: Server,
        pooling: Pooling,
        settings: &str,
    ) -> Result<Self, Error> {
        let account = Account::for_servers()?;
        let account = account.as_ref();
        let (folder, port) = (Folder::new(account)?, Port::free()?);
        let users = folder.write("users.txt", &server.users(), account)?;
        let files = lines(&[
            ("auth_file", &users.display().to_string()),
            ("logfile", &folder.path().join("log").display().to_string()),
        ]);
        let text = [&server.settings(port.number(), pooling), files.as_str(), settings].concat();
        let mut command = Command::new(program);
        command.arg("-q").arg(folder.write("pgbouncer.ini", &text, account)?);
        command.current_dir(folder.path()).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Account::run(account, &mut command);
        let process = folder.spawn("pgbouncer", &mut command)?;
        Ok(Self { process, server, port, folder })
    }

    /// Returns a URL that connects through the pooler, with the same user and database.
    pub fn url(&self) -> String {
        let Server { user, password, database, .. } = &self.server;
        let port = self.port.number();
        format!("postgres://{user}:{password}@127.0.0.1:{port}/{database}")
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    async fn await_ready(&mut self) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let address = self.address();
            if task::spawn_blocking(move || accepts(address)).await.is_ok_and(|accepts| accepts) {
                return Ok(());
            }
            let ended =
                self.process.try_wait().map_err(Error::io("check whether PgBouncer is running"))?;
            if ended.is_some() || started_at.elapsed() >= MAX_WAIT {
                let operation = "start PgBouncer".to_owned();
                return Err(Error::Failed { operation, output: self.log() });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Server {
    /// Parses the parts of a URL that PgBouncer needs.
    fn of(url: &str) -> Result<Self, Error> {
        let unusable = |what: &str| Error::Missing(format!("cannot configure PgBouncer: {what}"));
        let config: Config = url.parse().map_err(|_| unusable("invalid server URL"))?;
        let user = config.get_user().unwrap_or("postgres");
        let host = match config.get_hosts().first() {
            Some(Host::Tcp(host)) => host.clone(),
            #[cfg(unix)]
            Some(Host::Unix(folder)) => folder.display().to_string(),
            None => return Err(unusable("the server URL has no host")),
        };
        let password = config.get_password().unwrap_or_default();
        Ok(Self {
            host,
            port: config.get_ports().first().copied().unwrap_or(5432),
            user: user.to_owned(),
            password: String::from_utf8_lossy(password).into_owned(),
            database: config.get_dbname().unwrap_or(user).to_owned(),
        })
    }

    /// Returns the contents of the auth file.
    fn users(&self) -> String {
        let quoted = |text: &str| text.replace('"', "\"\"");
        format!("\"{}\" \"{}\"\n", quoted(&self.user), quoted(&self.password))
    }

    /// Returns the default settings, which tests can override.
    fn settings(&self, port: u16, pooling: Pooling) -> String {
        let pooling = match pooling {
            Pooling::Session => "session",
            Pooling::Transaction => "transaction",
        };
        let databases = format!("[databases]\n* = host={} port={}\n", self.host, self.port);
        let settings = lines(&[
            ("listen_addr", "127.0.0.1"),
            ("listen_port", &port.to_string()),
            ("unix_socket_dir", ""),
            ("auth_type", "md5"),
            ("pool_mode", pooling),
            ("max_client_conn", "500"),
        ]);
        format!("{databases}[pgbouncer]\n{settings}")
    }
}

/// Formats settings for `pgbouncer.ini`.
fn lines(settings: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| format!("{name} = {value}\n");
    settings.iter().map(line).collect::<Vec<_>>().concat()
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        // PgBouncer has no data to flush, so killing it is safe.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_determines_the_settings_and_the_auth_file() {
        let server = Server::of("postgres://me:pa%22ss@h:7/d").unwrap();
        assert_eq!(server.users(), "\"me\" \"pa\"\"ss\"\n");
        let settings = server.settings(9, Pooling::Transaction);
        assert!(settings.starts_with("[databases]\n* = host=h port=7\n[pgbouncer]\n"));
        assert!(settings.contains("\npool_mode = transaction\n"));
        assert!(settings.contains("\nlisten_port = 9\n"));
        assert!(Server::of("nonsense").is_err());
    }
}
