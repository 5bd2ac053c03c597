//! The processes that use one store.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use coordinator_servers::{Cleaner, Folder};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::etcd::Contender;
use crate::history::History;
use crate::observer::{HOLDER, Observer};
use crate::store::{Kind, Setup, Store, output_of};

/// How long a process may take to start, or to acquire what is free.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
/// How long a process may take to exit before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Identifies a process in a [`Fleet`].
#[derive(Debug, Clone, Copy)]
pub struct Member(usize);

/// A store and its clients, which are all stopped on drop.
#[derive(Debug)]
pub struct Fleet {
    /// The store URL for processes that start from now on.
    pub url: String,
    /// The TTL for processes that start from now on. Defaults to the command's own default.
    pub ttl: Duration,
    binary: PathBuf,
    processes: Vec<Process>,
    contenders: Vec<Contender>,
    observer: Observer,
    /// The store, which injects the faults.
    pub store: Store,
    folder: Folder,
}

#[derive(Debug)]
struct Process {
    /// `None` once the process has been reaped.
    cleaner: Option<Cleaner>,
    child: Child,
    description: String,
}

impl Fleet {
    /// Starts a store that is ready to grant leases. `binary` is the `coordinator` command.
    pub fn start(binary: impl AsRef<Path>, setup: Setup) -> Result<Self> {
        let folder = Folder::new(None)?;
        let mut fleet = Self {
            url: String::new(),
            ttl: Duration::from_secs(10),
            binary: std::path::absolute(binary)?,
            processes: Vec::new(),
            contenders: Vec::new(),
            observer: Observer::start(folder.path())?,
            store: Store::start(setup)?,
            folder,
        };
        if setup.kind != Kind::Etcd {
            // Only this process skips the quarantine, so the others still wait after data loss.
            let url = fleet.store.url()?;
            fleet.url = format!("{url}&trust_empty_store=true");
            fleet.run("exec --lock setup --wait 1m true")?;
            fleet.url = url;
        }
        Ok(fleet)
    }

    /// Runs a `coordinator` command that must succeed, and returns its stdout.
    pub fn run(&self, words: &str) -> Result<String> {
        output_of(self.command().args(words.split(' ')).stdin(Stdio::null()))
    }

    /// Starts a candidate for an election.
    pub fn candidate(&mut self, election: &str) -> Result<Member> {
        self.holder(&["--elect", election], election)
    }

    /// Starts a process that waits for a lock and keeps it.
    pub fn lock(&mut self, name: &str) -> Result<Member> {
        self.holder(&["--lock", name], name)
    }

    /// Starts two members that split two shards, waits until each has one, and returns the shards.
    pub fn shard_owners(&mut self, keyspace: &str) -> Result<[String; 2]> {
        for _ in 0..2 {
            self.holder(&["--shards", keyspace, "--count", "2"], keyspace)?;
        }
        let shards = [0, 1].map(|shard| format!("{keyspace}/{shard}"));
        self.wait_for("each member to own a shard", |history| {
            let is_alone =
                |it: &String| history.holder(it).is_some_and(|it| it.resources.len() == 1);
            shards.iter().all(is_alone)
        })?;
        Ok(shards)
    }

    /// Starts the `etcdctl` equivalent of a candidate.
    pub(crate) fn etcd_contender(&mut self, name: &str) -> Result<()> {
        let endpoints = self.store.endpoints();
        let contender = Contender::start(&endpoints, name, self.ttl, self.folder.path())?;
        self.contenders.push(contender);
        Ok(())
    }

    /// Starts `exec` in a mode, with a program that reports holding `name`.
    pub(crate) fn holder(&mut self, mode: &[&str], name: &str) -> Result<Member> {
        self.spawn("exec", &[mode, &["--", "sh", "-c", HOLDER, name]].concat())
    }

    /// Starts `exec` or `cron` in the folder that the observer watches.
    pub(crate) fn spawn(&mut self, subcommand: &str, arguments: &[&str]) -> Result<Member> {
        let member = Member(self.processes.len());
        let log = File::create(self.log_file(member.0))?;
        let child = self
            .command()
            .args([subcommand, "--ttl", &self.ttl.as_secs().to_string()])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let mode = &arguments[..arguments.len().min(2)];
        self.processes.push(Process {
            cleaner: Some(Cleaner::of_process(child.id())?),
            child,
            description: format!("{subcommand} {}", mode.join(" ")),
        });
        Ok(member)
    }

    /// Shuts down a process cleanly, as in a deploy, and waits for it to exit.
    pub fn stop(&mut self, member: Member) {
        let process = &mut self.processes[member.0];
        process.terminate();
        process.reap(Instant::now() + STOP_TIMEOUT);
    }

    /// Returns whether a process is still running.
    pub fn is_running(&self, member: Member) -> bool {
        self.processes[member.0].is_running()
    }

    pub(crate) fn pid(&self, member: Member) -> u32 {
        self.processes[member.0].child.id()
    }

    /// Writes a file in the processes' working directory.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(self.folder.write(name, text, None).map(drop)?)
    }

    /// Returns what the programs have done, even if it is unsafe.
    pub fn unchecked_history(&self) -> Result<History> {
        self.observer.history()
    }

    /// Returns what the programs have done. Fails if there were two holders or a double run.
    pub fn history(&self) -> Result<History> {
        let history = self.unchecked_history()?;
        history.check()?;
        Ok(history)
    }

    /// Waits up to a minute for a condition, and returns the history that met it.
    pub fn wait_for(&self, what: &str, condition: impl Fn(&History) -> bool) -> Result<History> {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            let history = self.history()?;
            if condition(&history) {
                return Ok(history);
            }
            ensure!(Instant::now() < deadline, "timed out waiting for {what}");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until a program holds a resource, and returns its token.
    pub fn wait_for_holder(&self, resource: &str) -> Result<u64> {
        let what = format!("a holder of `{resource}`");
        let history = self.wait_for(&what, |it| it.holder(resource).is_some())?;
        Ok(history.holder(resource).context(what)?.token)
    }

    /// Waits until a process has printed `text`.
    pub fn wait_for_log(&self, member: Member, text: &str) -> Result<()> {
        self.wait_for(&format!("`{text}`"), |_| self.has_logged(member, text)).map(drop)
    }

    /// Returns whether a process has printed `text`.
    pub fn has_logged(&self, member: Member, text: &str) -> bool {
        fs::read_to_string(self.log_file(member.0)).is_ok_and(|it| it.contains(text))
    }

    /// Returns the output of every process, for diagnosing a failure.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for (index, process) in self.processes.iter().enumerate() {
            let log = fs::read_to_string(self.log_file(index)).unwrap_or_default();
            write!(text, "--- {}\n{log}", process.description).ok();
        }
        text
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .env_clear()
            .envs(env::var_os("PATH").map(|path| ("PATH", path)))
            .envs(env::var_os("COORDINATOR_LOG").map(|filter| ("COORDINATOR_LOG", filter)))
            .envs(["HOME", "TMPDIR"].map(|name| (name, self.folder.path())))
            .env("COORDINATOR_URL", &self.url)
            .env("COORDINATOR_GROUP", "default")
            .env("COORDINATOR_WAIT_FOR_STORE", "1m")
            .current_dir(self.folder.path());
        command
    }

    fn log_file(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("{index}.log"))
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.processes.iter().for_each(Process::terminate);
        let deadline = Instant::now() + STOP_TIMEOUT;
        for process in &mut self.processes {
            process.reap(deadline);
        }
    }
}

impl Process {
    /// Doesn't reap the process, so that its PID can't be reused while the cleaner has it.
    fn is_running(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id()));
        self.cleaner.is_some() && stat.is_ok_and(|stat| !stat.contains(") Z "))
    }

    fn terminate(&self) {
        if self.is_running() {
            kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGTERM).ok();
        }
    }

    fn reap(&mut self, deadline: Instant) {
        while self.is_running() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        self.cleaner = None;
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
