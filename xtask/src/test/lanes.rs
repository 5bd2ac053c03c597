//! Schedules a tier's jobs. We avoid `cargo-nextest` so that testing needs only a Rust toolchain.
//!
//! Cargo runs one test binary at a time, and most binaries end with a few tests that are mostly
//! idle. We start the next binary while those tests finish, and run CPU-bound tests in a second
//! lane. Exclusive binaries and load tests run after both lanes are done.

use std::fs::{self, File};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use super::plan::Job;
use super::tally::Tally;
use super::tiers::Lane;
use super::watch::{self, Event, Exit};
use super::{THREADS, cores, coverage, set_threads};
use crate::error::Error;
use crate::process;
use crate::provision::Servers;
use crate::report::seconds;

/// A lane starts its next job when the running jobs have at most this many tests left.
const TAIL: usize = 4;

/// A message from a job to the output thread.
enum Report {
    /// Printed immediately because the job may never finish.
    Warning(String),
    Finished(Box<Finished>),
}

struct Finished {
    job: Job,
    run_time: Duration,
    cpu_time: Option<Duration>,
    stdout: Vec<String>,
    stderr: String,
    /// The tests that passed or failed.
    ran: Vec<String>,
    outcome: Result<(), Error>,
}

/// Runs the jobs and prints a table row for each one. Also returns the IDs of the tests that ran.
pub(super) fn run(
    mut jobs: Vec<Job>,
    servers: &Servers,
    tally: &mut Tally,
) -> (Vec<String>, Result<(), Error>) {
    for job in &mut jobs {
        servers.set_env(&mut job.command);
        set_threads(&mut job.command, threads(job.lane));
    }
    println!("\n  build     run     CPU  tests  program");
    let (mut ran, mut failed) = (Vec::new(), Vec::new());
    let (reports, received) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || schedule(jobs, &reports));
        for report in received {
            match report {
                Report::Warning(line) => println!("{line}"),
                Report::Finished(finished) => {
                    finished.print(tally);
                    let program = &finished.job.program;
                    if finished.job.tests.is_some() {
                        ran.extend(finished.ran.iter().map(|test| coverage::id(program, test)));
                    }
                    if let Err(error) = &finished.outcome {
                        failed.push(format!("{program}: {error}"));
                    }
                }
            }
        }
    });
    if failed.is_empty() {
        return (ran, Ok(()));
    }
    (ran, Err(Error::Unexpected(failed.join("\n"))))
}

/// Returns a lane's thread count. The minimum is two because a single-threaded harness doesn't
/// report which test is hanging.
fn threads(lane: Lane) -> usize {
    match lane {
        Lane::RealTime => cores().max(THREADS),
        Lane::Compute => cores().max(2),
        Lane::HeavyServer => THREADS / 2,
        Lane::Exclusive | Lane::Load => 2,
    }
}

fn schedule(jobs: Vec<Job>, reports: &Sender<Report>) {
    let (real_time, rest): (Vec<_>, Vec<_>) =
        jobs.into_iter().partition(|job| job.lane == Lane::RealTime);
    let (compute, alone): (Vec<_>, Vec<_>) =
        rest.into_iter().partition(|job| job.lane == Lane::Compute);
    thread::scope(|scope| {
        scope.spawn(|| run_lane(scope, compute, 1, reports));
        run_lane(scope, real_time, TAIL, reports);
    });
    for job in alone {
        run_job(job, reports, |_| {});
    }
}

fn run_lane<'scope>(
    scope: &'scope Scope<'scope, '_>,
    jobs: Vec<Job>,
    tail: usize,
    reports: &'scope Sender<Report>,
) {
    // The number of tests that each started job has left.
    let mut left: Vec<usize> = Vec::new();
    let (progress, changes) = mpsc::channel();
    for (index, job) in jobs.into_iter().enumerate() {
        while left.iter().sum::<usize>() > tail {
            let Ok((index, count)) = changes.recv() else {
                return;
            };
            left[index] = count;
        }
        // Doctests spend most of their time compiling, which occupies one core.
        left.push(job.tests.as_ref().map_or(1, Vec::len));
        let progress = progress.clone();
        scope.spawn(move || {
            // The receiver is gone once the last job has started.
            let set_left = |count| progress.send((index, count)).unwrap_or_default();
            run_job(job, reports, set_left);
            set_left(0);
        });
    }
}

fn run_job(mut job: Job, reports: &Sender<Report>, set_left: impl Fn(usize)) {
    // The receiver outlives all senders.
    let report = |report| reports.send(report).unwrap_or_default();
    let started = Instant::now();
    let (mut stdout, mut ran) = (Vec::new(), Vec::new());
    let (exit, stderr) = capture_stderr(|stderr| {
        watch::run(job.command.stderr(stderr), job.limits, |line| {
            let event = Event::parse(line);
            if let Some(Event::Finished { test, result }) = event
                && ["ok", "FAILED"].contains(&result)
            {
                ran.push(test.to_owned());
                if let Some(tests) = &job.tests {
                    set_left(tests.len().saturating_sub(ran.len()));
                }
            }
            if matches!(event, Some(Event::Slow(_))) || line.ends_with("... FAILED") {
                report(Report::Warning(format!("{}: {line}", job.program)));
            }
            stdout.push(line.to_owned());
        })
    });
    let cpu_time = exit.as_ref().ok().and_then(|exit| exit.cpu_time);
    let outcome = exit.and_then(|Exit { status, .. }| {
        match job.tests.iter().flatten().find(|test| !ran.contains(test)) {
            _ if !status.success() => Err(Error::Unexpected(format!("failed ({status})"))),
            Some(test) => Err(Error::Unexpected(format!(
                "test `{test}` did not run; tests must not be `#[ignore]`d"
            ))),
            None => Ok(()),
        }
    });
    report(Report::Finished(Box::new(Finished {
        job,
        run_time: started.elapsed(),
        cpu_time,
        stdout,
        stderr,
        ran,
        outcome,
    })));
}

/// Passes `run` a file to use as stderr, and returns the file's contents. A pipe would be held open
/// by any server the program started.
fn capture_stderr<T>(run: impl FnOnce(File) -> Result<T, Error>) -> (Result<T, Error>, String) {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let name = format!("test-{}-{count}.stderr", std::process::id());
    let path = process::target_dir().join(name);
    let file = File::create(&path).map_err(Error::io(format!("create {}", path.display())));
    let outcome = file.and_then(run);
    let written = fs::read(&path).unwrap_or_default();
    drop(fs::remove_file(&path));
    (outcome, String::from_utf8_lossy(&written).into_owned())
}

impl Finished {
    /// Prints the job's row, and its output if it failed.
    fn print(&self, tally: &mut Tally) {
        let times = [self.job.build_time, Some(self.run_time), self.cpu_time];
        let [build, run, cpu] = times.map(|time| time.map_or_else(|| "-".to_owned(), seconds));
        let count = self.ran.len();
        let note = match (&self.outcome, self.job.lane, self.ran.first()) {
            (Err(_), ..) => "  FAILED".to_owned(),
            (Ok(()), Lane::Load, Some(test)) => format!(" ({test})"),
            (Ok(()), Lane::Exclusive, _) => " (exclusive)".to_owned(),
            (Ok(()), Lane::HeavyServer, _) => " (heavy)".to_owned(),
            _ => String::new(),
        };
        println!("{build:>7} {run:>7} {cpu:>7} {count:>6}  {}{note}", self.job.program);
        for line in &self.stdout {
            if tally.read(line) && self.outcome.is_err() && !line.ends_with("... ok") {
                println!("{line}");
            }
        }
        if self.outcome.is_err() {
            print!("{}", self.stderr);
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::Command;

    use super::*;

    fn job(name: &str, lane: Lane, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job {
            program: name.to_owned(),
            lane,
            command,
            limits: watch::Limits::default(),
            tests: Some(vec!["a".to_owned()]),
            build_time: None,
        }
    }

    /// Returns each job's name and whether it passed, in completion order.
    fn outcomes(jobs: Vec<Job>) -> Vec<(String, bool)> {
        let (reports, received) = mpsc::channel();
        schedule(jobs, &reports);
        let finished = received.try_iter().filter_map(|report| match report {
            Report::Finished(it) => Some((it.job.program, it.outcome.is_ok())),
            Report::Warning(_) => None,
        });
        finished.collect()
    }

    const PASS: &str = "echo 'test a ... ok'";

    #[test]
    fn a_job_fails_if_it_crashes_or_omits_a_test_and_others_still_run() {
        let mut found = outcomes(vec![
            job("crashes", Lane::RealTime, &format!("{PASS}; exit 1")),
            job("ignores", Lane::RealTime, "echo 'test a ... ignored'"),
            job("omits", Lane::Compute, "true"),
            job("passes", Lane::RealTime, PASS),
        ]);
        found.retain(|(_, passed)| *passed);
        assert_eq!(found, [("passes".to_owned(), true)]);
    }

    #[test]
    fn load_tests_run_after_both_lanes() {
        let lanes = [Lane::Load, Lane::Compute, Lane::RealTime];
        let jobs = lanes.map(|lane| job(&format!("{lane:?}"), lane, PASS));
        let found = outcomes(jobs.into());
        assert_eq!(found.len(), 3);
        assert_eq!(found[2].0, "Load");
    }
}
