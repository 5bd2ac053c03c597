//! Runs rustfmt and Clippy on the workspace and on the crates outside it.

use crate::error::Error;
use crate::process::{self, cargo};
use crate::test;

/// The benchmarks' third-party clients, which are outside the workspace.
const PEERS: [&str; 2] = ["--manifest-path", "tests/peers/Cargo.toml"];

const DENY_WARNINGS: [&str; 3] = ["--", "-D", "warnings"];

pub(super) fn format() -> Result<(), Error> {
    process::run(&mut cargo(["fmt", "--all", "--check"]))?;
    process::run(cargo(["fmt", "--check"]).args(PEERS))
}

pub(super) fn clippy() -> Result<(), Error> {
    let mut workspace = cargo(["clippy", "--workspace", "--all-targets", "--all-features"]);
    process::run(workspace.arg("--keep-going").args(DENY_WARNINGS))?;
    let mut peers = cargo(["clippy", "--locked", "--target-dir"]);
    peers.arg(process::target_dir().join("peers"));
    process::run(peers.args(PEERS).args(DENY_WARNINGS))
}

/// Lints the code that `--all-features` leaves out.
pub(super) fn clippy_with_fewer_features() -> Result<(), Error> {
    // The quick tier's selection has the command's default features, and shares most dependencies
    // with the main run. Including a test gives them their dev-dependencies' features too.
    let mut command = cargo(["clippy", "--bin=coordinator", "--test=layers"]);
    process::run(command.args(test::quick_packages()).args(DENY_WARNINGS))?;
    // Features are additive, so the runtime must compile with none enabled.
    let mut node = cargo(["clippy", "-p", "coordinator-node", "--no-default-features"]);
    process::run(node.args(DENY_WARNINGS))
}

/// Checks that the command doesn't rely on a feature that only another package enables.
pub(super) fn clippy_on_the_cli_alone() -> Result<(), Error> {
    process::run(cargo(["clippy", "-p", "coordinator-cli"]).args(DENY_WARNINGS))
}
