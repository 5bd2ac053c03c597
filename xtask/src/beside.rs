//! `cargo xtask beside [REVISION]`: runs shared locks in a fleet that includes a past release.

use std::path::PathBuf;

use crate::error::Error;
use crate::process::{self, cargo};
use crate::released::sources;

/// Versions 0.1.3 and 0.1.2. Shared locks make different requests in each.
const RELEASES: [&str; 2] = ["0ddda720", "39d64bfd"];

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    match arguments {
        [] if sources::has_history("fleets with past releases")? => {
            RELEASES.into_iter().try_for_each(test_beside)
        }
        [] => Ok(()),
        [revision] => test_beside(revision),
        _ => Err(Error::Usage("usage: cargo xtask beside [REVISION]".into())),
    }
}

fn test_beside(revision: &str) -> Result<(), Error> {
    let old = build_command(revision, "debug")?;
    let mut test = cargo(["xtask", "test", "--slow", "optional_stores"]);
    process::run(test.env("COORDINATOR_TEST_OLD_CLI", old))
}

/// Builds the command of a past revision with the `debug` or `release` profile, and returns its path.
pub(crate) fn build_command(revision: &str, profile: &str) -> Result<PathBuf, Error> {
    let directory = process::target_dir().join("beside").join(revision);
    if !directory.join("Cargo.toml").exists() {
        sources::extract(revision, &[], &directory)?;
    }
    let (target, mut build) = (directory.join("target"), cargo(["build", "--locked"]));
    build.args([
        "--package=coordinator-cli",
        "--all-features",
        "--target-dir",
    ]);
    build
        .arg(&target)
        .args((profile == "release").then_some("--release"));
    process::run(build.current_dir(&directory))?;
    Ok(target.join(profile).join("coordinator"))
}
