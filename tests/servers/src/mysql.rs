//! A private MariaDB or MySQL server.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::error::Error;
use crate::folder::Folder;
use crate::port::Port;
use crate::{account, programs, random, skip};

/// Binary names, in order of preference.
const NAMES: &[&str] = &["mariadbd", "mysqld"];

/// Directories to search in addition to `PATH`.
const LOCATIONS: &[&str] =
    &["/usr/sbin", "/usr/libexec", "/usr/local/mysql/bin", "/opt/homebrew/bin"];

const LOG: &str = "log";

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Keeps the server small. A server ignores the `loose` options that it doesn't recognize.
const SETTINGS: &[&str] = &[
    "--skip-name-resolve",
    "--skip-log-bin",
    "--performance-schema=OFF",
    "--max-connections=2000",
    "--innodb-file-per-table=OFF",
    "--innodb-use-native-aio=OFF",
    "--loose-innodb-log-file-size=32M",
    "--loose-mysqlx=OFF",
];

/// MySQL lists lock waits in the Performance Schema.
const LOCK_WAITS: &[&str] = &["--performance-schema=ON"];

/// A MariaDB or MySQL server with an empty database named `app`. It is killed on drop.
#[derive(Debug)]
pub struct MySql {
    program: PathBuf,
    settings: Vec<String>,
    password: String,
    port: Port,
    process: Mutex<Option<Child>>,
    folder: Folder,
}

impl MySql {
    /// Settings that skip disk flushes. Commits still survive [`crash`](Self::crash).
    pub const NO_FLUSH: &[&str] = &["--innodb-flush-log-at-trx-commit=2", "--loose-debug-no-sync"];

    /// Locates the server binary. Uses [`MYSQL_BIN`](crate::MYSQL_BIN) if set, then `PATH` and the
    /// usual install locations.
    pub fn find() -> Result<PathBuf, Error> {
        let directory = env::var_os(crate::MYSQL_BIN).map(PathBuf::from);
        let found = NAMES.iter().find_map(|name| match &directory {
            Some(directory) => Some(directory.join(name)).filter(|path| path.is_file()),
            None => programs::find(name, LOCATIONS),
        });
        found.filter(|_| cfg!(unix)).ok_or_else(|| {
            Error::Missing(format!(
                "cannot find `mariadbd` or `mysqld`; install one, or set {}",
                crate::MYSQL_BIN
            ))
        })
    }

    /// Returns this process's shared server, or reports the calling test as skipped if none is
    /// installed.
    ///
    /// # Panics
    /// Panics if the server is installed but fails to start.
    pub fn shared() -> Option<&'static Self> {
        static SHARED: OnceLock<Result<MySql, Error>> = OnceLock::new();
        skip::found("mysql", Self::find())?;
        let server = SHARED.get_or_init(|| Self::start(&[Self::NO_FLUSH, LOCK_WAITS].concat()));
        assert!(server.is_ok(), "{server:?}");
        server.as_ref().ok()
    }

    /// Starts a server with extra command-line options.
    pub fn start(settings: &[&str]) -> Result<Self, Error> {
        let server = Self {
            program: Self::find()?,
            settings: settings.iter().map(|&it| it.to_owned()).collect(),
            password: random::password(),
            port: Port::free()?,
            process: Mutex::default(),
            folder: Folder::new(None)?,
        };
        server.initialize()?;
        server.start_again()?;
        Ok(server)
    }

    /// Returns the URL for a user with all privileges.
    pub fn url(&self) -> String {
        self.url_as("admin", &self.password)
    }

    /// Returns the URL for a user with only the `SELECT` privilege.
    pub fn read_only_url(&self) -> String {
        self.url_as("reader", &self.password)
    }

    /// Returns the URL for another user.
    pub fn url_as(&self, user: &str, password: &str) -> String {
        format!("mysql://{user}:{password}@127.0.0.1:{}/app", self.port.number())
    }

    /// Kills the server.
    pub fn crash(&self) -> Result<(), Error> {
        if let Some(mut process) = self.process().take() {
            process.kill().and_then(|()| process.wait()).map_err(Error::io("kill MySQL"))?;
        }
        Ok(())
    }

    /// Starts a stopped server with the same data and port.
    pub fn start_again(&self) -> Result<(), Error> {
        let mut command = self.command(&self.program)?;
        if account::is_root()? {
            command.arg("--user=root");
        }
        command
            .arg("--bind-address=127.0.0.1")
            .arg(format!("--port={}", self.port.number()))
            .arg(self.path_option("socket", "socket"))
            .arg(self.path_option("pid-file", "pid"))
            .arg(self.path_option("init-file", "init.sql"));
        let mut process = self.process();
        let process = process.insert(self.spawn(&mut command)?);
        let began = Instant::now();
        while !self.sends_handshake() {
            if !matches!(process.try_wait(), Ok(None)) || began.elapsed() > START_TIMEOUT {
                return Err(self.failure("start MySQL"));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn initialize(&self) -> Result<(), Error> {
        let mut process = self.spawn(&mut self.initializer()?)?;
        if !process.wait().is_ok_and(|status| status.success()) {
            return Err(self.failure("initialize MySQL"));
        }
        let sql = format!(
            "CREATE DATABASE IF NOT EXISTS app;\n\
             CREATE USER IF NOT EXISTS admin IDENTIFIED BY '{password}';\n\
             GRANT ALL ON *.* TO admin WITH GRANT OPTION;\n\
             CREATE USER IF NOT EXISTS reader IDENTIFIED BY '{password}';\n\
             GRANT SELECT ON app.* TO reader;\n",
            password = self.password
        );
        self.folder.write("init.sql", &sql, None).map(drop)
    }

    /// Returns the command that creates the system tables.
    fn initializer(&self) -> Result<Command, Error> {
        let version =
            programs::run(Command::new(&self.program).args(["--no-defaults", "--version"]))?;
        if !version.contains("MariaDB") {
            let mut command = self.command(&self.program)?;
            // MySQL 8.0 can't create its system tables if the test's settings disable autocommit.
            command.args(["--initialize", "--autocommit=1"]);
            return Ok(command);
        }
        let sibling = self.program.with_file_name("../bin/mariadb-install-db");
        let installer = sibling.canonicalize().unwrap_or_else(|_| "mariadb-install-db".into());
        let mut command = self.command(&installer)?;
        command.arg("--skip-test-db").args(Self::NO_FLUSH);
        Ok(command)
    }

    fn spawn(&self, command: &mut Command) -> Result<Child, Error> {
        let log = self.folder.path().join(LOG);
        let log = File::create(&log).map_err(Error::at("create", &log))?;
        command.stdin(Stdio::null()).stdout(Stdio::null());
        self.folder.spawn("mysql", command.stderr(log))
    }

    fn failure(&self, operation: &str) -> Error {
        let log = fs::read_to_string(self.folder.path().join(LOG));
        Error::failed(operation, log.unwrap_or_default())
    }

    fn command(&self, program: &Path) -> Result<Command, Error> {
        // A starting server deletes the temporary tables it finds, so it needs its own directory.
        let temporary = self.folder.path().join("tmp");
        fs::create_dir_all(&temporary).map_err(Error::at("create", &temporary))?;
        let mut command = Command::new(program);
        command
            .arg("--no-defaults")
            .arg(self.path_option("datadir", "data"))
            .arg(self.path_option("tmpdir", "tmp"))
            .args(SETTINGS)
            .args(&self.settings);
        Ok(command)
    }

    fn path_option(&self, option: &str, file: &str) -> String {
        format!("--{option}={}", self.folder.path().join(file).display())
    }

    /// The port opens before the server is ready, so wait for its first byte.
    fn sends_handshake(&self) -> bool {
        let read =
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.port.number())).and_then(|mut stream| {
                stream.set_read_timeout(Some(Duration::from_secs(1)))?;
                stream.read_exact(&mut [0])
            });
        read.is_ok()
    }

    fn process(&self) -> MutexGuard<'_, Option<Child>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for MySql {
    fn drop(&mut self) {
        drop(self.crash());
    }
}
