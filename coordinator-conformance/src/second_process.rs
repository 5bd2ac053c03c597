//! Starts the test again as a second process, which sends requests to the store on command.
//!
//! Both processes run the same check. The second takes the branch that calls [`serve`]. A request
//! is a line on its standard input, with a word and a number. An answer is a marked line in its
//! output, with a number or `none`.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{self, Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use tokio::sync::{Mutex, mpsc};
use tokio::time::{sleep, timeout};

use crate::lab::Lab;
use crate::report::{Stop, Verdict, broken};
use crate::skip::Skip;

const TASK: &str = "COORDINATOR_CONFORMANCE_TASK";
const ADDRESS: &str = "COORDINATOR_CONFORMANCE_ADDRESS";
const ANSWER: &str = "the second process answers: ";
/// A clock that starts with its process lags by at least this much in the second process.
const HEAD_START: Duration = Duration::from_secs(1);
/// The time allowed for the program to start, in addition to the fixture's `patience`.
const START_LIMIT: Duration = Duration::from_secs(60);

/// In a second process, returns the text of the first one's
/// [`Fixture::address`](crate::Fixture::address). Returns `None` in the first process, which starts
/// the server or creates the file.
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

/// The first process's handle on the second. Dropping it kills the process.
pub(crate) struct SecondProcess {
    child: Child,
    output: Mutex<mpsc::Receiver<String>>,
    patience: Duration,
}

impl SecondProcess {
    /// Starts the process, and runs `check` with it once it has connected.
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
        let mut second = Self::start(lab).map_err(|error| broken("a second process", error))?;
        let mut verdict = async {
            second.answer("connect").await?;
            check(&second).await
        }
        .await;
        second.stop().await;
        if let Err(Stop::Fail { seen, .. }) = &mut verdict {
            seen.push_str(
                "\n  note:     two processes must share the store's state and its clock. If the \
                 fixture starts the store, pass it on by `Fixture::address`. If the store is for \
                 one process, add: .expect_skips([coordinator_conformance::Skip::NoSecondProcess])",
            );
        }
        verdict
    }

    /// Sends a request to the closure of [`serve`], and returns its answer.
    pub(crate) async fn ask(&self, word: &str, number: u64) -> Result<Option<u64>, Stop> {
        if let Some(mut input) = self.child.stdin.as_ref() {
            // If the process has ended, its output says why.
            drop(writeln!(input, "{word} {number}"));
        }
        self.answer(word).await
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
        command
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer);
        Ok(Self {
            child: command.spawn()?,
            output: Mutex::new(lines(reader)),
            patience: lab.patience(),
        })
    }

    async fn answer(&self, request: &str) -> Result<Option<u64>, Stop> {
        let (mut output, mut other) = (self.output.lock().await, Vec::new());
        let answer = timeout(START_LIMIT + self.patience, async {
            loop {
                let line = output.recv().await?;
                match line.split_once(ANSWER) {
                    Some((_, answer)) => return Some(answer.parse().ok()),
                    None => other.push(line),
                }
            }
        });
        answer.await.ok().flatten().ok_or_else(|| Stop::Fail {
            expected: format!("an answer of the second process to `{request}`"),
            seen: format!("only this output: {}", other.join("\n    ")),
        })
    }

    /// Gives the process time to drop its fixture, which may have something to clean up.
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

/// Counts the checks of this test. The second process finds its check by that number, because a
/// test may run one check with several fixtures.
pub(crate) fn count_run() -> u64 {
    thread_local!(static RUNS: Cell<u64> = const { Cell::new(0) });
    RUNS.replace(RUNS.get() + 1)
}

/// In a second process, the number of its check and the namespace.
pub(crate) fn task() -> Option<(u64, String)> {
    let task = env::var(TASK).ok()?;
    let (run, namespace) = task.split_once(' ')?;
    Some((run.parse().ok()?, namespace.to_owned()))
}

pub(crate) fn is_second() -> bool {
    task().is_some()
}

/// Answers the first process's requests until it closes the pipe or dies.
pub(crate) async fn serve(
    mut answer: impl AsyncFnMut(&str, u64) -> Result<Option<u64>, Stop>,
) -> Verdict {
    let mut requests = lines(io::stdin());
    print_line(&format!("{ANSWER}connected"));
    while let Some(line) = requests.recv().await {
        let request = line
            .split_once(' ')
            .and_then(|(word, number)| Some((word, number.parse().ok()?)));
        let (word, number) = request.ok_or_else(|| broken("a word and a number", &line))?;
        match answer(word, number).await? {
            Some(number) => print_line(&format!("{ANSWER}{number}")),
            None => print_line(&format!("{ANSWER}none")),
        }
    }
    Ok(())
}

/// Ends the second process, so that the rest of the test runs only once.
pub(crate) fn exit(verdict: Verdict) -> ! {
    match verdict {
        Ok(()) => process::exit(0),
        Err(Stop::Skip(reason)) => print_line(&reason.to_string()),
        Err(Stop::Fail { expected, seen }) => {
            print_line(&format!("expected {expected}; seen {seen}"));
        }
    }
    process::exit(1)
}

/// Encodes a TTL as the number in a request.
pub(crate) fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

fn print_line(line: &str) {
    // Use one write, so that no log output splits the line. It fails only if the first process is gone.
    drop(io::stdout().write_all(format!("{line}\n").as_bytes()));
}

/// Reads on a thread that ends with the pipe, so that the tasks of the backend keep running.
fn lines(pipe: impl io::Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1024);
    thread::spawn(move || {
        let mut lines = BufReader::new(pipe).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.blocking_send(String::from_utf8_lossy(&line).into()))
    });
    receiver
}
