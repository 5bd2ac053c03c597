//! `cargo xtask dist`: builds and checks the files of a release.
//!
//! Cargo and Zig compile, maturin makes the wheels, napi-rs and npm make the npm packages, and
//! cargo-about collects the license notices. Their settings are in `packaging`.

mod archive;
mod check;
mod compile;
mod files;
mod notices;
mod npm;
mod options;
mod output;
mod platform;
mod publish;
mod repository;
mod wheels;

use std::collections::BTreeSet;

use self::notices::Notices;
use self::options::{Action, Options};
use self::output::{Artifact, Output};
pub(crate) use self::publish::crates::{KUBERNETES_API, rehearse as rehearse_crates};
pub(crate) use self::publish::run as publish;
use crate::error::Error;

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let options = Options::parse(arguments)?;
    let output = Output::new(options.profile);
    match options.action {
        Action::Build => build(&options, &output),
        Action::Check => check::built_files(&options.artifacts, &output),
        Action::CheckGit => check::git_url(&options.artifacts, options.profile),
    }
}

fn build(options: &Options, output: &Output) -> Result<(), Error> {
    output.prepare()?;
    let notices = Notices::default();
    let wants = |artifact| options.artifacts.contains(&artifact);
    // The glibc and musl platforms share one static command.
    let mut packaged = BTreeSet::new();
    for platform in &options.platforms {
        if wants(Artifact::Command) && packaged.insert(platform.command_target) {
            archive::build(platform, &notices, output)?;
            wheels::build_command(platform, &notices, output)?;
        }
        if wants(Artifact::Python) {
            wheels::build_library(platform, &notices, output)?;
        }
        if wants(Artifact::Node) {
            npm::build_platform_package(platform, &notices, output)?;
        }
    }
    if wants(Artifact::Node) {
        npm::build_main_package(output)?;
    }
    let checksums = output.write_checksums()?;
    println!("\n{}:\n{checksums}", output.directory().display());
    Ok(())
}
