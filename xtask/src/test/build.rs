//! Compiles the test binaries.
//!
//! Outside CI, the quick tier has a smaller build of its own, without MySQL, Kubernetes or the other
//! tiers' binaries. Otherwise, all tiers filter the same binaries.

use std::env;
use std::process::Command;

use super::packages::Package;
use super::tiers::{QUICK_BINARY, Tier};
use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::{process, shared_build};

const INCREMENTAL_VARIABLE: &str = "CARGO_INCREMENTAL";

/// The features that no package in the quick tier enables. With these, the tier has every feature
/// except for MySQL and Kubernetes.
const QUICK_FEATURES: &str = "--features=coordinator-node/metrics";

/// Builds and returns the binaries that can contain a tier's tests.
pub(super) fn programs(tier: Tier) -> Result<Vec<Artifact>, Error> {
    let mut command = cargo_test(tier)?;
    if has_small_build(tier) {
        command.args(["--lib", "--test", QUICK_BINARY]);
    } else {
        command.arg("--tests");
    }
    artifacts::build_tests(command.arg("--no-run"))
}

/// Creates the `cargo test` command for a tier. Incremental compilation slows down a clean build,
/// so it is off unless the user enables it.
pub(super) fn cargo_test(tier: Tier) -> Result<Command, Error> {
    let mut command =
        if has_small_build(tier) { small_build("test")? } else { shared_build::cargo("test") };
    command.arg("--no-fail-fast");
    if env::var_os(INCREMENTAL_VARIABLE).is_none() {
        command.env(INCREMENTAL_VARIABLE, "0");
    }
    Ok(command)
}

fn has_small_build(tier: Tier) -> bool {
    tier == Tier::Quick && !shared_build::is_selected()
}

/// Creates a cargo command for the quick tier's packages and features.
///
/// It also selects packages that the tier doesn't build, such as the CLI. This keeps most dependency
/// features the same as in the other tiers, and avoids recompiling.
pub(super) fn small_build(subcommand: &str) -> Result<Command, Error> {
    let mut command = process::cargo([subcommand, "--workspace", QUICK_FEATURES]);
    let slow = Package::all()?.into_iter().filter(|it| it.is_slow);
    command.args(slow.map(|it| format!("--exclude={}", it.name)));
    Ok(command)
}
