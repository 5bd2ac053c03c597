//! Follows the output of the test harness, and kills a program whose test exceeds the timeout.
//!
//! The stable harness has no timeouts and doesn't report when a test starts. It does report a test
//! that has been running for 60 seconds, which tells us when that test's time is up. With a single
//! thread it reports nothing, so a program that stays silent for the whole timeout is killed too.

use std::collections::BTreeMap;
use std::env;
use std::io::{BufRead, BufReader};
use std::num::NonZeroU32;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::tally::without_colors;
use crate::error::Error;
use crate::{process, report};

/// The environment variable that overrides the timeout, in seconds.
const TIMEOUT_VARIABLE: &str = "COORDINATOR_TEST_TIMEOUT";

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// How long one test may run.
    timeout: Duration,
    /// How long a test has been running when the harness warns about it.
    warned_after: Duration,
    /// Whether the program is cargo, which may compile for any length of time between test binaries.
    compiles: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            timeout: Duration::from_mins(5),
            warned_after: Duration::from_mins(1),
            compiles: false,
        }
    }
}

impl Limits {
    pub(super) fn from_env() -> Result<Self, Error> {
        let mut limits = Self::default();
        if let Ok(text) = env::var(TIMEOUT_VARIABLE) {
            let invalid =
                || format!("{TIMEOUT_VARIABLE} must be a number of seconds, not `{text}`");
            let seconds: NonZeroU32 = text.parse().map_err(|_| Error::Usage(invalid()))?;
            limits.timeout = Duration::from_secs(seconds.get().into());
        }
        Ok(limits)
    }

    /// Extends the timeout for a low-priority program, which gets little CPU time until the other
    /// programs finish.
    pub(super) fn at_low_priority(self) -> Self {
        Self { timeout: self.timeout * 4, ..self }
    }

    pub(super) fn for_cargo(self) -> Self {
        Self { compiles: true, ..self }
    }
}

/// A progress line from the test harness.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event<'a> {
    Started,
    Slow(&'a str),
    Finished { test: &'a str, result: &'a str },
    Done,
}

impl<'a> Event<'a> {
    pub(super) fn parse(line: &'a str) -> Option<Self> {
        if let Some(rest) = line.strip_prefix("running ") {
            let (count, _) = rest.split_once(" test")?;
            return count.parse::<usize>().ok().map(|_| Self::Started);
        }
        let rest = line.strip_prefix("test ")?;
        if rest.starts_with("result: ") {
            return Some(Self::Done);
        }
        if let Some((test, _)) = rest.split_once(" has been running for over ") {
            return Some(Self::Slow(test));
        }
        let (test, result) = rest.split_once(" ... ")?;
        // The harness appends the test's mode to its name, such as ` - should panic` or
        // ` - compile`.
        let modes = [" - should panic", " - compile fail", " - compile"];
        let plain = modes.iter().find_map(|mode| test.strip_suffix(mode));
        let test = plain.unwrap_or(test);
        Some(Self::Finished { test, result })
    }
}

#[derive(Debug)]
pub(super) struct Exit {
    pub(super) status: ExitStatus,
    /// Includes the child processes that the program waited for, but not the shared servers.
    pub(super) cpu_time: Option<Duration>,
}

/// Runs a test binary or `cargo test`, and passes each line of its standard output to `each`.
pub(super) fn run(
    command: &mut Command,
    limits: Limits,
    mut each: impl FnMut(&str),
) -> Result<Exit, Error> {
    let program = process::name(command);
    let child = command.stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(Error::io(format!("start `{program}`")))?;
    let lines = lines_of(&mut child);
    let mut deadlines = Deadlines::new(limits, Instant::now());
    loop {
        let received = match deadlines.next() {
            Some((at, _)) => lines.recv_timeout(at.saturating_duration_since(Instant::now())),
            None => lines.recv().map_err(RecvTimeoutError::from),
        };
        match received {
            Ok(line) => {
                deadlines.observe(Instant::now(), &without_colors(&line));
                each(&line);
            }
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {}
        }
        // Check the deadline after every line, so that a test that keeps printing still times out.
        if let Some((_, test)) = deadlines.next().filter(|(at, _)| *at <= Instant::now()) {
            kill_tree(&mut child).map_err(Error::io(format!("kill `{program}`")))?;
            let test = test.map_or_else(|| "a test".to_owned(), |test| format!("test `{test}`"));
            let seconds = limits.timeout.as_secs();
            let error = format!("{test} timed out after {seconds} s, so its program was killed");
            return Err(Error::Unexpected(error));
        }
    }
    // The program closes its output as it exits, and its times are available until it is reaped.
    let cpu_time = report::total_cpu_time(child.id());
    let status = child.wait();
    let status = status.map_err(Error::io(format!("wait for `{program}`")))?;
    Ok(Exit { status, cpu_time })
}

struct Deadlines {
    limits: Limits,
    /// The deadline for the harness to report progress, or `None` while cargo may be compiling.
    silence: Option<Instant>,
    slow: BTreeMap<String, Instant>,
}

impl Deadlines {
    fn new(limits: Limits, now: Instant) -> Self {
        Self {
            limits,
            silence: (!limits.compiles).then(|| now + limits.timeout),
            slow: BTreeMap::new(),
        }
    }

    fn observe(&mut self, now: Instant, line: &str) {
        let timeout = self.limits.timeout;
        match Event::parse(line) {
            Some(Event::Started) => self.silence = Some(now + timeout),
            Some(Event::Slow(test)) => {
                let left = timeout.saturating_sub(self.limits.warned_after);
                self.slow.insert(test.to_owned(), now + left);
            }
            Some(Event::Finished { test, .. }) => {
                self.slow.remove(test);
                self.silence = self.silence.map(|_| now + timeout);
            }
            Some(Event::Done) => *self = Self::new(self.limits, now),
            None => {}
        }
    }

    /// Returns the earliest deadline and its test, if known.
    fn next(&self) -> Option<(Instant, Option<&str>)> {
        let slow = self.slow.iter().map(|(test, at)| (*at, Some(test.as_str())));
        slow.min().or(self.silence.map(|at| (at, None)))
    }
}

fn lines_of(child: &mut Child) -> Receiver<String> {
    let (sender, lines) = mpsc::channel();
    if let Some(output) = child.stdout.take() {
        thread::spawn(move || {
            let mut lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
            lines.try_for_each(|line| {
                let line = String::from_utf8_lossy(&line);
                sender.send(line.trim_end_matches('\r').to_owned())
            })
        });
    }
    lines
}

/// Kills a program and terminates its descendants. Descendants get SIGTERM instead of SIGKILL so
/// that the cleanup shells, which ignore SIGTERM, survive to stop the test servers.
fn kill_tree(child: &mut Child) -> std::io::Result<()> {
    let table = Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid="]).output();
    // Without `ps`, only the program itself is killed.
    let table = table.map_or_default(|output| output.stdout);
    let descendants = descendants(&String::from_utf8_lossy(&table), child.id());
    if !descendants.is_empty() {
        let mut kill = Command::new("kill");
        kill.args(descendants.iter().map(u32::to_string));
        // Fails if one of them has already exited, which is fine.
        drop(kill.stderr(Stdio::null()).status());
    }
    child.kill()?;
    child.wait().map(drop)
}

/// Returns the descendants of `root`, given lines of `PID PPID`.
fn descendants(table: &str, root: u32) -> Vec<u32> {
    let row = |line: &str| {
        let mut ids = line.split_whitespace().map(str::parse::<u32>);
        Some((ids.next()?.ok()?, ids.next()?.ok()?))
    };
    let rows: Vec<_> = table.lines().filter_map(row).collect();
    let (mut found, mut parents) = (Vec::new(), vec![root]);
    while let Some(parent) = parents.pop() {
        for &(id, _) in rows.iter().filter(|&&(_, its)| its == parent) {
            found.push(id);
            parents.push(id);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: &str = "test a::b has been running for over 60 seconds";

    fn minutes(count: u64) -> Duration {
        Duration::from_mins(count)
    }

    #[test]
    fn a_slow_test_keeps_its_deadline_while_others_finish() {
        let start = Instant::now();
        let mut deadlines = Deadlines::new(Limits::default(), start);
        deadlines.observe(start, "running 3 tests");
        deadlines.observe(start + minutes(1), SLOW);
        deadlines.observe(start + minutes(2), "test c ... ok");
        assert_eq!(deadlines.next(), Some((start + minutes(5), Some("a::b"))));
        deadlines.observe(start + minutes(3), "test a::b - should panic ... ok");
        assert_eq!(deadlines.next(), Some((start + minutes(8), None)));
    }

    #[test]
    fn compiling_has_no_deadline() {
        let start = Instant::now();
        let mut deadlines = Deadlines::new(Limits::default().for_cargo(), start);
        assert_eq!(deadlines.next(), None);
        deadlines.observe(start, "running 1 test");
        deadlines.observe(start, "test result: ok. 1 passed");
        assert_eq!(deadlines.next(), None);
    }

    #[test]
    fn a_program_that_hangs_after_its_tests_still_has_a_deadline() {
        let start = Instant::now();
        let mut deadlines = Deadlines::new(Limits::default(), start);
        deadlines.observe(start + minutes(1), "test result: ok. 1 passed");
        assert_eq!(deadlines.next(), Some((start + minutes(6), None)));
    }

    #[test]
    fn descendants_include_grandchildren_and_nothing_else() {
        let table = "  1 0\n 10 1\n 11 10\n 12 11\n 13 1\n";
        assert_eq!(descendants(table, 10), [11, 12]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_cpu_time_includes_child_processes() {
        // The kernel ends the child after one second of CPU time.
        let mut command = Command::new("sh");
        command.args(["-c", "(ulimit -t 1; while :; do :; done); :"]);
        let exit = run(command.stderr(Stdio::null()), Limits::default(), |_| {}).unwrap();
        assert!(exit.cpu_time > Some(Duration::from_millis(500)), "{exit:?}");
    }

    #[cfg(unix)]
    #[test]
    fn a_hung_test_is_killed_and_named() {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("echo '{SLOW}'; exec sleep 600")]);
        let limits = Limits { timeout: minutes(1), ..Limits::default() };
        let error = run(&mut command, limits, |_| {}).unwrap_err().to_string();
        assert!(error.starts_with("test `a::b` timed out"), "{error}");
    }
}
