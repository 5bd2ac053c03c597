//! A private Redis or Valkey process, running as a standalone server, replica, Sentinel or cluster
//! node.

mod cluster;
mod connection;
mod program;
mod reply;
mod sentinel;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

pub use cluster::{in_a_cluster, replica_in_a_cluster, slots};
pub use connection::RedisConnection;
pub use program::{OLDEST, RedisProgram};
pub use reply::Reply;
pub use sentinel::{SENTINEL_NAME, sentinel};

use crate::error::Error;
use crate::folder::Folder;
use crate::os;
use crate::port::Port;
use crate::programs::{children, signal, wait_for_exit};
use crate::random;

/// Timeout for starting, stopping or synchronizing a server.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The polling interval while a server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of ports to try, since another process may bind a port before we do.
const PORT_ATTEMPTS: usize = 5;

/// Default settings, which tests can override.
const SETTINGS: &[(&str, &str)] = &[
    ("bind", "127.0.0.1"),
    ("daemonize", "no"),
    // The cleaner identifies the process by the directory in its command line.
    ("set-proc-title", "no"),
];

/// Default settings for data servers. Persistence is off.
const STORE_SETTINGS: &[(&str, &str)] = &[
    ("save", ""),
    ("appendonly", "no"),
    ("repl-diskless-sync", "yes"),
    ("repl-diskless-sync-delay", "0"),
];

/// The role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A data server.
    Store,
    /// A data server in a cluster.
    Node,
    Sentinel,
}

/// A private server listening on 127.0.0.1. Dropping it stops the server and removes its files.
#[derive(Debug)]
pub struct Redis {
    process: Option<Child>,
    frozen: bool,
    kind: Kind,
    port: u16,
    /// Zero if no certificate is configured.
    tls_port: u16,
    /// Keeps the ports reserved while the server is stopped.
    reserved: Vec<Port>,
    program: RedisProgram,
    password: String,
    folder: Folder,
}

impl Redis {
    /// Starts a server with extra `redis.conf` settings. Persistence is off unless you set
    /// `appendonly`. Setting `tls-cert-file` opens a second port for TLS.
    pub fn start(program: &RedisProgram, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let mut server = Self::prepare(program, Kind::Store, random::password())?;
        server.first_start(settings)?;
        Ok(server)
    }

    /// Starts a replica and waits for its initial sync. The replica connects to `port` on
    /// 127.0.0.1. The port can belong to the primary or to a proxy in front of it.
    pub fn replica_of(primary: &Self, port: u16, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let password = primary.password.clone();
        let mut server = Self::prepare(&primary.program, Kind::Store, password)?;
        let of = format!("127.0.0.1 {port}");
        server.first_start(&[&[("replicaof", of.as_str())], settings].concat())?;
        server.until("sync with the primary", |connection| {
            Ok(connection.info("replication", "master_link_status")?.as_deref() == Some("up"))
        })?;
        Ok(server)
    }

    /// Creates the server's directory without starting it.
    fn prepare(program: &RedisProgram, kind: Kind, password: String) -> Result<Self, Error> {
        let folder = Folder::new(None)?;
        let data = folder.path().join("data");
        os::create_private(&data).map_err(Error::at("create", &data))?;
        Ok(Self {
            process: None,
            frozen: false,
            kind,
            port: 0,
            tls_port: 0,
            reserved: Vec::new(),
            program: program.clone(),
            password,
            folder,
        })
    }

    /// Returns a TCP URL for the default user, which has all permissions.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// Returns the URL with a different port, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        match self.kind {
            Kind::Store | Kind::Node => format!("redis://:{}@127.0.0.1:{port}", self.password),
            Kind::Sentinel => format!("redis://127.0.0.1:{port}"),
        }
    }

    /// Returns the port, which stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the TLS port, or 0 if no certificate is configured.
    pub fn tls_port(&self) -> u16 {
        self.tls_port
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Returns the default user's password.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the server's binary.
    pub fn program(&self) -> &RedisProgram {
        &self.program
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        let read = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&read).into_owned()
    }

    /// Returns the server's PID, if it is running.
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Appends settings to `redis.conf`. They take effect on the next start.
    pub fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let file = self.settings_file();
        let appended = OpenOptions::new().append(true).create(true).open(&file);
        let appended = appended.and_then(|mut file| file.write_all(lines(settings).as_bytes()));
        appended.map_err(Error::at("write", &file))
    }

    /// Connects as the default user.
    pub fn connection(&self) -> Result<RedisConnection, Error> {
        RedisConnection::to(&self.url())
    }

    /// Runs a command. An error reply is returned as `Err`.
    pub fn ask(&self, command: &[&str]) -> Result<Reply, Error> {
        self.connection()?.ask(command)
    }

    /// Sends `SIGTERM` and waits for the server to exit. Does nothing if it isn't running.
    pub fn stop(&mut self) -> Result<(), Error> {
        self.thaw()?;
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        signal("TERM", &[process.id()])?;
        if !wait_for_exit(process, MAX_WAIT)? {
            let output = self.log_tail();
            self.crash()?;
            return Err(Error::failed("stop the server", output));
        }
        self.process = None;
        Ok(())
    }

    /// Sends `SIGKILL`. The OS still closes client connections.
    pub fn crash(&mut self) -> Result<(), Error> {
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        // Suspend the server first so that it can't reap its children before we signal them. For
        // example, a child may be saving data for a replica.
        let first = process.id();
        signal("STOP", &[first])?;
        let mut all = children(first)?;
        all.push(first);
        signal("KILL", &all)?;
        self.frozen = false;
        process.wait().map_err(Error::io("wait for the server"))?;
        Ok(())
    }

    /// Suspends the server, like a paused VM. Connections stay open but get no responses.
    pub fn freeze(&mut self) -> Result<(), Error> {
        let Some(process) = self.process() else {
            return Ok(());
        };
        self.frozen = true;
        signal("STOP", &[process])
    }

    /// Resumes the server after [`Redis::freeze`].
    pub fn thaw(&mut self) -> Result<(), Error> {
        let frozen = std::mem::take(&mut self.frozen);
        match self.process() {
            Some(process) if frozen => signal("CONT", &[process]),
            _ => Ok(()),
        }
    }

    /// Restarts a stopped server on the same port and waits until it responds.
    pub fn start_again(&mut self) -> Result<(), Error> {
        if self.process.is_some() {
            return Ok(());
        }
        let mut process = self.spawn()?;
        match self.await_ready(&mut process) {
            Ok(()) => {
                self.process = Some(process);
                Ok(())
            }
            Err(error) => {
                drop(process.kill());
                drop(process.wait());
                Err(error)
            }
        }
    }

    /// Promotes this replica without waiting for it to catch up.
    pub fn promote(&self) -> Result<(), Error> {
        self.ask(&["REPLICAOF", "NO", "ONE"]).map(drop)
    }

    /// Waits until the condition holds.
    pub fn until(
        &self,
        what: &str,
        mut condition: impl FnMut(&mut RedisConnection) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let started_at = Instant::now();
        let mut connection = self.connection()?;
        while !condition(&mut connection)? {
            if started_at.elapsed() >= MAX_WAIT {
                return Err(Error::failed(what, self.log_tail()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Chooses a port and starts the server for the first time.
    fn first_start(&mut self, settings: &[(&str, &str)]) -> Result<(), Error> {
        self.set(SETTINGS)?;
        let folder = self.folder.path().display().to_string();
        self.set(&[("dir", &format!("{folder}/data"))])?;
        if self.kind != Kind::Sentinel {
            self.set(STORE_SETTINGS)?;
            let password = self.password.as_str();
            self.set(&[("requirepass", password), ("masterauth", password)])?;
            self.set(self.program.version_settings())?;
        }
        self.set(settings)?;
        let uses_tls = settings.iter().any(|(name, _)| *name == "tls-cert-file");
        for _ in 1..PORT_ATTEMPTS {
            self.choose_ports(uses_tls)?;
            match self.start_again() {
                Err(Error::Failed { output, .. }) if port_was_taken(&output) => (),
                result => return result,
            }
        }
        self.choose_ports(uses_tls)?;
        self.start_again()
    }

    fn choose_ports(&mut self, uses_tls: bool) -> Result<(), Error> {
        self.port = self.reserve_port()?;
        self.set(&[("port", &self.port.to_string())])?;
        if uses_tls {
            self.tls_port = self.reserve_port()?;
            self.set(&[("tls-port", &self.tls_port.to_string())])?;
        }
        Ok(())
    }

    fn reserve_port(&mut self) -> Result<u16, Error> {
        let (port, cluster_bus) = match self.kind {
            Kind::Store | Kind::Sentinel => (Port::free()?, None),
            Kind::Node => cluster::free_ports().map(|(port, bus)| (port, Some(bus)))?,
        };
        let number = port.number();
        self.reserved.push(port);
        self.reserved.extend(cluster_bus);
        Ok(number)
    }

    fn spawn(&self) -> Result<Child, Error> {
        let log = self.log_file();
        let log = OpenOptions::new().create(true).append(true).open(&log);
        let log = log.map_err(Error::io("open the server's log"))?;
        let errors = log.try_clone().map_err(Error::io("open the server's log"))?;
        let mut command = Command::new(self.program.path());
        command.current_dir(self.folder.path()).env("LC_ALL", "C");
        command.arg(self.settings_file());
        if self.kind == Kind::Sentinel {
            command.arg("--sentinel");
        }
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        self.folder.spawn("redis", &mut command)
    }

    /// Waits until the new process responds.
    fn await_ready(&self, process: &mut Child) -> Result<(), Error> {
        let started_at = Instant::now();
        let operation = "start the server";
        loop {
            let ended =
                process.try_wait().map_err(Error::io("check whether the server is running"))?;
            if ended.is_some() || started_at.elapsed() >= MAX_WAIT {
                return Err(Error::failed(operation, self.log_tail()));
            }
            // Another server on this port would have a different password.
            if self.ask(&["PING"]).is_ok() && self.has_pid(process.id()) {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns whether the server listening on our port has the given PID.
    fn has_pid(&self, process: u32) -> bool {
        let output =
            self.connection().and_then(|mut connection| connection.info("server", "process_id"));
        output.is_ok_and(|output| output == Some(process.to_string()))
    }

    fn settings_file(&self) -> PathBuf {
        self.folder.path().join("server.conf")
    }

    fn log_file(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// Returns the last ten lines of the log.
    fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The directory is about to be removed, so there is no need to save data.
        drop(self.crash());
    }
}

fn port_was_taken(output: &str) -> bool {
    output.contains("Address already in use") || output.contains("Failed listening on port")
}

/// Formats settings for `redis.conf`. Each word in a value becomes a separate argument, and an
/// empty value becomes `""`.
fn lines(settings: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| match *value {
        "" => format!("{name} \"\"\n"),
        value => format!("{name} {value}\n"),
    };
    settings.iter().map(line).collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_empty_and_multi_word_settings() {
        let written = lines(&[("save", ""), ("replicaof", "127.0.0.1 17")]);
        assert_eq!(written, "save \"\"\nreplicaof 127.0.0.1 17\n");
    }

    #[test]
    fn only_port_conflicts_are_retried() {
        assert!(port_was_taken(
            "Warning: Could not create server TCP listening socket 127.0.0.1:1: bind: Address already in use"
        ));
        assert!(!port_was_taken("FATAL CONFIG FILE ERROR"));
    }
}
