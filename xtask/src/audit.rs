//! `cargo xtask audit`: checks the dependencies with cargo-deny, and the workflows with actionlint.

use std::path::PathBuf;
use std::process::Command;

use coordinator_servers::find_program;

use crate::error::Error;
use crate::process;
use crate::provision::conda;
use crate::report::Steps;

/// The checks that don't download the advisory database.
const OFFLINE_CHECKS: [&str; 2] = ["licenses", "sources"];

pub(crate) fn run(checks: &[String]) -> Result<(), Error> {
    let checks: Vec<&str> = checks.iter().map(String::as_str).collect();
    deny(if checks.is_empty() { &OFFLINE_CHECKS } else { &checks })
}

/// Runs the checks whose outcome depends only on the repository.
pub(crate) fn offline(steps: &mut Steps) {
    steps.step("licenses and sources", || deny(&OFFLINE_CHECKS));
    steps.step("workflows", || {
        let actionlint = provide("actionlint", "1.7")?;
        process::run(Command::new(actionlint).current_dir(process::root()))
    });
}

fn deny(checks: &[&str]) -> Result<(), Error> {
    let mut deny = Command::new(provide("cargo-deny", "0.19")?);
    deny.current_dir(process::root());
    deny.args(["--locked", "--workspace", "check", "--config", "deny.toml"]);
    process::run(deny.args(checks))
}

fn provide(program: &str, version: &str) -> Result<PathBuf, Error> {
    if let Some(installed) = find_program(program, &[]) {
        return Ok(installed);
    }
    let (package, otherwise) = (format!("{program}={version}"), format!("put `{program}` on PATH"));
    Ok(conda::provide(program, &package, program, &otherwise)?.join(program))
}
