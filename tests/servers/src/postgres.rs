//! A private Postgres server.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::account::Account;
use crate::binaries::Binaries;
use crate::error::Error;
use crate::folder::{self, Folder};
use crate::port::Port;
use crate::programs::{self, children, signal, wait_for_exit};
use crate::template::Template;

/// Timeout for starting or stopping a server.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The polling interval while a server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of ports to try, since another process may bind a port before we do.
const PORT_ATTEMPTS: usize = 5;

/// Default settings, which tests can override.
const SETTINGS: &[(&str, &str)] = &[
    ("listen_addresses", "127.0.0.1"),
    // Tests crash processes but never the OS, so unsynced writes survive. Syncing would only slow
    // the tests down.
    ("fsync", "off"),
    // Keep this small because each new session maps the buffers it touches and dropping a table
    // scans them all.
    ("shared_buffers", "16MB"),
    ("wal_level", "replica"),
    ("max_wal_senders", "10"),
    ("max_prepared_transactions", "10"),
    // Use files in the data directory, so that a crash doesn't leak shared memory.
    ("dynamic_shared_memory_type", "mmap"),
    ("log_line_prefix", "%m [%p] %q%a "),
    ("timezone", "UTC"),
    // These servers don't replace an earlier one, so a new schema doesn't need to wait for clients
    // to reconnect.
    ("coordinator.reconnect_grace", "0"),
];

/// How to stop a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Terminates sessions and shuts down cleanly.
    Fast,
    /// Aborts sessions and exits, so the next start runs crash recovery.
    Immediate,
}

/// A private server listening on 127.0.0.1 and a Unix socket. Dropping it stops the server and
/// removes its files.
#[derive(Debug)]
pub struct Postgres {
    process: Option<Child>,
    frozen: bool,
    port: u16,
    /// Keeps the port reserved while the server is stopped.
    reserved: Option<Port>,
    binaries: Binaries,
    account: Option<Account>,
    password: String,
    folder: Folder,
}

impl Postgres {
    /// Starts a server from a copy of `template`, with extra `postgresql.conf` settings.
    pub fn start(template: &Template, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let (binaries, account) = (&template.binaries, template.account.as_ref());
        let mut server = Self::prepare(binaries, account, &template.password)?;
        let data = server.data();
        folder::copy(&template.data(), &data, server.account.as_ref())?;
        server.first_start(settings)?;
        Ok(server)
    }

    /// Starts a standby from a base backup of `primary`. The standby streams from `port` on
    /// 127.0.0.1, and its `application_name` is `standby`. The port can belong to the primary or to
    /// a proxy.
    pub fn standby_of(primary: &Self, port: u16, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let (binaries, account) = (&primary.binaries, primary.account.as_ref());
        let mut server = Self::prepare(binaries, account, &primary.password)?;
        let mut command = server.command("pg_basebackup");
        command.env("PGPASSWORD", &server.password);
        command.args(["--host=127.0.0.1", "--username=postgres"]);
        command.arg(format!("--port={}", primary.port));
        command.arg("--pgdata").arg(server.data());
        command.args(["--checkpoint=fast", "--wal-method=stream", "--no-sync"]);
        programs::run(&mut command)?;
        let account = server.account.as_ref();
        server.folder.write("data/standby.signal", "", account)?;
        let stream = format!(
            "host=127.0.0.1 port={port} user=postgres password={} application_name=standby",
            server.password
        );
        let stream = [("primary_conninfo", stream.as_str()), ("hot_standby", "on")];
        server.first_start(&[&stream, settings].concat())?;
        Ok(server)
    }

    /// Creates the server's directory without starting it.
    fn prepare(
        binaries: &Binaries,
        account: Option<&Account>,
        password: &str,
    ) -> Result<Self, Error> {
        Ok(Self {
            process: None,
            frozen: false,
            port: 0,
            reserved: None,
            binaries: binaries.clone(),
            account: account.cloned(),
            password: password.to_owned(),
            folder: Folder::new(account)?,
        })
    }

    /// Returns a TCP URL for the `postgres` superuser and database.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// Returns the URL with a different port, such as a proxy's or a pooler's.
    pub fn url_at(&self, port: u16) -> String {
        let password = &self.password;
        format!("postgres://postgres:{password}@127.0.0.1:{port}/postgres")
    }

    /// Returns the Unix socket URL.
    pub fn socket_url(&self) -> String {
        let folder = self.folder.path().to_string_lossy().replace('/', "%2F");
        let (password, port) = (&self.password, self.port);
        format!("postgres://postgres:{password}@{folder}:{port}/postgres")
    }

    /// Returns the port, which stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Returns the superuser's password.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the server's binaries.
    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Returns the full log.
    pub fn log(&self) -> String {
        let read = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&read).into_owned()
    }

    /// Returns the postmaster's PID, if it is running.
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Appends settings to `postgresql.conf`. They take effect on the next start or reload.
    pub fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let file = self.data().join("postgresql.conf");
        let appended = OpenOptions::new().append(true).open(&file);
        let appended = appended.and_then(|mut file| file.write_all(lines(settings).as_bytes()));
        appended.map_err(Error::at("write", &file))
    }

    /// Writes a file, such as a certificate, key or `pg_hba.conf`, to the data directory with the
    /// permissions Postgres requires.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let name = format!("data/{name}");
        let account = self.account.as_ref();
        self.folder.write(&name, text, account).map(drop)
    }

    /// Reloads the configuration.
    pub fn reload(&self) -> Result<(), Error> {
        self.send("HUP")
    }

    /// Stops the server and waits for it to exit. Does nothing if it isn't running.
    pub fn stop(&mut self, how: Stop) -> Result<(), Error> {
        self.thaw()?;
        self.send(match how {
            Stop::Fast => "INT",
            Stop::Immediate => "QUIT",
        })?;
        let ended = match &mut self.process {
            None => return Ok(()),
            Some(process) => wait_for_exit(process, MAX_WAIT)?,
        };
        if !ended {
            let output = self.log_tail();
            self.crash()?;
            return Err(Error::failed(format!("stop the server ({how:?})"), output));
        }
        self.process = None;
        Ok(())
    }

    /// Kills all server processes to simulate a machine crash, except that the OS still closes
    /// client connections. Committed data survives.
    pub fn crash(&mut self) -> Result<(), Error> {
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        // Suspend the postmaster first, so that it cannot react to the death of its children.
        let first = process.id();
        signal("STOP", &[first])?;
        let mut all = children(first)?;
        all.push(first);
        signal("KILL", &all)?;
        process.wait().map_err(Error::io("wait for the server"))?;
        self.frozen = false;
        self.remove_runtime_state()
    }

    /// Kills one session's process, as the OOM killer does. The server then disconnects all other
    /// sessions and recovers.
    pub fn kill_session(&self, process: u32) -> Result<(), Error> {
        let ours = self.process().map_or(Ok(Vec::new()), children)?;
        if !ours.contains(&process) {
            let text = format!("process {process} does not belong to this server");
            return Err(Error::Missing(text));
        }
        signal("KILL", &[process])
    }

    /// Suspends all server processes, like a paused VM. Connections stay open but get no responses.
    pub fn freeze(&mut self) -> Result<(), Error> {
        self.frozen = true;
        self.send("STOP")?;
        let first = self.process().map_or(Ok(Vec::new()), children);
        signal("STOP", &first?)
    }

    /// Resumes the server after [`Postgres::freeze`].
    pub fn thaw(&mut self) -> Result<(), Error> {
        if !self.frozen {
            return Ok(());
        }
        self.frozen = false;
        let first = self.process().map_or(Ok(Vec::new()), children);
        signal("CONT", &first?)?;
        self.send("CONT")
    }

    /// Restarts a stopped server on the same port and waits until it accepts connections.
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

    /// Takes a snapshot of the data directory. The server must be stopped.
    pub fn copy(&self) -> Result<(), Error> {
        copy_folder(&self.data(), &self.copied())
    }

    /// Restores the snapshot taken by [`Postgres::copy`].
    pub fn put_back(&self) -> Result<(), Error> {
        let data = self.data();
        fs::remove_dir_all(&data).map_err(Error::at("remove", &data))?;
        copy_folder(&self.copied(), &data)
    }

    fn copied(&self) -> PathBuf {
        self.folder.path().join("copy")
    }

    /// Promotes this standby and waits for the promotion to complete.
    pub fn promote(&self) -> Result<(), Error> {
        let mut command = self.command("pg_ctl");
        command.args(["promote", "--wait", "--timeout", "60", "--pgdata"]);
        programs::run(command.arg(self.data())).map(drop)
    }

    /// Chooses a port and starts the server for the first time.
    fn first_start(&mut self, settings: &[(&str, &str)]) -> Result<(), Error> {
        self.set(SETTINGS)?;
        let folder = self.folder.path().display().to_string();
        self.set(&[("unix_socket_directories", &folder)])?;
        self.set(settings)?;
        for _ in 1..PORT_ATTEMPTS {
            self.port = self.reserved.insert(Port::free()?).number();
            self.set(&[("port", &self.port.to_string())])?;
            match self.start_again() {
                Err(Error::Failed { output, .. }) if port_was_taken(&output) => (),
                result => return result,
            }
        }
        self.start_again()
    }

    fn spawn(&self) -> Result<Child, Error> {
        let log = self.log_file();
        let log = OpenOptions::new().create(true).append(true).open(&log);
        let log = log.map_err(Error::io("open the server's log"))?;
        let errors = log.try_clone().map_err(Error::io("open the server's log"))?;
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data());
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        self.folder.spawn("postgres", &mut command)
    }

    /// Waits until the PID file shows that the server is accepting connections.
    fn await_ready(&self, process: &mut Child) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            if is_ready(&self.pid_file(), process.id()) {
                return Ok(());
            }
            let ended =
                process.try_wait().map_err(Error::io("check whether the server is running"))?;
            if ended.is_some() || started_at.elapsed() >= MAX_WAIT {
                let operation = "start the server";
                return Err(Error::failed(operation, self.log_tail()));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Simulates a reboot by removing the PID file and the shared memory segment, which Postgres
    /// uses to detect another server on the same data directory.
    fn remove_runtime_state(&self) -> Result<(), Error> {
        let file = self.pid_file();
        let segment = fs::read_to_string(&file).ok();
        if let Some(id) = segment.as_deref().and_then(memory_segment) {
            // This fails if the segment has already been removed, which is fine.
            drop(programs::run(Command::new("ipcrm").args(["-m", id])));
        }
        match fs::remove_file(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::at("remove", &file)(error))
            }
            _ => Ok(()),
        }
    }

    fn send(&self, name: &str) -> Result<(), Error> {
        self.process().map_or(Ok(()), |first| signal(name, &[first]))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = self.binaries.command(program);
        command.current_dir(self.folder.path());
        command.env("HOME", self.folder.path());
        Account::run(self.account.as_ref(), &mut command);
        command
    }

    fn pid_file(&self) -> PathBuf {
        self.data().join("postmaster.pid")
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

impl Drop for Postgres {
    fn drop(&mut self) {
        // The directory is about to be removed, so there is no need to flush data.
        if self.stop(Stop::Immediate).is_err() {
            drop(self.crash());
        }
    }
}

fn is_ready(file: &Path, process: u32) -> bool {
    let Ok(text) = fs::read_to_string(file) else {
        return false;
    };
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let ours = lines.first() == Some(&process.to_string().as_str());
    ours && matches!(lines.get(7), Some(&("ready" | "standby")))
}

/// Parses the shared memory segment's ID from the PID file.
fn memory_segment(text: &str) -> Option<&str> {
    text.lines().nth(6)?.split_whitespace().nth(1)
}

fn port_was_taken(output: &str) -> bool {
    output.contains("could not bind") || output.contains("could not create any TCP/IP sockets")
}

/// Formats settings for `postgresql.conf`.
pub(crate) fn lines(settings: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| {
        let value = value.replace('\\', "\\\\").replace('\'', "''");
        format!("{name} = '{value}'\n")
    };
    settings.iter().map(line).collect::<Vec<_>>().concat()
}

/// Copies a directory, preserving ownership and permissions because Postgres checks them.
fn copy_folder(from: &Path, to: &Path) -> Result<(), Error> {
    programs::run(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_values_are_escaped() {
        let quoted = lines(&[("a", r"it's \ here"), ("b", "1")]);
        assert_eq!(quoted, "a = 'it''s \\\\ here'\nb = '1'\n");
    }

    #[test]
    fn readiness_requires_a_matching_pid_and_status() {
        let folder = Folder::new(None).unwrap();
        let text = "17\n/data\n1\n5432\n/tmp\nlocalhost\n  123   456\nready   \n";
        let file = folder.write("pid", text, None).unwrap();
        assert!(is_ready(&file, 17));
        assert!(!is_ready(&file, 18));
        let starting = text.replace("ready", "starting");
        let file = folder.write("pid", &starting, None).unwrap();
        assert!(!is_ready(&file, 17));
        assert_eq!(memory_segment(text), Some("456"));
        assert_eq!(memory_segment("17\n/data\n"), None);
    }
}
