//! The first thing that a user runs after installing each artifact.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::dist::files;
use crate::error::Error;
use crate::process;

/// What the first program in each package's README prints when its job runs.
const JOB_RAN: &str = "report due at";

/// Ends a program that hangs. The check doesn't judge speed.
const LIMIT: Duration = Duration::from_mins(2);

const LOCK: &str = "quick-start";

/// Has the command hold a lock while it runs a second copy of itself, at `path`, which must list
/// that lock. Windows doesn't have `exec`, so there the command only lists an empty store.
pub(super) fn command(mut command: Command, path: &Path) -> Result<(), Error> {
    let store = ["--backend", "sqlite:fleet.db"];
    if cfg!(windows) {
        process::run(command.args(store).arg("migrate"))?;
        return Ok(());
    }
    command.args(store).args(["exec", "--lock", LOCK, "--"]);
    let status = process::output(command.arg(path).args(store).arg("status"))?;
    print!("{status}");
    if status.contains(LOCK) {
        return Ok(());
    }
    Err(Error::Unexpected(format!("`coordinator status` doesn't list the lock `{LOCK}`")))
}

pub(super) fn python(mut python: Command, directory: &Path) -> Result<(), Error> {
    files::write(&directory.join("job.py"), &first_program("python", "python")?)?;
    process::run_until_it_prints(python.args(["-u", "job.py"]), JOB_RAN, LIMIT)
}

pub(super) fn node(mut node: Command, directory: &Path) -> Result<(), Error> {
    files::write(&directory.join("job.mjs"), &first_program("node", "js")?)?;
    process::run_until_it_prints(node.arg("job.mjs"), JOB_RAN, LIMIT)
}

fn first_program(package: &str, language: &str) -> Result<String, Error> {
    let path = format!("bindings/{package}/README.md");
    let readme = files::read(&process::root().join(&path))?;
    let mut lines = readme.lines().skip_while(|line| line.strip_prefix("```") != Some(language));
    lines.next().ok_or_else(|| Error::Unexpected(format!("{path} has no {language} program")))?;
    Ok(lines.take_while(|line| *line != "```").collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_readme_starts_with_the_program_that_the_check_expects() {
        assert!(first_program("python", "python").unwrap().contains(JOB_RAN));
        assert!(first_program("node", "js").unwrap().contains(JOB_RAN));
    }
}
