//! `cargo xtask bench rebuild [REVISION]`: measures how long the README's program takes to rebuild in
//! release mode after a one-word edit, with this checkout and with a baseline revision.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::process::{self, cargo};
use crate::{packages, report};

const ROUNDS: usize = 3;

/// A word in the README's program.
const WORD: &str = "scheduler";

pub(super) fn run(arguments: &[String]) -> Result<(), Error> {
    let directory = process::target_dir().join("rebuild");
    let repository = packages::snapshot()?;
    let mut sources = vec![("this checkout", format!("\"file://{}\"", repository.display()))];
    match arguments {
        [] => {}
        [revision] => sources.push((revision, at_revision(revision)?)),
        _ => {
            return Err(Error::Usage("usage: cargo xtask bench rebuild [REVISION]".to_owned()));
        }
    }
    let mut rows = Vec::new();
    for (name, git) in sources {
        let project = directory.join("readme");
        packages::write_readme_project(&project, &git)?;
        let (cpu, elapsed) = measure(&project, &directory)?;
        rows.push(vec![name.to_owned(), report::seconds(elapsed), report::seconds(cpu)]);
    }
    println!("\n{}", report::table(&["Coordinator", "time", "CPU"], &rows));
    Ok(())
}

/// Returns the text that follows `git =` in a dependency on this repository's `revision`.
fn at_revision(revision: &str) -> Result<String, Error> {
    let mut git = Command::new("git");
    git.current_dir(process::root()).args(["rev-parse", "--verify", revision]);
    let mut commit = String::new();
    let status = process::read_lines(&mut git, |line| commit.push_str(line))?;
    process::succeeded(&git, status)?;
    Ok(format!("\"file://{}\", rev = \"{commit}\"", process::root().display()))
}

/// Returns the CPU time and elapsed time of the median rebuild.
fn measure(project: &Path, target: &Path) -> Result<(Duration, Duration), Error> {
    let cpu_time = || {
        let unsupported = || Error::Unexpected("CPU time is only available on Linux".to_owned());
        report::children_cpu_time().ok_or_else(unsupported)
    };
    let mut build = cargo(["build", "--release", "--bin=readme_0"]);
    build.current_dir(project).env("CARGO_TARGET_DIR", target);
    process::run(&mut build)?;
    let path = project.join("src/bin/readme_0.rs");
    let program = fs::read_to_string(&path).map_err(Error::io("read the README's program"))?;
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let edited = program.replace(WORD, &format!("{WORD}{round}"));
        fs::write(&path, edited).map_err(Error::io("edit the README's program"))?;
        let (cpu_before, started) = (cpu_time()?, Instant::now());
        process::run(&mut build)?;
        rounds.push((cpu_time()?.saturating_sub(cpu_before), started.elapsed()));
    }
    rounds.sort();
    Ok(rounds[ROUNDS / 2])
}
