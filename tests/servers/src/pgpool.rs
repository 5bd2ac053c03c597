//! A private Pgpool-II in front of a primary and a standby.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::account::Account;
use crate::error::Error;
use crate::folder::Folder;
use crate::port::Port;
use crate::postgres::{Postgres, lines};
use crate::probe::accepts;
use crate::programs::{self, signal, wait_for_exit};

/// Timeout for starting or stopping.
const MAX_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Every read that Pgpool-II may balance goes to the standby, and every result that it may cache is
/// cached. With these last two settings, neither a comment nor a function call prevents balancing.
const SETTINGS: &[(&str, &str)] = &[
    ("backend_clustering_mode", "streaming_replication"),
    ("listen_addresses", "127.0.0.1"),
    ("pcp_listen_addresses", ""),
    ("backend_hostname0", "127.0.0.1"),
    ("backend_hostname1", "127.0.0.1"),
    ("backend_weight0", "0"),
    ("backend_weight1", "1"),
    ("sr_check_user", "postgres"),
    ("max_pool", "1"),
    ("failover_on_backend_shutdown", "on"),
    ("memory_cache_enabled", "on"),
    // Otherwise the cache also holds Pgpool-II's own catalog queries.
    ("enable_shared_relcache", "off"),
    ("allow_sql_comments", "on"),
    ("write_function_list", "nextval,setval"),
];

/// Pgpool-II with a standby that has stopped replaying. Dropping this stops both.
#[derive(Debug)]
pub struct Pgpool {
    process: Child,
    standby: Postgres,
    port: Port,
    folder: Folder,
}

impl Pgpool {
    /// Returns the path of the `pgpool` program.
    pub fn find() -> Result<PathBuf, Error> {
        programs::find("pgpool", &["/usr/sbin", "/usr/local/sbin"])
            .ok_or_else(|| Error::Missing("`pgpool` is not installed".to_owned()))
    }

    /// Starts a standby of `primary`, and Pgpool-II in front of both.
    pub fn start(program: &Path, primary: &Postgres) -> Result<Self, Error> {
        let lagging = [("recovery_min_apply_delay", "1h"), ("log_statement", "all")];
        let standby = Postgres::standby_of(primary, primary.port(), &lagging)?;
        let account = Account::for_servers()?;
        let account = account.as_ref();
        let folder = Folder::new(account)?;
        let port = Port::free()?;
        let path = folder.path().display().to_string();
        let settings = lines(&[
            ("port", &port.number().to_string()),
            ("backend_port0", &primary.port().to_string()),
            ("backend_port1", &standby.port().to_string()),
            ("sr_check_password", primary.password()),
            ("socket_dir", &path),
            ("unix_socket_directories", &path),
            ("pcp_socket_dir", &path),
            ("logdir", &path),
            ("memqcache_oiddir", &format!("{path}/oids")),
            ("pid_file_name", &format!("{path}/pid")),
        ]);
        let settings = folder.write("pgpool.conf", &(lines(SETTINGS) + &settings), account)?;
        let users = format!("postgres:TEXT{}\n", primary.password());
        folder.write("pool_passwd", &users, account)?;
        let administrators = folder.write("pcp.conf", "", account)?;
        let log = File::create(folder.path().join("log"));
        let log = log.map_err(Error::io("create Pgpool-II's log"))?;

        let mut command = Command::new(program);
        command.args(["-n", "-f"]).arg(settings);
        command.arg("-F").arg(administrators);
        command.current_dir(folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        Account::run(account, &mut command);
        let mut pgpool =
            Self { process: folder.spawn("pgpool", &mut command)?, standby, port, folder };
        pgpool.await_ready()?;
        Ok(pgpool)
    }

    /// Returns a URL for the `postgres` superuser and database.
    pub fn url(&self) -> String {
        self.standby.url_at(self.port.number())
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// Returns the statements that the standby has run for an `application_name`, except for the
    /// one that Pgpool-II sends when a client disconnects.
    pub fn statements_on_standby(&self, application: &str) -> Vec<String> {
        let prefix = format!("] {application} LOG:");
        self.standby
            .log()
            .lines()
            .filter(|line| line.contains(&prefix) && !line.contains("DISCARD ALL"))
            .map(str::to_owned)
            .collect()
    }

    /// Returns what the query cache holds and has served, as `entries|hits`.
    pub fn cache_usage(&self) -> Result<String, Error> {
        let mut psql = self.standby.binaries().command("psql");
        psql.args(["-XAt", "-d", &self.url(), "-c", "show pool_cache"]);
        let output = programs::run(&mut psql)?;
        match output.split('|').collect::<Vec<_>>()[..] {
            [hits, _, _, _, _, entries, ..] => Ok(format!("{entries}|{hits}")),
            _ => Err(Error::failed("read the cache's statistics", &output)),
        }
    }

    fn await_ready(&mut self) -> Result<(), Error> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.port.number()));
        let started_at = Instant::now();
        while !accepts(address) {
            if wait_for_exit(&mut self.process, POLL_INTERVAL)? || started_at.elapsed() >= MAX_WAIT
            {
                return Err(Error::failed("start Pgpool-II", self.log()));
            }
        }
        Ok(())
    }
}

impl Drop for Pgpool {
    fn drop(&mut self) {
        // Killing the main process would leave its children running.
        if matches!(self.process.try_wait(), Ok(None)) {
            drop(signal("QUIT", &[self.process.id()]));
            drop(wait_for_exit(&mut self.process, MAX_WAIT));
        }
    }
}
