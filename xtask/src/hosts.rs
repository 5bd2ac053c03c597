//! `cargo xtask hosts`: adds Coordinator to small applications outside the workspace.
//!
//! The workspace has one lock file and unifies its features, so it can't show what a new dependency
//! does to an application. These projects use the newest published crates instead.

mod minimum;
mod resolution;
mod run;
mod servers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use coordinator_servers::Folder;

use crate::error::Error;
use crate::packages::write;
use crate::process::{self, cargo};

const HOSTS: &str = "tests/hosts";

/// Runs the command with these command-line arguments.
pub(crate) fn run(mut arguments: &[String]) -> Result<(), Error> {
    let mut checkout = process::root();
    if let [flag, path, rest @ ..] = arguments
        && flag == "--checkout"
    {
        checkout = fs::canonicalize(path).map_err(Error::io(format!("find {path}")))?;
        arguments = rest;
    }
    let outside = Outside::new(checkout)?;
    match arguments {
        [] => resolution::check(&outside),
        [flag, names @ ..] if flag == "--run" => run::hosts(&outside, names),
        [argument, ..] => {
            Err(Error::Usage(format!("unexpected argument `{argument}` for `hosts`")))
        }
    }
}

/// A temporary copy of `tests/hosts`.
struct Outside {
    folder: Folder,
    /// The checkout of Coordinator that the copies depend on.
    checkout: PathBuf,
    /// The hosts' directory names.
    hosts: Vec<String>,
}

impl Outside {
    fn new(checkout: PathBuf) -> Result<Self, Error> {
        let source = process::root().join(HOSTS);
        let entries = fs::read_dir(&source).map_err(Error::io(format!("list {HOSTS}")))?;
        let projects = entries.flatten().filter(|it| it.path().is_dir());
        let names = projects.map(|it| it.file_name().to_string_lossy().into_owned());
        let mut outside = Self { folder: Folder::new(None)?, checkout, hosts: names.collect() };
        outside.hosts.sort();
        let mut copy = Command::new("cp");
        output(copy.arg("-R").arg(source.join(".")).arg(outside.path("")))?;
        for host in &outside.hosts {
            let path = outside.path(host).join("Cargo.toml");
            let mut manifest =
                read(&path)?.replace("../../..", &outside.checkout.to_string_lossy());
            if host == minimum::HOST {
                manifest += &minimum::pins(&outside.checkout)?;
            }
            write(&path, &manifest)?;
        }
        Ok(outside)
    }

    fn path(&self, project: &str) -> PathBuf {
        self.folder.path().join(project)
    }

    fn cargo(&self, project: &str, arguments: &[&str]) -> Command {
        let mut command = cargo(arguments);
        command.current_dir(self.path(project));
        command
    }
}

fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))
}

/// Returns a program's stdout, or an error that includes its stderr.
fn output(command: &mut Command) -> Result<String, Error> {
    let line = process::line(command);
    let output = command.output();
    let output = output.map_err(Error::io(format!("start `{line}`")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(Error::Unexpected(format!("`{line}` failed:\n{errors}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
