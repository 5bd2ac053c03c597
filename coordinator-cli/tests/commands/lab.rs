//! Runs processes with a temporary home directory and store, and waits for their output.

use std::io::{BufRead as _, BufReader, ErrorKind, Read, Write as _, pipe};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tempfile::TempDir;

pub(crate) use crate::command::binary;

pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
const STORE: &str = "lab.db";

pub(crate) struct Lab(pub(crate) TempDir);

impl Lab {
    pub(crate) fn new() -> Self {
        Self(TempDir::new_in(coordinator_servers::memory_dir()).unwrap())
    }

    pub(crate) fn program(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command.envs(["HOME", "TMPDIR"].map(|name| (name, self.0.path())));
        command.env("COORDINATOR_URL", format!("sqlite:{}/{STORE}", self.0.path().display()));
        command.env("COORDINATOR_GROUP", "default");
        // Elsewhere, `cron` would require a time zone.
        command.env("TZ", "UTC");
        command.current_dir(&self.0).stdin(Stdio::piped());
        command
    }

    /// Builds a command from space-separated arguments. Outside URLs, `_` stands for a literal
    /// space.
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = self.program(binary());
        for word in words.split(' ') {
            command.arg(word.replace('_', if word.contains(':') { "_" } else { " " }));
        }
        command
    }

    #[track_caller]
    pub(crate) fn assert_only_the_store_remains(&self) {
        for entry in std::fs::read_dir(&self.0).unwrap() {
            let name = entry.unwrap().file_name();
            assert!(name.to_string_lossy().starts_with(STORE), "{}", name.display());
        }
    }

    /// Creates an executable file. A child process writes it, because a descriptor that leaked into
    /// another test's fork would make executing the file fail with `ETXTBSY`.
    pub(crate) fn script(&self, name: &str, text: &str) {
        let mut shell = self.program("sh");
        shell.args(["-c", r#"printf %s "$1" > "$0" && chmod +x "$0""#, name, text]);
        assert!(shell.status().unwrap().success());
    }

    pub(crate) fn exec(&self, options: &str, script: &str) -> Process {
        let mut command = self.command(&format!("exec {options} -- sh -c"));
        command.arg(script);
        Process::start(command)
    }

    /// Runs a command to completion and returns its output. Asserts the exit code, and that the
    /// output contains `part`.
    #[track_caller]
    pub(crate) fn expect(&self, words: &str, code: i32, part: &str) -> String {
        let mut process = Process::start(self.command(words));
        let (status, text) = (process.end(), process.seen.clone());
        assert!(status.code() == Some(code) && text.contains(part), "{words}: {status}\n{text}");
        text
    }
}

impl Drop for Lab {
    /// The releaser of a killed `exec` may create SQLite's side files while they are being removed.
    fn drop(&mut self) {
        let is_refilled = |error: std::io::Error| error.kind() == ErrorKind::DirectoryNotEmpty;
        while std::fs::remove_dir_all(&self.0).is_err_and(is_refilled) {}
    }
}

/// A child process that is killed on drop.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().cast_signed()), signal).unwrap();
    }

    /// Sends SIGSTOP, and waits until every thread has stopped.
    pub(crate) fn suspend(&self) {
        self.signal(Signal::SIGSTOP);
        let pid = Pid::from_raw(self.0.id().cast_signed());
        let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        assert_eq!(status, WaitStatus::Stopped(pid, Signal::SIGSTOP));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub(crate) struct Process {
    pub(crate) child: Running,
    pub(crate) seen: String,
    lines: Receiver<String>,
}

impl Process {
    pub(crate) fn start(mut command: Command) -> Self {
        let (reader, writer) = pipe().unwrap();
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        Self {
            child: Running(command.spawn().unwrap()),
            seen: String::new(),
            lines: lines_of(reader),
        }
    }

    pub(crate) fn send(&self, input: &str) {
        let mut stdin = self.child.0.stdin.as_ref().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
    }

    /// Waits for a line containing `text`, and returns the remainder of that line.
    #[track_caller]
    pub(crate) fn after(&mut self, text: &str) -> String {
        let deadline = Instant::now() + MAX_WAIT;
        while let Some(line) = self.line(deadline) {
            if let Some((_, rest)) = line.split_once(text) {
                return rest.trim().to_owned();
            }
        }
        panic!("exited without printing `{text}`:\n{}", self.seen);
    }

    /// Waits until `text` has been printed, possibly on a line that was already read. Use this for
    /// a log message, which a separate thread may write after the program's next output.
    #[track_caller]
    pub(crate) fn until_printed(&mut self, text: &str) {
        if !self.seen.contains(text) {
            self.after(text);
        }
    }

    /// Waits for EOF on the output, which proves that all descendants have exited too.
    #[track_caller]
    pub(crate) fn end(&mut self) -> ExitStatus {
        let deadline = Instant::now() + MAX_WAIT;
        while self.line(deadline).is_some() {}
        self.child.0.wait().unwrap()
    }

    #[track_caller]
    fn line(&mut self, deadline: Instant) -> Option<String> {
        let line = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        assert_ne!(line, Err(RecvTimeoutError::Timeout), "{}", self.seen);
        line.ok().inspect(|line| self.seen.extend([line, "\n"]))
    }
}

pub(crate) fn lines_of(reader: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = channel();
    let mut read = BufReader::new(reader).lines().map_while(Result::ok);
    std::thread::spawn(move || read.try_for_each(|line| sender.send(line)));
    lines
}
