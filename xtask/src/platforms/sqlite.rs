//! Runs the SQLite backend's tests, which cover most of our platform-specific code.

use std::time::Duration;

use super::platform::Platform;
use crate::error::Error;
use crate::test::tiers::LOAD_CHECKS;
use crate::{artifacts, process};

const LIMIT: Duration = Duration::from_mins(15);

/// Most tests spend their time waiting, so more of them can run concurrently than there are cores.
const THREADS: &str = "--test-threads=16";

/// The modules of the `files` tests that depend on the kernel's file locks. They need Unix.
const FILE_LOCK_TESTS: [&str; 2] = ["crashes::", "replacement::"];

/// The conformance checks that start a second process.
const PROCESS_CHECKS: &str = "two_processes_";

/// Runs the unit tests and the conformance suite, and the tests of file locks.
pub(super) fn test(platform: &Platform) -> Result<(), Error> {
    let mut build = platform.cargo("test")?;
    build.args(["--locked", "--no-run", "--package=coordinator-sqlite"]);
    build.args(["--lib", "--test=quick"]);
    build.args((!platform.is_windows()).then_some("--test=files"));
    let programs = artifacts::build_tests(&mut build)?;
    if !programs.iter().any(|it| it.name == "quick") {
        return Err(Error::Unexpected("cargo built no conformance suite".into()));
    }
    let mut outcome = Ok(());
    for program in programs {
        for arguments in runs_of(&program.name) {
            let mut test = platform.command(&program.executable);
            test.current_dir(&program.package).args(*arguments);
            // These need a fast machine to themselves.
            test.args(LOAD_CHECKS.iter().flat_map(|name| ["--skip", name]));
            outcome = outcome.and(process::run_for(&mut test, LIMIT));
        }
    }
    outcome
}

/// Returns the arguments for each run of a test program.
///
/// Tests that start processes run one per core, because an emulator translates SQLite again in each
/// process. With more tests than cores, that can take longer than the backend's request timeout.
fn runs_of(program: &str) -> &'static [&'static [&'static str]] {
    match program {
        "files" => &[&FILE_LOCK_TESTS],
        "quick" => &[&[THREADS, "--skip", PROCESS_CHECKS], &[PROCESS_CHECKS]],
        _ => &[&[THREADS]],
    }
}
