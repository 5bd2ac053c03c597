//! `cargo xtask beside [REVISION]`: checks shared locks, wakeups and consumers in a fleet that includes a past release.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::packages::write;
use crate::process::{self, cargo};
use crate::released::sources;

/// Versions 0.1.6 back to 0.1.2. Shared locks, wakeups or polling work differently in each.
const RELEASES: [&str; 5] = ["c8108338", "cd0929e0", "ce084ac7", "0ddda720", "39d64bfd"];
const CLIENT: &str = "src/bin/lease-client.rs";
const CONSUMER: &str = "tests/integration/src/bin/consumer-client.rs";
/// Releases before 0.1.6 have no table consumer.
const TABLE_CONSUMER: &str = "coordinator-node/src/shards/batches.rs";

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
    // As a part of the command's package, the client shares its build.
    let client = fs::read_to_string(process::root().join("tests/integration").join(CLIENT));
    let client = client.map_err(Error::io(format!("read {CLIENT}")))?;
    write(&checkout(revision)?.join("coordinator-cli").join(CLIENT), &client)?;
    let old = build_command(revision, "debug")?;
    let mut wakeups =
        cargo(["xtask", "test", "--test", "backends", "wakeups::", "--", "--nocapture"]);
    process::run(wakeups.env("COORDINATOR_TEST_OLD_CLIENT", old.with_file_name("lease-client")))?;
    let mut test = cargo(["xtask", "test", "--slow", "optional_stores"]);
    process::run(test.env("COORDINATOR_TEST_OLD_CLI", old))?;
    test_consumers(&checkout(revision)?)
}

/// Upgrades a fleet of consumers from the release in `directory`, and rolls it back.
fn test_consumers(directory: &Path) -> Result<(), Error> {
    if !directory.join(TABLE_CONSUMER).exists() {
        return Ok(());
    }
    let consumer = fs::read_to_string(process::root().join(CONSUMER));
    write(&directory.join(CONSUMER), &consumer.map_err(Error::io(format!("read {CONSUMER}")))?)?;
    let target = directory.join("target");
    let mut build = cargo(["build", "--locked", "--package=coordinator-integration"]);
    build.args(["--bin=consumer-client", "--target-dir"]).arg(&target);
    process::run(build.current_dir(directory))?;
    let mut test = cargo(["xtask", "test", "--test", "backends", "consumer_versions::"]);
    process::run(test.env("COORDINATOR_TEST_OLD_CONSUMER", target.join("debug/consumer-client")))
}

/// Builds the command of a past revision with the `debug` or `release` profile, and returns its path.
pub(crate) fn build_command(revision: &str, profile: &str) -> Result<PathBuf, Error> {
    let directory = checkout(revision)?;
    let (target, mut build) = (directory.join("target"), cargo(["build", "--locked"]));
    build.args(["--package=coordinator-cli", "--all-features", "--target-dir"]);
    build.arg(&target).args((profile == "release").then_some("--release"));
    process::run(build.current_dir(&directory))?;
    Ok(target.join(profile).join("coordinator"))
}

fn checkout(revision: &str) -> Result<PathBuf, Error> {
    let directory = process::target_dir().join("beside").join(revision);
    if !directory.join("Cargo.toml").exists() {
        sources::extract(revision, &[], &directory)?;
    }
    Ok(directory)
}
