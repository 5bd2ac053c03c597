//! One private Redis or Valkey server: alone, a replica, a Sentinel, or a node of a cluster.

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
use crate::programs::{await_end, children, signal};
use crate::random;

/// How long a server may take to start, to stop, or to follow another.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The polling interval while a server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How many ports are tried, because another program may take a port in the meantime.
const PORTS: usize = 5;

/// The default settings. A test's own settings follow and override them. Persistence is off unless
/// requested.
const SETTINGS: &[(&str, &str)] = &[
    ("bind", "127.0.0.1"),
    ("daemonize", "no"),
    // Keep the folder in the command line, by which the cleaner recognises the process.
    ("set-proc-title", "no"),
];

/// The default settings of servers that hold data.
const OF_STORES: &[(&str, &str)] = &[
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
    /// A data server that is a node of a cluster.
    Node,
    /// A monitor of data servers.
    Sentinel,
}

/// A private server, on a port of 127.0.0.1. Dropping it stops it and removes its files.
#[derive(Debug)]
pub struct Redis {
    process: Option<Child>,
    frozen: bool,
    kind: Kind,
    port: u16,
    /// 0 without a certificate.
    tls_port: u16,
    /// Reserves the ports while the server is stopped.
    reserved: Vec<Port>,
    program: RedisProgram,
    password: String,
    folder: Folder,
}

impl Redis {
    /// Starts one, with settings as in `redis.conf`. It loses its data when it stops, unless
    /// `appendonly` is set. With a `tls-cert-file` it listens at a second port, for TLS.
    pub fn start(program: &RedisProgram, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let mut server = Self::prepare(program, Kind::Store, random::password())?;
        server.first_start(settings)?;
        Ok(server)
    }

    /// Starts a replica of the primary at `port` of 127.0.0.1, which is the primary's own or a
    /// proxy's, and waits until it has synchronised.
    pub fn replica_of(primary: &Self, port: u16, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let password = primary.password.clone();
        let mut server = Self::prepare(&primary.program, Kind::Store, password)?;
        let of = format!("127.0.0.1 {port}");
        server.first_start(&[&[("replicaof", of.as_str())], settings].concat())?;
        server.until("follow its primary", |connection| {
            Ok(connection
                .info("replication", "master_link_status")?
                .as_deref()
                == Some("up"))
        })?;
        Ok(server)
    }

    /// Creates the folder of a server that has not started yet.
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

    /// The URL of the unrestricted user, over TCP.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// The URL through another port of 127.0.0.1, such as a proxy's.
    pub fn url_at(&self, port: u16) -> String {
        match self.kind {
            Kind::Store | Kind::Node => format!("redis://:{}@127.0.0.1:{port}", self.password),
            Kind::Sentinel => format!("redis://127.0.0.1:{port}"),
        }
    }

    /// Its port on 127.0.0.1, which never changes.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port where it speaks TLS; 0 without a certificate.
    pub fn tls_port(&self) -> u16 {
        self.tls_port
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The password of the unrestricted user.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// The program that runs the server.
    pub fn program(&self) -> &RedisProgram {
        &self.program
    }

    /// The whole log.
    pub fn log(&self) -> String {
        let read = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&read).into_owned()
    }

    /// Its pid, if it runs.
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Adds settings, as in `redis.conf`. They take effect at the next start.
    pub fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let file = self.settings_file();
        let appended = OpenOptions::new().append(true).create(true).open(&file);
        let appended = appended.and_then(|mut file| file.write_all(lines(settings).as_bytes()));
        appended.map_err(Error::at("write", &file))
    }

    /// Connects as the unrestricted user.
    pub fn connection(&self) -> Result<RedisConnection, Error> {
        RedisConnection::to(&self.url())
    }

    /// Runs one command, which must succeed.
    pub fn ask(&self, command: &[&str]) -> Result<Reply, Error> {
        self.connection()?.ask(command)
    }

    /// Stops it as a service manager does, and waits for its end. Does nothing if it is not running.
    pub fn stop(&mut self) -> Result<(), Error> {
        self.thaw()?;
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        signal("TERM", &[process.id()])?;
        if !await_end(process, MAX_WAIT)? {
            let output = self.last_words();
            self.crash()?;
            return Err(Error::failed("stop the server", output));
        }
        self.process = None;
        Ok(())
    }

    /// Kills it, as `kill -9` does. The OS still closes the clients' connections.
    pub fn crash(&mut self) -> Result<(), Error> {
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        // Suspend it first. A child that exits after saving data for a replica is then not reaped,
        // and can still be signalled.
        let first = process.id();
        signal("STOP", &[first])?;
        let mut all = children(first)?;
        all.push(first);
        signal("KILL", &all)?;
        self.frozen = false;
        process.wait().map_err(Error::io("wait for the server"))?;
        Ok(())
    }

    /// Suspends it, like a suspended virtual machine: connections stay open, and nothing answers.
    pub fn freeze(&mut self) -> Result<(), Error> {
        let Some(process) = self.process() else {
            return Ok(());
        };
        self.frozen = true;
        signal("STOP", &[process])
    }

    /// Resumes it after [`Redis::freeze`].
    pub fn thaw(&mut self) -> Result<(), Error> {
        let frozen = std::mem::take(&mut self.frozen);
        match self.process() {
            Some(process) if frozen => signal("CONT", &[process]),
            _ => Ok(()),
        }
    }

    /// Starts it again, on the same port, and waits until it answers.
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

    /// Makes a replica a primary, with what it has received.
    pub fn promote(&self) -> Result<(), Error> {
        self.ask(&["REPLICAOF", "NO", "ONE"]).map(drop)
    }

    /// Waits until the condition holds.
    pub fn until(
        &self,
        what: &str,
        mut is_so: impl FnMut(&mut RedisConnection) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        let mut connection = self.connection()?;
        while !is_so(&mut connection)? {
            if began.elapsed() >= MAX_WAIT {
                return Err(Error::failed(what, self.last_words()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Chooses a port and starts for the first time.
    fn first_start(&mut self, settings: &[(&str, &str)]) -> Result<(), Error> {
        self.set(SETTINGS)?;
        let folder = self.folder.path().display().to_string();
        let pid_file = format!("{folder}/redis.pid");
        self.set(&[("pidfile", &pid_file), ("dir", &format!("{folder}/data"))])?;
        if self.kind != Kind::Sentinel {
            self.set(OF_STORES)?;
            let password = self.password.as_str();
            self.set(&[("requirepass", password), ("masterauth", password)])?;
            self.set(self.program.own_settings())?;
        }
        self.set(settings)?;
        let speaks_tls = settings.iter().any(|(name, _)| *name == "tls-cert-file");
        for _ in 1..PORTS {
            self.choose_ports(speaks_tls)?;
            match self.start_again() {
                Err(Error::Failed { output, .. }) if port_was_taken(&output) => (),
                result => return result,
            }
        }
        self.choose_ports(speaks_tls)?;
        self.start_again()
    }

    fn choose_ports(&mut self, speaks_tls: bool) -> Result<(), Error> {
        self.port = self.reserve_port()?;
        self.set(&[("port", &self.port.to_string())])?;
        if speaks_tls {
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
        let errors = log
            .try_clone()
            .map_err(Error::io("open the server's log"))?;
        let mut command = Command::new(self.program.path());
        command.current_dir(self.folder.path()).env("LC_ALL", "C");
        command.arg(self.settings_file());
        if self.kind == Kind::Sentinel {
            command.arg("--sentinel");
        }
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        os::detach(&mut command);
        command.spawn().map_err(Error::io("start the server"))
    }

    /// Waits until the new process answers.
    fn await_ready(&self, process: &mut Child) -> Result<(), Error> {
        let began = Instant::now();
        let doing = "start a server that takes clients";
        loop {
            let ended = process
                .try_wait()
                .map_err(Error::io("look at the server"))?;
            if ended.is_some() || began.elapsed() >= MAX_WAIT {
                return Err(Error::failed(doing, self.last_words()));
            }
            // Another server at this port would have a different password.
            if self.ask(&["PING"]).is_ok() && self.is_of(process.id()) {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether the server that answers at our port is `process`.
    fn is_of(&self, process: u32) -> bool {
        let output = self
            .connection()
            .and_then(|mut connection| connection.info("server", "process_id"));
        output.is_ok_and(|output| output == Some(process.to_string()))
    }

    fn settings_file(&self) -> PathBuf {
        self.folder.path().join("server.conf")
    }

    fn log_file(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// The end of its log.
    fn last_words(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The folder is removed too, so the data need not be saved. A server that cannot be killed
        // now is left to the folder's cleaner.
        drop(self.crash());
    }
}

fn port_was_taken(output: &str) -> bool {
    output.contains("Address already in use") || output.contains("Failed listening on port")
}

/// Settings as lines of `redis.conf`. A value of several words is several arguments, and an empty one
/// is an empty argument.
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
    fn settings_are_written_as_the_server_reads_them() {
        let written = lines(&[("save", ""), ("replicaof", "127.0.0.1 17")]);
        assert_eq!(written, "save \"\"\nreplicaof 127.0.0.1 17\n");
    }

    #[test]
    fn another_port_is_tried_only_where_the_port_was_taken() {
        assert!(port_was_taken(
            "Warning: Could not create server TCP listening socket 127.0.0.1:1: bind: Address already in use"
        ));
        assert!(!port_was_taken("FATAL CONFIG FILE ERROR"));
    }
}
