//! Runs the README's first program on its default store.

use std::fs;

use super::platform::{self, Platform};
use super::takeover;
use crate::error::Error;
use crate::{artifacts, packages, process};

const PROGRAM: &str = "readme_0";

pub(super) fn run(platform: &Platform) -> Result<(), Error> {
    let project = platform::directory().join("readme");
    packages::write_readme_project(&project, "CHECKOUT")?;
    // A path dependency includes uncommitted changes, and isn't rebuilt if there are none.
    let (manifest, node) = (project.join("Cargo.toml"), process::root().join("coordinator-node"));
    let text = fs::read_to_string(&manifest).map_err(Error::io("read the README's manifest"))?;
    let path = format!("path = '{}'", node.display());
    packages::write(&manifest, &text.replace("git = CHECKOUT", &path))?;

    let mut build = platform.cargo_in(&project, "build")?;
    build.args(["--bin", PROGRAM, "--config=profile.dev.debug=false"]);
    let built = artifacts::build("bin", &mut build)?;
    let missing = || Error::Unexpected("the README has no program".to_owned());
    let program = &built.first().ok_or_else(missing)?.executable;
    takeover::check(platform, "rust", || platform.command(program))
}
