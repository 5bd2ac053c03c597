//! Overlaps the test programs. `cargo-nextest` could do that, but a Rust toolchain must be enough.
//!
//! Cargo runs one program at a time, and most programs end with a few tests that only wait. Here
//! the next program starts beside those last tests. Programs in virtual time cannot miss a deadline,
//! so they run in a lane of their own, with the lowest priority.

use std::env;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, Scope};

use super::tally::Tally;
use super::{ALL, SHOW_OUTPUT, THREADS_NAME, cores, prepare};
use crate::artifacts::Artifact;
use crate::background;
use crate::error::Error;
use crate::process;
use crate::provision::Servers;

/// The programs whose tests run in virtual time, or know no time.
const IN_VIRTUAL_TIME: [&str; 7] = [
    "coordinator_core",
    "demo",
    "handoff",
    "models",
    "nodes",
    "scenarios",
    "votes",
];
/// A test of those programs has this in its name if it needs the real clock.
const IN_REAL_TIME: &str = "in_real_time";
/// This program runs last and alone in its lane: a process that waits for the processor while it holds
/// the file stalls its whole fleet.
const LAST: &str = "sqlite_faults";

/// The next program of a lane starts when no more than so many of its tests are left.
const TAIL: usize = 4;
/// The harness's words for a test that may hang, or has failed. They are shown at once, because the
/// program may never end.
const URGENT: [&str; 2] = ["has been running for over", "... FAILED"];

struct Job {
    name: String,
    command: Command,
}

/// What a running job reports to the thread that prints.
enum Report {
    Line(String),
    Ended {
        name: String,
        lines: Vec<String>,
        outcome: Result<(), Error>,
    },
}

/// Runs the programs and the doctests. The output of each is shown in one piece, when it has ended.
pub(super) fn run(
    programs: &[Artifact],
    servers: &Servers,
    tally: &mut Tally,
) -> Result<(), Error> {
    let mut failed = Vec::new();
    thread::scope(|scope| {
        let (reports, received) = mpsc::channel();
        for mut jobs in lanes(programs) {
            for job in &mut jobs {
                prepare(&mut job.command, servers);
            }
            let reports = reports.clone();
            scope.spawn(move || run_lane(scope, jobs, &reports));
        }
        drop(reports);
        for report in received {
            match report {
                Report::Line(line) => println!("{line}"),
                Report::Ended {
                    name,
                    lines,
                    outcome,
                } => {
                    println!("--> {name}");
                    let shown = lines.iter().filter(|line| tally.read(line));
                    shown.for_each(|line| println!("{line}"));
                    failed.extend(outcome.err().map(|error| format!("{name}: {error}")));
                }
            }
        }
    });
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::Unexpected(failed.join("\n")))
}

/// The jobs in real time, and those in virtual time. Each test is in exactly one of them.
fn lanes(programs: &[Artifact]) -> [Vec<Job>; 2] {
    let mut command = process::cargo(ALL);
    command.args(["--workspace", "--doc", "--", SHOW_OUTPUT]);
    let name = "doctests".to_owned();
    let (mut real, mut virtual_, mut last) = (vec![Job { name, command }], vec![], vec![]);
    for program in programs {
        let plain = Command::new(&program.executable);
        if IN_VIRTUAL_TIME.contains(&program.name.as_str()) {
            let mut idle = background::idle(&program.executable);
            // They never wait, so more threads would only make each test slower. With a single
            // thread the harness would not report a hang.
            if env::var_os(THREADS_NAME).is_none() {
                idle.arg(format!("--test-threads={}", cores().max(2)));
            }
            virtual_.push(job(program, idle, &["--skip", IN_REAL_TIME]));
            real.push(job(program, plain, &[IN_REAL_TIME]));
        } else if program.name == LAST {
            last.push(job(program, plain, &[]));
        } else {
            real.push(job(program, plain, &[]));
        }
    }
    real.append(&mut last);
    [real, virtual_]
}

/// Starts the program as cargo would: in the folder of its package.
fn job(program: &Artifact, mut command: Command, filter: &[&str]) -> Job {
    command.current_dir(&program.package).stdin(Stdio::null());
    command.env("CARGO_MANIFEST_DIR", &program.package);
    command.arg(SHOW_OUTPUT).args(filter);
    let package = program.package.strip_prefix(process::root());
    let package = package.unwrap_or(&program.package).display();
    let name = format!("{package}: {} {}", program.name, filter.join(" "));
    let name = name.trim_end().to_owned();
    Job { name, command }
}

fn run_lane<'scope>(scope: &'scope Scope<'scope, '_>, jobs: Vec<Job>, reports: &Sender<Report>) {
    // How many tests each job that was started has left. Unknown until it says so.
    let mut left: Vec<Option<usize>> = Vec::new();
    let (progress, changes) = mpsc::channel();
    for (index, job) in jobs.into_iter().enumerate() {
        let tail = if job.name.ends_with(LAST) { 0 } else { TAIL };
        while !has_room(&left, tail) {
            let Ok((index, count)) = changes.recv() else {
                return;
            };
            left[index] = Some(count);
        }
        left.push(None);
        let (progress, reports) = (progress.clone(), reports.clone());
        scope.spawn(move || {
            // Nobody listens once the last job has started.
            let tell = |count| progress.send((index, count)).unwrap_or_default();
            run_job(job, &reports, tell);
            tell(0);
        });
    }
}

fn has_room(left: &[Option<usize>], tail: usize) -> bool {
    let all: Option<usize> = left.iter().copied().sum();
    all.is_some_and(|all| all <= tail)
}

fn run_job(Job { name, mut command }: Job, reports: &Sender<Report>, tell_left: impl Fn(usize)) {
    // The receiver lives until all senders are gone.
    let report = |report| reports.send(report).unwrap_or_default();
    // Cargo runs many programs for the doctests, and counts each by itself.
    let is_counted = !command.get_args().any(|argument| argument == "--doc");
    let (mut lines, mut left) = (Vec::new(), None);
    let status = process::read_lines(&mut command, |line| {
        if URGENT.iter().any(|words| line.contains(words)) {
            report(Report::Line(format!("{name}: {line}")));
        }
        left = tests_left(left, line);
        if let Some(left) = left.filter(|_| is_counted) {
            tell_left(left);
        }
        lines.push(line.to_owned());
    });
    let outcome = status.and_then(|status| process::succeeded(&command, status));
    let is_empty = is_counted && lines.iter().take(2).any(|line| line == "running 0 tests");
    if outcome.is_err() || !is_empty {
        report(Report::Ended {
            name,
            lines,
            outcome,
        });
    }
}

/// Follows the harness, which first says `running 12 tests` and then `test name ... ok` for each.
fn tests_left(before: Option<usize>, line: &str) -> Option<usize> {
    let Some(before) = before else {
        let (count, _) = line.strip_prefix("running ")?.split_once(' ')?;
        return count.parse().ok();
    };
    let has_ended = line.starts_with("test ") && line.contains(" ... ");
    Some(before.saturating_sub(has_ended.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(name: &str) -> Artifact {
        Artifact {
            name: name.to_owned(),
            executable: name.into(),
            package: process::root().join("tests"),
        }
    }

    #[test]
    fn every_test_has_one_lane() {
        let lanes = lanes(&["nodes", LAST, "unknown"].map(program));
        let names = lanes.map(|jobs| jobs.into_iter().map(|job| job.name).collect::<Vec<_>>());
        let real = [
            "doctests",
            "tests: nodes in_real_time",
            "tests: unknown",
            "tests: sqlite_faults",
        ];
        assert_eq!(names, [&real[..], &["tests: nodes --skip in_real_time"]]);
    }

    #[test]
    fn the_next_program_waits_for_the_tail_of_all_others() {
        assert!(has_room(&[], TAIL));
        assert!(has_room(&[Some(0), Some(1), Some(TAIL - 1)], TAIL));
        assert!(!has_room(&[Some(1), Some(TAIL)], TAIL));
        assert!(!has_room(&[Some(0), None], TAIL));
    }

    #[test]
    fn tests_are_counted_down_as_they_end() {
        let lines = [
            "",
            "running 3 tests",
            "test a ... ok",
            "running 1 test",
            "test b ... FAILED",
        ];
        assert_eq!(lines.into_iter().fold(None, tests_left), Some(1));
    }

    #[cfg(unix)]
    #[test]
    fn a_program_that_dies_is_a_failure_and_stops_no_other() {
        let programs = ["false", "/no/such/program", "true"];
        let jobs = programs.map(|name| job(&program(name), Command::new(name), &[]));
        let (reports, received) = mpsc::channel();
        thread::scope(|scope| run_lane(scope, jobs.into(), &reports));
        let passed = received.try_iter().map(|report| match report {
            Report::Ended { outcome, .. } => outcome.is_ok(),
            Report::Line(line) => panic!("{line}"),
        });
        assert_eq!(passed.collect::<Vec<_>>(), [false, false, true]);
    }
}
