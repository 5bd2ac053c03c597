//! `cargo xtask test`: runs the test tiers, or the tests selected by cargo arguments.
//!
//! The runner prints each program's build time, run time, CPU time and test count. Its output is
//! shown only if the program fails. Failures and skips are summarized at the end.
//!
//! Real-time tests run alongside CPU-bound ones, and load tests run last, one at a time. In CI,
//! the simulation and other checks may also be running at the lowest priority.
//!
//! A test that runs for five minutes is killed along with its program. `COORDINATOR_TEST_TIMEOUT`
//! overrides the limit, in seconds. The other tiers' CPU-bound tests run at low priority and get
//! four times as long. Tests are never retried, and an `#[ignore]`d test fails its tier.

mod build;
mod coverage;
#[cfg(test)]
mod dependency_tests;
mod lanes;
mod packages;
mod plan;
mod tally;
pub(crate) mod tiers;
mod watch;

use std::env;
use std::io::{IsTerminal, stdout};
use std::process::Command;
use std::thread;
use std::time::Instant;

pub(crate) use self::tally::Totals;
use self::tally::{FAILURES, Tally};
use self::tiers::Tier;
use self::watch::Limits;
use crate::error::Error;
use crate::provision::Servers;
use crate::{process, shared_build};

/// The minimum thread count for real-time tests, which mostly wait for leases to expire.
const THREADS: usize = 12;
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

/// Makes the harness print the output of passing tests, which is where they report skips.
const SHOW_OUTPUT: &str = "--show-output";

/// Our flag for listing every skipped test.
const SKIPS: &str = "--skips";

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let list_skips = arguments.iter().any(|argument| argument == SKIPS);
    let arguments = arguments.iter().filter(|argument| *argument != SKIPS);
    let arguments: Vec<String> = arguments.cloned().collect();
    let mut tally = Tally::default();
    let outcome = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => run_tier(Tier::Quick, &[], &mut tally),
        ["--slow", ref names @ ..] => run_tier(Tier::Slow, names, &mut tally),
        ["--extended", ref names @ ..] => run_tier(Tier::Extended, names, &mut tally),
        ["--all"] => run_every_tier(&mut tally),
        _ => run_selected(&arguments, &mut tally),
    };
    print!("{}", tally.summary(list_skips));
    outcome
}

/// Runs `cargo xtask test` as a user would, and adds its results to `totals`. If any tests fail,
/// the error lists them.
pub(crate) fn run_as_command(arguments: &[&str], totals: &mut Totals) -> Result<(), Error> {
    let mut command = process::cargo(["xtask", "test"]);
    process::announce(command.args(arguments));
    let mut failures = Vec::new();
    let status = process::read_lines(&mut command, |line| {
        println!("{line}");
        totals.read(line);
        if line == FAILURES || !failures.is_empty() {
            failures.push(line.to_owned());
        }
    })?;
    process::succeeded(&command, status)
        .map_err(|error| Error::Unexpected(format!("{error}\n{}", failures.join("\n"))))
}

/// Checks that the quick and slow tiers ran every test that isn't in the extended tier.
pub(crate) fn check_required_coverage() -> Result<(), Error> {
    check_coverage(&[Tier::Quick, Tier::Slow])
}

/// Checks that the last run of the extended tier ran all of its tests.
pub(crate) fn check_extended_coverage() -> Result<(), Error> {
    check_coverage(&[Tier::Extended])
}

fn check_coverage(tiers: &[Tier]) -> Result<(), Error> {
    // The extended tier's build has every test.
    coverage::check(&build::programs(Tier::Extended)?, tiers)
}

fn run_every_tier(tally: &mut Tally) -> Result<(), Error> {
    let outcomes = Tier::ALL.map(|tier| run_tier(tier, &[], tally));
    outcomes.into_iter().collect::<Result<(), _>>()?;
    check_coverage(&Tier::ALL)
}

/// Runs a tier. If `only` isn't empty, runs only the tests in these binaries, modules or package
/// directories.
fn run_tier(tier: Tier, only: &[&str], tally: &mut Tally) -> Result<(), Error> {
    let limits = Limits::from_env()?;
    coverage::forget(tier)?;
    let servers = match tier {
        Tier::Quick => Servers::for_quick_tier()?,
        Tier::Slow | Tier::Extended => Servers::for_full_tier()?,
    };
    let started = Instant::now();
    let programs = build::programs(tier)?;
    let built_in = started.elapsed();
    let mut jobs = plan::jobs(tier, &programs, only, limits)?;
    let has_doctests = match tier {
        Tier::Quick => true,
        // The quick tier's own build leaves some out.
        Tier::Slow => only.is_empty() && !shared_build::is_selected(),
        Tier::Extended => false,
    };
    if has_doctests {
        // Start doctests first so that they don't run alone at the end.
        jobs.insert(0, plan::doctests(tier, limits)?);
    }
    let (ran, outcome) = lanes::run(jobs, &servers, tally);
    println!(
        "\n{tier} tier: built in {:.0} s, ran in {:.0} s",
        built_in.as_secs_f64(),
        started.elapsed().saturating_sub(built_in).as_secs_f64()
    );
    coverage::record(tier, &ran)?;
    if ran.is_empty() && outcome.is_ok() {
        return Err(Error::Unexpected(format!("the {tier} tier ran no tests")));
    }
    outcome
}

/// Runs `cargo test` with the given arguments, starting the servers it needs and enforcing the
/// timeout.
fn run_selected(arguments: &[String], tally: &mut Tally) -> Result<(), Error> {
    let is_tier = |it: &&String| ["--slow", "--extended"].contains(&it.as_str());
    if let Some(flag) = arguments.iter().find(is_tier) {
        return Err(Error::Usage(format!(
            "`{flag}` must come first, and can't be combined with arguments for cargo"
        )));
    }
    let servers = Servers::for_tests(arguments)?;
    let mut command = process::cargo(["test", "--no-fail-fast"]);
    shared_build::apply_to(&mut command);
    command.arg("--all-features");
    if !arguments
        .iter()
        .any(|argument| argument.starts_with("-p") || argument.starts_with("--package"))
    {
        command.arg("--workspace");
    }
    command.args(arguments);
    process::announce(&command);
    let filtered = !has_own_output(arguments);
    if filtered {
        if !arguments.iter().any(|argument| argument == "--") {
            command.arg("--");
        }
        command.arg(SHOW_OUTPUT);
    }
    if stdout().is_terminal() && env::var_os("CARGO_TERM_COLOR").is_none() {
        command.env("CARGO_TERM_COLOR", "always");
    }
    servers.set_env(&mut command);
    set_threads(&mut command, cores().max(THREADS));
    let exit = watch::run(&mut command, Limits::from_env()?.for_cargo(), |line| {
        if tally.read(line) || !filtered {
            println!("{line}");
        }
    })?;
    process::succeeded(&command, exit.status)
}

/// Sets the number of test threads, unless the user already set it.
fn set_threads(command: &mut Command, threads: usize) {
    if env::var_os(THREADS_VARIABLE).is_none() {
        command.env(THREADS_VARIABLE, threads.to_string());
    }
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn has_own_output(arguments: &[String]) -> bool {
    let own = [SHOW_OUTPUT, "--nocapture", "--no-capture", "--list", "--no-run"];
    arguments.iter().any(|argument| own.contains(&argument.as_str()))
}
