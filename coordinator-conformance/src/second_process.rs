//! Reruns the test in a second process that sends requests to the store on command.
//!
//! Both processes run the same check, and the second takes the branch that calls [`serve`]. Each
//! request is a line on its stdin containing a word and a number. Each response is a prefixed line
//! on its stdout containing a number or `none`.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{self, Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use tokio::sync::{Mutex, mpsc};
use tokio::time::{sleep, timeout};

use crate::lab::Lab;
use crate::report::{Stop, Verdict, violation};
use crate::skip::Skip;

const TASK: &str = "COORDINATOR_CONFORMANCE_TASK";
const ADDRESS: &str = "COORDINATOR_CONFORMANCE_ADDRESS";
const RESPONSE_PREFIX: &str = "second process response: ";
/// The delay before starting the second process, which exposes process-local clocks.
const HEAD_START: Duration = Duration::from_secs(1);
/// The time allowed for the program to start, in addition to the fixture's `patience`.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Returns the address that the parent process set with
/// [`Fixture::address`](crate::Fixture::address).
///
/// Returns `None` in the parent process, which should start the server or create the file.
///
/// ```
/// # use coordinator_conformance::{Fixture, inherited_address};
/// # use coordinator_core::Backend;
/// # fn start_server() -> String { String::new() }
/// # async fn dial(_: &str, name: &str) -> Backend { coordinator_memory::MemoryStore::new().connect(name) }
/// fn fixture() -> Fixture<Backend> {
///     let url = inherited_address().unwrap_or_else(start_server);
///     let address = url.clone();
///     Fixture::from(async move |namespace: &str| dial(&url, namespace).await)
///         .address(move |_namespace| address.clone())
/// }
/// ```
pub fn inherited_address() -> Option<String> {
    env::var(ADDRESS).ok()
}

/// A handle to the second process. Dropping it kills the process.
pub(crate) struct SecondProcess {
    child: Child,
    output: Mutex<mpsc::Receiver<String>>,
    patience: Duration,
}

impl SecondProcess {
    /// Starts the second process, waits for it to connect, and then runs `check`.
    pub(crate) async fn with<P: ?Sized + 'static>(
        lab: &Lab<P>,
        check: impl AsyncFnOnce(&Self) -> Verdict,
    ) -> Verdict {
        if lab.settings().virtual_time
            || lab.fixture.expected_skips.contains(&Skip::NoSecondProcess)
        {
            return Err(Stop::Skip(Skip::NoSecondProcess));
        }
        sleep(HEAD_START).await;
        let mut second = Self::start(lab).map_err(|error| violation("a second process", error))?;
        let mut verdict = async {
            second.read_response("connect").await?;
            check(&second).await
        }
        .await;
        second.stop().await;
        if let Err(Stop::Fail { seen, .. }) = &mut verdict {
            seen.push_str(
                "\n  note:     both processes must share the store's state and clock. If the \
                 fixture starts the store, pass its location with `Fixture::address`. For a \
                 single-process store, add: \
                 .expect_skips([coordinator_conformance::Skip::NoSecondProcess])",
            );
        }
        verdict
    }

    /// Sends a request to the closure passed to [`serve`], and returns its response.
    pub(crate) async fn submit(&self, word: &str, number: u64) -> Result<Option<u64>, Stop> {
        if let Some(mut input) = self.child.stdin.as_ref() {
            // If the process has exited, its output is reported below.
            drop(writeln!(input, "{word} {number}"));
        }
        self.read_response(word).await
    }

    fn start<P: ?Sized + 'static>(lab: &Lab<P>) -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        // The test harness names each thread after its test.
        match thread::current().name() {
            Some("main") | None => command.args(env::args_os().skip(1)),
            Some(test) => command.args([test, "--exact", "--include-ignored", "--nocapture"]),
        };
        command.env(TASK, format!("{} {}", lab.run, lab.namespace()));
        if let Some(address) = &lab.fixture.address {
            command.env(ADDRESS, address(lab.namespace()));
        }
        let (reader, writer) = io::pipe()?;
        command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer);
        Ok(Self {
            child: command.spawn()?,
            output: Mutex::new(lines(reader)),
            patience: lab.patience(),
        })
    }

    async fn read_response(&self, request: &str) -> Result<Option<u64>, Stop> {
        let mut output = self.output.lock().await;
        let mut other_lines = Vec::new();
        let response = timeout(START_LIMIT + self.patience, async {
            loop {
                let line = output.recv().await?;
                match line.split_once(RESPONSE_PREFIX) {
                    Some((_, response)) => return Some(response.parse().ok()),
                    None => other_lines.push(line),
                }
            }
        });
        response.await.ok().flatten().ok_or_else(|| Stop::Fail {
            expected: format!("the second process to respond to `{request}`"),
            seen: format!("only this output: {}", other_lines.join("\n    ")),
        })
    }

    /// Waits for the process to exit, so that its fixture has a chance to clean up.
    async fn stop(&mut self) {
        drop(self.child.stdin.take());
        let ended = async { while self.output.get_mut().recv().await.is_some() {} };
        let _killed_if_late = timeout(self.patience, ended).await;
    }
}

impl Drop for SecondProcess {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

/// Returns the next check's index within this test. The second process finds its check by index
/// because a test may run the same check with several fixtures.
pub(crate) fn count_run() -> u64 {
    thread_local!(static RUNS: Cell<u64> = const { Cell::new(0) });
    RUNS.replace(RUNS.get() + 1)
}

/// Returns the check index and namespace if this is a second process.
pub(crate) fn task() -> Option<(u64, String)> {
    let task = env::var(TASK).ok()?;
    let (run, namespace) = task.split_once(' ')?;
    Some((run.parse().ok()?, namespace.to_owned()))
}

pub(crate) fn is_second() -> bool {
    task().is_some()
}

/// Handles requests until the first process closes the pipe or exits.
pub(crate) async fn serve(
    mut respond: impl AsyncFnMut(&str, u64) -> Result<Option<u64>, Stop>,
) -> Verdict {
    let mut requests = lines(io::stdin());
    print_line(&format!("{RESPONSE_PREFIX}connected"));
    while let Some(line) = requests.recv().await {
        let (word, number) = line
            .split_once(' ')
            .and_then(|(word, number)| Some((word, number.parse().ok()?)))
            .ok_or_else(|| violation("a word and a number", &line))?;
        match respond(word, number).await? {
            Some(number) => print_line(&format!("{RESPONSE_PREFIX}{number}")),
            None => print_line(&format!("{RESPONSE_PREFIX}none")),
        }
    }
    Ok(())
}

/// Exits the second process, so that the rest of the test runs only once.
pub(crate) fn exit(verdict: Verdict) -> ! {
    match verdict {
        Ok(()) => process::exit(0),
        Err(Stop::Skip(reason)) => print_line(&reason.to_string()),
        Err(Stop::Fail { expected, seen }) => {
            print_line(&format!("expected {expected}; got {seen}"));
        }
    }
    process::exit(1)
}

/// Encodes a TTL as the number in a request.
pub(crate) fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

fn print_line(line: &str) {
    // Use a single write so that log output can't split the line. The write only fails if the first
    // process has exited.
    drop(io::stdout().write_all(format!("{line}\n").as_bytes()));
}

/// Reads lines on a separate thread to avoid blocking the backend's tasks. The thread exits at EOF.
fn lines(pipe: impl io::Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1024);
    thread::spawn(move || {
        BufReader::new(pipe)
            .split(b'\n')
            .map_while(Result::ok)
            .try_for_each(|line| sender.blocking_send(String::from_utf8_lossy(&line).into()))
    });
    receiver
}
