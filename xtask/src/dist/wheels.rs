//! Builds the wheels of the Python library and of the command, with maturin.

use std::process::Command;

use super::notices::{Notices, OWN_LICENSES, THIRD_PARTY};
use super::output::{Artifact, File, Output};
use super::platform::Platform;
use super::{compile, files, repository};
use crate::error::Error;
use crate::process;
use crate::provision::cross::Toolchain;
use crate::provision::pip;

/// The directories that have a `pyproject.toml`.
pub(super) const LIBRARY_PROJECT: &str = "bindings/python";
pub(super) const COMMAND_PROJECT: &str = "packaging/python";

const GLIBC_POLICY: &str = "manylinux2014";
const MUSL_POLICY: &str = "musllinux_1_2";

pub(super) fn build_library(
    platform: &Platform,
    notices: &Notices,
    output: &Output,
) -> Result<(), Error> {
    let mut maturin = maturin(platform.target, output)?;
    if platform.os() == "linux" {
        let policy = if platform.is_musl() { MUSL_POLICY } else { GLIBC_POLICY };
        maturin.args(["--compatibility", policy]);
    }
    compile::for_library(&mut maturin, platform);
    run_with_licenses(maturin, LIBRARY_PROJECT, Artifact::Python, platform, notices)?;
    output.find(File::LibraryWheel(platform)).map(drop)
}

pub(super) fn build_command(
    platform: &Platform,
    notices: &Notices,
    output: &Output,
) -> Result<(), Error> {
    let mut maturin = maturin(platform.command_target, output)?;
    if platform.os() == "linux" {
        // A static program runs with either C library.
        maturin.args(["--compatibility", GLIBC_POLICY, MUSL_POLICY]);
    }
    compile::for_command(&mut maturin, platform);
    run_with_licenses(maturin, COMMAND_PROJECT, Artifact::Command, platform, notices)?;
    output.find(File::CommandWheel(platform)).map(drop)
}

fn maturin(target: &str, output: &Output) -> Result<Command, Error> {
    let pins = files::read(&process::root().join(LIBRARY_PROJECT).join("requirements-dev.txt"))?;
    let pin = pins.lines().find(|line| line.starts_with("maturin=="));
    let missing = || Error::Unexpected("requirements-dev.txt doesn't pin maturin".to_owned());
    let programs = pip::provide("dist/maturin", &[pin.ok_or_else(missing)?])?;
    let mut maturin = Command::new(programs.join("maturin"));
    Toolchain::provide(target)?.configure(&mut maturin)?;
    // Fail if the wheel needs a library or a symbol that its platform doesn't guarantee.
    maturin.args(["build", "--locked", "--auditwheel=check", "--target", target]);
    maturin.args(output.profile.flag());
    maturin.arg("--out").arg(output.directory());
    Ok(maturin)
}

/// A wheel's licenses and README must be in its project's directory, so put them there temporarily.
fn run_with_licenses(
    mut maturin: Command,
    project: &str,
    artifact: Artifact,
    platform: &Platform,
    notices: &Notices,
) -> Result<(), Error> {
    let project = process::root().join(project);
    notices.write(artifact, platform, &project)?;
    let readme = project.join("README.md");
    let original = files::read(&readme)?;
    let linked = repository::url().map(|url| repository::with_absolute_links(&original, &url));
    if let Some(text) = &linked {
        files::write(&readme, text)?;
    }
    let built = process::run(maturin.current_dir(&project));
    if linked.is_some() {
        files::write(&readme, &original)?;
    }
    let mut licenses = OWN_LICENSES.into_iter().chain([THIRD_PARTY]);
    built.and(licenses.try_for_each(|name| files::remove(&project.join(name))))
}
