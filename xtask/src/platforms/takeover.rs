//! Checks that copies of a program lead one at a time, and take over from each other.
//!
//! The program campaigns on `sqlite:fleet.db`. While it leads, it periodically prints [`LEADS`] and
//! its fencing token.

use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use coordinator_servers::memory_dir;

use super::platform::Platform;
use crate::error::Error;
use crate::process;

const LEADS: &str = "running due jobs with token ";
const LIMIT: Duration = Duration::from_mins(1);
/// A leader must keep its term for longer than the default TTL, which shows that it renews.
const TERM: Duration = Duration::from_secs(12);

/// Runs three copies. The first leader is killed, and the second is stopped with Ctrl-C.
pub(super) fn check(
    platform: &Platform,
    name: &str,
    command: impl Fn() -> Command,
) -> Result<(), Error> {
    // While a build is running, flushes to disk can take longer than the shutdown may.
    let directory = memory_dir().join(format!("coordinator-{name}-{}", std::process::id()));
    fs::create_dir(&directory).map_err(Error::io("create a directory for the store"))?;
    let outcome = check_in(&directory, platform, name, command);
    fs::remove_dir_all(directory).ok();
    outcome
}

fn check_in(
    directory: &Path,
    platform: &Platform,
    name: &str,
    command: impl Fn() -> Command,
) -> Result<(), Error> {
    let start = || Member::start(command().current_dir(directory).env_remove("DATABASE_URL"));
    let first = start()?;
    let token = first.next_token()?;
    let mut second = start()?;
    first.keeps_leading(token, &second)?;

    drop(first);
    let token = second.takes_over_from(token)?;
    println!("{name}: the standby took over from a killed leader");
    if !platform.can_interrupt() {
        return Ok(());
    }

    let third = start()?;
    second.keeps_leading(token, &third)?;
    second.interrupt()?;
    third.takes_over_from(token)?;
    println!("{name}: the standby took over after Ctrl-C");
    Ok(())
}

/// A running copy of the program. Dropping it kills the process.
struct Member {
    child: Child,
    tokens: Receiver<u64>,
}

impl Member {
    fn start(command: &mut Command) -> Result<Self, Error> {
        process::announce(command);
        // Under Wine, Python fails to start if a standard stream is a regular file.
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let child = command.stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(Error::io("start the program"))?;
        if let Some(mut errors) = child.stderr.take() {
            thread::spawn(move || io::copy(&mut errors, &mut io::stderr()));
        }
        let (sender, tokens) = mpsc::channel();
        if let Some(output) = child.stdout.take() {
            thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    match line.strip_prefix(LEADS).map(|it| it.trim().parse()) {
                        Some(Ok(token)) => drop(sender.send(token)),
                        Some(Err(_)) | None => println!("  {line}"),
                    }
                }
            });
        }
        Ok(Self { child, tokens })
    }

    fn next_token(&self) -> Result<u64, Error> {
        let token = self.tokens.recv_timeout(LIMIT);
        token.map_err(|error| Error::Unexpected(format!("the program isn't leading: {error}")))
    }

    fn keeps_leading(&self, token: u64, standby: &Self) -> Result<(), Error> {
        let started = Instant::now();
        while started.elapsed() < TERM {
            ensure(self.next_token()? == token, "the leader lost its term")?;
        }
        let is_waiting = standby.tokens.try_recv() == Err(mpsc::TryRecvError::Empty);
        ensure(is_waiting, "the standby has exited, or is leading too")
    }

    fn takes_over_from(&self, previous: u64) -> Result<u64, Error> {
        let token = self.next_token()?;
        ensure(token > previous, "the fencing token didn't increase")?;
        Ok(token)
    }

    /// Sends Ctrl-C, and waits for the program to exit successfully.
    fn interrupt(&mut self) -> Result<(), Error> {
        process::run(Command::new("kill").args(["-INT", &self.child.id().to_string()]))?;
        let deadline = Instant::now() + LIMIT;
        // The channel disconnects when the program's output ends.
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if let Err(error) = self.tokens.recv_timeout(left) {
                let has_exited = error == mpsc::RecvTimeoutError::Disconnected;
                ensure(has_exited, "the program ignored Ctrl-C")?;
                break;
            }
        }
        let status = self.child.wait().map_err(Error::io("wait for the program"))?;
        ensure(status.success(), &format!("Ctrl-C ended the program with {status}"))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

fn ensure(condition: bool, failure: &str) -> Result<(), Error> {
    let failure = || Error::Unexpected(failure.to_owned());
    condition.then_some(()).ok_or_else(failure)
}
