//! Checks that a test is skipped if its program is missing, and that it fails instead if the
//! program is required.
#![allow(clippy::unwrap_used, reason = "test helpers fail the test by panicking")]

use std::env;
use std::process::Command;

use coordinator_servers::{REQUIRE, Tool};

const NAME: &str = "a_missing_program_skips_the_test_unless_it_is_required";
const IS_CHILD: &str = "COORDINATOR_TEST_WITHOUT_CHROMIUM";

/// Runs the test in a child process with an empty `PATH`. Returns whether it passed, and its
/// stdout.
fn without_chromium(required: &str) -> (bool, String) {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args([NAME, "--exact", "--show-output"]);
    child.envs([(IS_CHILD, "1"), ("PATH", ""), (REQUIRE, required)]);
    let output = child.output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    (output.status.success(), stdout)
}

#[test]
fn a_missing_program_skips_the_test_unless_it_is_required() {
    if env::var_os(IS_CHILD).is_some() {
        return assert_eq!(Tool::Chromium.or_skip(), None);
    }
    let skipped = format!("\nskipped {NAME}: `chromium` is not installed\n");
    for required in ["", "postgres,chromium-driver"] {
        let (passed, stdout) = without_chromium(required);
        assert!(passed && stdout.contains(&skipped), "{stdout}");
    }
    let (passed, stdout) = without_chromium("postgres, chromium");
    assert!(!passed && stdout.contains("requires chromium"), "{stdout}");
}
