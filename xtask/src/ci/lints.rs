//! Runs rustfmt and Clippy on the workspace and on the crates outside it.

use std::process::Command;

use crate::error::Error;
use crate::fuzz;
use crate::process::{self, cargo};
use crate::released::sources::COMMIT;

/// The benchmarks' third-party clients, which are outside the workspace.
const PEERS: [&str; 2] = ["--manifest-path", "tests/peers/Cargo.toml"];

/// Git pathspecs for the code that only these crates compile.
const PEERS_SOURCES: [&str; 2] = ["tests/peers", "tests/bench/benches/stores/peers/protocol.rs"];
const FUZZER_SOURCES: [&str; 3] = ["tests/fuzz", "*/properties.rs", "*/properties/*"];

const DENY_WARNINGS: [&str; 3] = ["--", "-D", "warnings"];

pub(super) fn format() -> Result<(), Error> {
    process::run(&mut cargo(["fmt", "--all", "--check"]))?;
    process::run(cargo(["fmt", "--check"]).args(fuzz::MANIFEST))?;
    process::run(cargo(["fmt", "--check"]).args(PEERS))
}

/// Lints the workspace without generating code, which is faster than the shared build.
pub(super) fn clippy() -> Result<(), Error> {
    let mut workspace = cargo(["clippy", "--workspace", "--all-targets", "--all-features"]);
    process::run(workspace.arg("--keep-going").args(DENY_WARNINGS))
}

pub(super) fn clippy_on_other_crates() -> Result<(), Error> {
    for manifest in [PEERS, fuzz::MANIFEST] {
        // Their lock files also list the workspace's crates, so other changes can make them stale.
        process::run(cargo(["update", "--quiet", "--workspace", "--locked"]).args(manifest))?;
    }
    unless_released(&PEERS_SOURCES, clippy_on_peers)?;
    unless_released(&FUZZER_SOURCES, clippy_on_fuzzer)
}

/// Lints a crate that rarely changes, and whose dependencies take over a minute of CPU time to check.
fn unless_released(sources: &[&str], lint: fn() -> Result<(), Error>) -> Result<(), Error> {
    if is_released(sources) {
        let directory = sources[0];
        println!("{directory} is unchanged since the last release; `ci --full lints` checks it");
        return Ok(());
    }
    lint()
}

/// Lints the code that `--all-features` leaves out, and checks that no crate relies on a feature that
/// only another package enables.
pub(super) fn clippy_with_fewer_features() -> Result<(), Error> {
    process::run(cargo(["clippy", "-p", "coordinator-cli"]).args(DENY_WARNINGS))
}

pub(super) fn clippy_on_peers() -> Result<(), Error> {
    let mut peers = cargo(["clippy", "--locked", "--target-dir"]);
    peers.arg(process::target_dir().join("peers"));
    process::run(peers.args(PEERS).args(DENY_WARNINGS))
}

pub(super) fn clippy_on_fuzzer() -> Result<(), Error> {
    process::run(fuzz::cargo_for_fuzzing("clippy").args(DENY_WARNINGS))
}

/// Returns whether git confirms that `sources` are the same as in the last release. Lock files don't
/// count, because every new version changes them.
fn is_released(sources: &[&str]) -> bool {
    let mut git = Command::new("git");
    git.current_dir(process::root()).args(["diff", "--quiet", COMMIT, "--", ":!*Cargo.lock"]);
    git.args(sources).output().is_ok_and(|it| it.status.success())
}
