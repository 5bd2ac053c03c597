//! Type-checks the code that we don't run on a platform.

use super::platform::Platform;
use crate::error::Error;
use crate::process;

/// The programs that a contributor runs first.
const TOOLS: [&str; 2] = ["--package=xtask", "--package=coordinator-demo"];

/// Checks the command, which uses every store and TLS, and what `platforms native` builds.
pub(super) fn workspace(platform: &Platform) -> Result<(), Error> {
    let mut check = platform.cargo("check")?;
    check.args(["--locked", "--package=coordinator-cli", "--all-features"]);
    process::run(&mut check)?;
    let mut check = platform.cargo("check")?;
    process::run(check.args(["--locked", "--package=coordinator-sqlite", "--tests"]))?;
    tools(platform)
}

pub(super) fn tools(platform: &Platform) -> Result<(), Error> {
    process::run(platform.cargo("check")?.arg("--locked").args(TOOLS))
}

pub(super) fn bindings(platform: &Platform) -> Result<(), Error> {
    let mut check = platform.cargo("check")?;
    check.args(["--package=coordinator-python", "--package=coordinator-napi"]);
    process::run(check.arg("--locked"))
}
