//! `cargo xtask test`: every test of the workspace, doctests included.

mod lanes;
mod tally;

use std::env;
use std::io::{IsTerminal, stdout};
use std::process::Command;
use std::thread;

use self::tally::{FAILURES, Tally};
use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::process;
use crate::provision::Servers;

/// So many tests of one program run at once, at least: those on servers wait most of the time, for a lease to end.
const THREADS: usize = 12;
/// How the harness is told.
const THREADS_NAME: &str = "RUST_TEST_THREADS";

/// What every run compiles.
const ALL: [&str; 3] = ["test", "--all-features", "--no-fail-fast"];

/// Tests that pass keep their output to themselves. With this the harness hands it over, and we show
/// nothing of it but the skipped checks.
const SHOW_OUTPUT: &str = "--show-output";

/// Compiles every test program, and runs none.
pub(crate) fn build() -> Result<Vec<Artifact>, Error> {
    artifacts::build_tests(process::cargo(ALL).args(["--workspace", "--no-run"]))
}

/// Runs `cargo xtask test` as the README has it. The error names the tests that failed.
pub(crate) fn run_as_command() -> Result<(), Error> {
    let mut command = process::cargo(["xtask", "test"]);
    process::announce(&command);
    let mut failures = Vec::new();
    let status = process::read_lines(&mut command, |line| {
        println!("{line}");
        if line == FAILURES || !failures.is_empty() {
            failures.push(line.to_owned());
        }
    })?;
    process::succeeded(&command, status)
        .map_err(|error| Error::Unexpected(format!("{error}\n{}", failures.join("\n"))))
}

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let servers = Servers::for_tests(arguments)?;
    let mut tally = Tally::default();
    let outcome = if arguments.is_empty() {
        lanes::run(&build()?, &servers, &mut tally)
    } else {
        run_by_cargo(arguments, &servers, &mut tally)
    };
    tally.show();
    outcome?;
    if tally.passed == 0 && arguments.is_empty() {
        return Err(Error::Unexpected("not a single test was run".to_owned()));
    }
    Ok(())
}

fn run_by_cargo(arguments: &[String], servers: &Servers, tally: &mut Tally) -> Result<(), Error> {
    let mut command = process::cargo(ALL);
    if !arguments
        .iter()
        .any(|argument| argument == "-p" || argument.starts_with("--package"))
    {
        command.arg("--workspace");
    }
    command.args(arguments);
    process::announce(&command);
    let ours = !has_own_output(arguments);
    if ours {
        if !arguments.iter().any(|argument| argument == "--") {
            command.arg("--");
        }
        command.arg(SHOW_OUTPUT);
    }
    if stdout().is_terminal() && env::var_os("CARGO_TERM_COLOR").is_none() {
        command.env("CARGO_TERM_COLOR", "always");
    }
    prepare(&mut command, servers);
    let status = process::read_lines(&mut command, |line| {
        if tally.read(line) || !ours {
            println!("{line}");
        }
    })?;
    process::succeeded(&command, status)
}

/// Tells tests where the servers are, and how many of them run at once.
fn prepare(command: &mut Command, servers: &Servers) {
    servers.tell(command);
    if env::var_os(THREADS_NAME).is_none() {
        command.env(THREADS_NAME, cores().max(THREADS).to_string());
    }
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn has_own_output(arguments: &[String]) -> bool {
    let own = [
        SHOW_OUTPUT,
        "--nocapture",
        "--no-capture",
        "--list",
        "--no-run",
    ];
    arguments
        .iter()
        .any(|argument| own.contains(&argument.as_str()))
}
