//! One private Postgres server.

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
use crate::os;
use crate::port::Port;
use crate::programs::{self, await_end, children, signal};
use crate::template::Template;

/// How long a server may take to start, to stop, or to be promoted.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The polling interval while a server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How many ports are tried, because another program may take a port in the meantime.
const PORTS: usize = 5;

/// The default settings. A test's own settings follow and override them.
const SETTINGS: &[(&str, &str)] = &[
    ("listen_addresses", "127.0.0.1"),
    // Tests crash processes, never the OS, which keeps all that they wrote. Syncing would only slow
    // the tests down.
    ("fsync", "off"),
    // Kept small: each new session maps the buffers that it touches, and each dropped table scans
    // them all.
    ("shared_buffers", "16MB"),
    ("wal_level", "replica"),
    ("max_wal_senders", "10"),
    ("max_prepared_transactions", "10"),
    // In the folder, so that nothing is left in shared memory after a crash.
    ("dynamic_shared_memory_type", "mmap"),
    ("log_line_prefix", "%m [%p] %q%a "),
    ("timezone", "UTC"),
    // These servers replace no other, so a new schema needn't wait for its processes.
    ("coordinator.reconnect_grace", "0"),
];

/// How to stop a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Sessions are ended, and all is written.
    Fast,
    /// Sessions are cut off, and the next start recovers.
    Immediate,
}

/// A private server, on a port of 127.0.0.1 and on a Unix socket. Dropping it stops it and removes
/// its files.
#[derive(Debug)]
pub struct Postgres {
    process: Option<Child>,
    frozen: bool,
    port: u16,
    /// Reserves the port while the server is stopped.
    reserved: Option<Port>,
    binaries: Binaries,
    account: Option<Account>,
    password: String,
    folder: Folder,
}

impl Postgres {
    /// Starts one on a copy of the template, with settings as in `postgresql.conf`.
    pub fn start(template: &Template, settings: &[(&str, &str)]) -> Result<Self, Error> {
        let (binaries, account) = (&template.binaries, template.account.as_ref());
        let mut server = Self::prepare(binaries, account, &template.password)?;
        let data = server.data();
        folder::copy(&template.data(), &data, server.account.as_ref())?;
        server.first_start(settings)?;
        Ok(server)
    }

    /// Starts one that follows a primary: a backup of it, which streams from that port of
    /// 127.0.0.1, the primary's own or a proxy's. Its `application_name` is `standby`.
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

    /// Creates the folder of a server that has not started yet.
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

    /// The URL of the superuser `postgres`, for the database `postgres`, over TCP.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// The URL through another port of 127.0.0.1, such as a proxy's or a pooler's.
    pub fn url_at(&self, port: u16) -> String {
        let password = &self.password;
        format!("postgres://postgres:{password}@127.0.0.1:{port}/postgres")
    }

    /// The URL over the Unix socket.
    pub fn socket_url(&self) -> String {
        let folder = self.folder.path().to_string_lossy().replace('/', "%2F");
        let (password, port) = (&self.password, self.port);
        format!("postgres://postgres:{password}@{folder}:{port}/postgres")
    }

    /// Its port on 127.0.0.1, which never changes.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The password of `postgres`.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// The programs that run the server.
    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The whole log.
    pub fn log(&self) -> String {
        let read = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&read).into_owned()
    }

    /// The pid of the postmaster, if it runs.
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Adds settings, as in `postgresql.conf`. They take effect at the next start or reload.
    pub fn set(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let file = self.data().join("postgresql.conf");
        let appended = OpenOptions::new().append(true).open(&file);
        let appended = appended.and_then(|mut file| file.write_all(lines(settings).as_bytes()));
        appended.map_err(Error::at("write", &file))
    }

    /// Writes a file into the data directory, with the permissions that the server requires: a
    /// certificate, a key, or `pg_hba.conf`.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let name = format!("data/{name}");
        let account = self.account.as_ref();
        self.folder.write(&name, text, account).map(drop)
    }

    /// Makes it read its settings again.
    pub fn reload(&self) -> Result<(), Error> {
        self.send("HUP")
    }

    /// Stops it, and waits for its end. Does nothing if it is not running.
    pub fn stop(&mut self, how: Stop) -> Result<(), Error> {
        self.thaw()?;
        self.send(match how {
            Stop::Fast => "INT",
            Stop::Immediate => "QUIT",
        })?;
        let ended = match &mut self.process {
            None => return Ok(()),
            Some(process) => await_end(process, MAX_WAIT)?,
        };
        if !ended {
            let output = self.last_words();
            self.crash()?;
            return Err(Error::failed(format!("stop the server ({how:?})"), output));
        }
        self.process = None;
        Ok(())
    }

    /// Kills all its processes at once, as a machine crash would, except that the OS still closes
    /// the clients' connections. Committed data is there after the next start.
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
        self.forget_memory()
    }

    /// Kills one session's process, as the OOM killer does. The server then disconnects all other
    /// sessions and recovers.
    pub fn kill_session(&self, process: u32) -> Result<(), Error> {
        let ours = self.process().map_or(Ok(Vec::new()), children)?;
        if !ours.contains(&process) {
            let text = format!("process {process} is none of this server's");
            return Err(Error::Missing(text));
        }
        signal("KILL", &[process])
    }

    /// Suspends all its processes, like a suspended virtual machine: connections stay open, and
    /// nothing answers.
    pub fn freeze(&mut self) -> Result<(), Error> {
        self.frozen = true;
        self.send("STOP")?;
        let first = self.process().map_or(Ok(Vec::new()), children);
        signal("STOP", &first?)
    }

    /// Resumes it after [`Postgres::freeze`].
    pub fn thaw(&mut self) -> Result<(), Error> {
        if !self.frozen {
            return Ok(());
        }
        self.frozen = false;
        let first = self.process().map_or(Ok(Vec::new()), children);
        signal("CONT", &first?)?;
        self.send("CONT")
    }

    /// Starts it again, on the same port, and waits until it accepts clients.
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

    /// Copies the data directory of the stopped server, as a backup or a disk snapshot does.
    pub fn copy(&self) -> Result<(), Error> {
        copy_folder(&self.data(), &self.copied())
    }

    /// Replaces its data by that copy.
    pub fn put_back(&self) -> Result<(), Error> {
        let data = self.data();
        fs::remove_dir_all(&data).map_err(Error::at("remove", &data))?;
        copy_folder(&self.copied(), &data)
    }

    fn copied(&self) -> PathBuf {
        self.folder.path().join("copy")
    }

    /// Makes a standby a primary, and waits until it is.
    pub fn promote(&self) -> Result<(), Error> {
        let mut command = self.command("pg_ctl");
        command.args(["promote", "--wait", "--timeout", "60", "--pgdata"]);
        programs::run(command.arg(self.data())).map(drop)
    }

    /// Chooses a port and starts for the first time.
    fn first_start(&mut self, settings: &[(&str, &str)]) -> Result<(), Error> {
        self.set(SETTINGS)?;
        let folder = self.folder.path().display().to_string();
        self.set(&[("unix_socket_directories", &folder)])?;
        self.set(settings)?;
        for _ in 1..PORTS {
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
        let errors = log
            .try_clone()
            .map_err(Error::io("open the server's log"))?;
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data());
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        os::detach(&mut command);
        command.spawn().map_err(Error::io("start the server"))
    }

    /// Waits until the status in the pid file says that the server accepts clients.
    fn await_ready(&self, process: &mut Child) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            if is_ready(&self.pid_file(), process.id()) {
                return Ok(());
            }
            let ended = process
                .try_wait()
                .map_err(Error::io("look at the server"))?;
            if ended.is_some() || began.elapsed() >= MAX_WAIT {
                let doing = "start a server that takes clients";
                return Err(Error::failed(doing, self.last_words()));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Removes the state that only a reboot would remove: the pid file, and the shared memory
    /// segment by which a server detects that another one uses its data.
    fn forget_memory(&self) -> Result<(), Error> {
        let file = self.pid_file();
        let segment = fs::read_to_string(&file).ok();
        if let Some(id) = segment.as_deref().and_then(memory_segment) {
            // Gone already if the last process that used it has removed it.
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
        self.process()
            .map_or(Ok(()), |first| signal(name, &[first]))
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

    /// The end of its log.
    fn last_words(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // The folder is removed too, so the data need not be flushed. A server that cannot be
        // stopped now is left to the folder's cleaner.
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

/// Parses the id of the shared memory segment from the pid file.
fn memory_segment(text: &str) -> Option<&str> {
    text.lines().nth(6)?.split_whitespace().nth(1)
}

fn port_was_taken(output: &str) -> bool {
    output.contains("could not bind") || output.contains("could not create any TCP/IP sockets")
}

/// Settings as lines of `postgresql.conf`.
fn lines(settings: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| {
        let value = value.replace('\\', "\\\\").replace('\'', "''");
        format!("{name} = '{value}'\n")
    };
    settings.iter().map(line).collect::<Vec<_>>().concat()
}

/// Copies a folder with its owners and permissions, which the server checks.
fn copy_folder(from: &Path, to: &Path) -> Result<(), Error> {
    programs::run(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_as_the_server_reads_them() {
        let quoted = lines(&[("a", r"it's \ here"), ("b", "1")]);
        assert_eq!(quoted, "a = 'it''s \\\\ here'\nb = '1'\n");
    }

    #[test]
    fn a_server_is_ready_when_its_own_number_stands_with_the_word() {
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
