//! Finds the Python and Node tools that the bindings need. CI installs Python if it is missing.

use std::path::PathBuf;
use std::process::Command;

use coordinator_servers::find_program;

use super::install::{Package, install, manual_command};
use super::{conda, in_ci};
use crate::error::Error;

/// Each tool's package, and a command that succeeds if a suitable version is installed. Node and
/// npm have no package, because distributions would install an older Node.
const PROBES: [(Option<Package>, &str, &[&str]); 3] = [
    (
        Some(Package::PythonVenv),
        "python3",
        &["-c", "import ensurepip, sys; sys.exit(sys.version_info < (3, 10))"],
    ),
    (None, "node", &["-e", "process.exit(+(parseInt(process.versions.node) < 26))"]),
    (None, "npm", &["--version"]),
];

/// Runs `work` if the tools are available. Otherwise, reports a skip, or fails in CI.
pub(crate) fn if_available(work: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
    const NEEDED: &str = "the bindings need Python 3.10+ with venv, and Node 26+ with npm";
    for (package, program, arguments) in PROBES {
        let probe = || Command::new(program).args(arguments).output();
        let is_found = || probe().is_ok_and(|output| output.status.success());
        if is_found() {
            continue;
        }
        if !in_ci() {
            println!("SKIPPED: {NEEDED}");
            return Ok(());
        }
        if !(package.map_or(Ok(false), install)? && is_found()) {
            return Err(Error::Server(format!("no suitable `{program}` found; {NEEDED}")));
        }
    }
    work()
}

/// Returns the interpreter of one Python version, from conda-forge.
pub(crate) fn provide_python(version: &str) -> Result<PathBuf, Error> {
    let (name, package) = (format!("python-{version}"), format!("python={version}"));
    let directory = conda::provide(&name, &package, "python3", "skip this check")?;
    Ok(directory.join("python3"))
}

pub(crate) fn provide_uwsgi() -> Result<(), Error> {
    if find_program("uwsgi", &[]).is_some() || install(Package::Uwsgi)? {
        return Ok(());
    }
    let command = manual_command(&[Package::Uwsgi]);
    Err(Error::Server(format!("install uWSGI first ({command})")))
}
