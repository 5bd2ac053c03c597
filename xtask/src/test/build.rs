//! Compiles the test binaries.
//!
//! The quick tier is built without MySQL and Kubernetes, and everything else with all features. The
//! extended tier reuses the quick tier's integration test binaries, which take the longest to compile.

use std::collections::BTreeSet;
use std::env;
use std::path::Path;
use std::process::Command;

use super::CARGO_TEST;
use super::tiers::{self, Tier};
use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::process;

const INCREMENTAL_VARIABLE: &str = "CARGO_INCREMENTAL";

/// Builds and returns the binaries that can contain a tier's tests.
pub(super) fn programs(tier: Tier) -> Result<Vec<Artifact>, Error> {
    let mut programs = match tier {
        Tier::Quick => return build(tier, tiers::quick_targets()),
        Tier::Slow => Vec::new(),
        Tier::Extended => build(Tier::Quick, tiers::quick_targets())?,
    };
    // Both builds write programs such as `test-node` to the same path, so this one must be last.
    let others = build(tier, other_targets(&metadata()?, &process::root()))?;
    programs.retain(|quick| {
        let is_same = |it: &Artifact| it.package == quick.package && it.name == quick.name;
        !others.iter().any(is_same)
    });
    programs.extend(others);
    programs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(programs)
}

/// Builds the binaries that a plain `cargo test --workspace --all-features` would run.
pub(super) fn with_all_features() -> Result<Vec<Artifact>, Error> {
    build(Tier::Slow, [""; 0])
}

/// Creates the `cargo test` command for a tier. Incremental compilation slows down a clean build,
/// so it is off unless the user enables it.
pub(super) fn cargo_test(tier: Tier) -> Command {
    let mut command = process::cargo(CARGO_TEST);
    command.args(tiers::packages(tier));
    if env::var_os(INCREMENTAL_VARIABLE).is_none() {
        command.env(INCREMENTAL_VARIABLE, "0");
    }
    command
}

fn build(tier: Tier, targets: impl IntoIterator<Item: AsRef<str>>) -> Result<Vec<Artifact>, Error> {
    let mut command = cargo_test(tier);
    command.arg("--no-run");
    for target in targets {
        command.arg(target.as_ref());
    }
    artifacts::build_tests(&mut command)
}

fn metadata() -> Result<String, Error> {
    let mut command = process::cargo(["metadata", "--no-deps", "--format-version=1"]);
    let mut json = String::new();
    let status = process::read_lines(&mut command, |line| json.push_str(line))?;
    process::succeeded(&command, status).map(|()| json)
}

/// Returns the cargo arguments that select every target with tests, except for the quick tier's
/// integration tests.
fn other_targets(metadata: &str, root: &Path) -> BTreeSet<String> {
    let targets = metadata.split(r#"{"kind":[""#).skip(1).filter_map(|text| {
        let (target, _) = text.split_once('}')?;
        let (kind, _) = target.split_once('"')?;
        let name = artifacts::string(target, "name")?;
        let source = artifacts::string(target, "src_path")?;
        let source = Path::new(&source).strip_prefix(root).ok();
        match kind {
            _ if !target.contains(r#""test":true"#) => None,
            "test" if source.is_some_and(|it| tiers::is_quick_target(&name, it)) => None,
            "test" | "bin" | "example" | "bench" => Some(format!("--{kind}={name}")),
            _ => Some("--lib".to_owned()),
        }
    });
    targets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_every_target_with_tests_that_the_quick_tier_omits() {
        let targets = other_targets(&metadata().unwrap(), &process::root());
        for selected in [
            "--lib",
            "--bin=coordinator",
            "--example=testing_your_code",
            "--test=postgres_faults",
            // The quick tier only has some of the binaries with this name.
            "--test=conformance",
        ] {
            assert!(targets.contains(selected), "{selected} in {targets:?}");
        }
        for omitted in ["--test=nodes", "--bin=sim", "--example=leader"] {
            assert!(!targets.contains(omitted), "{omitted} in {targets:?}");
        }
    }
}
