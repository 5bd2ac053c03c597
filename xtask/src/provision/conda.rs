//! Installs conda-forge packages in the target directory, for programs that Debian doesn't package.

use std::ffi::OsStr;
use std::fs;
use std::io::stderr;
use std::path::PathBuf;
use std::process::Command;

use coordinator_servers::find_program;

use super::install::LIMIT;
use crate::error::Error;
use crate::process;

/// Returns the directory that holds the programs of the environment `name`.
pub(super) fn programs(name: &str) -> PathBuf {
    process::target_dir().join(name).join("bin")
}

/// Installs `package` in the environment `name`. Does nothing if micromamba isn't installed.
pub(super) fn install(name: &str, package: &str) -> Result<(), Error> {
    create(name, &[package])
}

/// Like [`install`], but takes any packages and options of `micromamba create`.
pub(super) fn create(name: &str, arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    creation(name).map_or(Ok(()), |mut create| process::run_for(create.args(arguments), LIMIT))
}

/// Installs `packages` in the environment `name`, choosing builds that run on the given version of
/// glibc. Returns the environment's directory.
pub(crate) fn provide_for_glibc(
    name: &str,
    packages: &[&str],
    glibc: &str,
) -> Result<PathBuf, Error> {
    let environment = process::target_dir().join(name);
    let (record, wanted) = (environment.join("installed"), format!("{glibc} {packages:?}"));
    if fs::read_to_string(&record).is_ok_and(|installed| installed == wanted) {
        return Ok(environment);
    }
    let missing = || Error::Server(format!("cannot install {packages:?}; install micromamba"));
    let mut create = creation(name).ok_or_else(missing)?;
    process::run_for(create.args(packages).env("CONDA_OVERRIDE_GLIBC", glibc), LIMIT)?;
    fs::write(&record, wanted).map_err(Error::io(format!("write {}", record.display())))?;
    Ok(environment)
}

fn creation(name: &str) -> Option<Command> {
    let mut create = Command::new(find_program("micromamba", &[])?);
    create.args(["create", "--yes", "--quiet", "--prefix"]);
    create.arg(process::target_dir().join(name));
    create.args(["--override-channels", "--channel", "conda-forge"]);
    create.stdout(stderr());
    Some(create)
}

/// Returns the directory that holds `program`, after installing `package` if necessary. `otherwise`
/// tells the user how to do without micromamba.
pub(crate) fn provide(
    name: &str,
    package: &str,
    program: &str,
    otherwise: &str,
) -> Result<PathBuf, Error> {
    let directory = programs(name);
    if !directory.join(program).exists() {
        install(name, package)?;
    }
    if directory.join(program).exists() {
        return Ok(directory);
    }
    Err(Error::Server(format!("cannot install `{package}`; install micromamba, or {otherwise}")))
}
