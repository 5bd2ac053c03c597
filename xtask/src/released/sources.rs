//! Reads the programs of past releases from git. Each directory in `tests/released` is named after
//! its release's commit.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use crate::error::Error;
use crate::packages::{blocks, write};
use crate::process;

/// The recordings, relative to the repository's root.
pub(crate) const RELEASES: &str = "tests/released";

/// Returns the names of the recorded releases.
pub(crate) fn releases() -> Result<Vec<String>, Error> {
    let entries = fs::read_dir(process::root().join(RELEASES));
    let entries = entries.map_err(Error::io(format!("list {RELEASES}")))?;
    let directories = entries.flatten().filter(|it| it.path().join("Cargo.toml").exists());
    let mut names: Vec<_> =
        directories.map(|it| it.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    Ok(names)
}

/// Returns whether this clone has every release's commit. If it doesn't, this reports that `check`
/// is skipped, or fails in CI.
pub(crate) fn has_history(check: &str) -> Result<bool, Error> {
    has_commits(&releases()?, check, env::var_os("CI").is_some())
}

fn has_commits(commits: &[String], check: &str, is_required: bool) -> Result<bool, Error> {
    let Some(missing) = commits.iter().find(|it| !exists(it)) else {
        return Ok(true);
    };
    let problem = format!(
        "release {missing} is not in the git history; run `git fetch --unshallow`, or use a full \
         clone"
    );
    if is_required {
        return Err(Error::Unexpected(format!("cannot check {check}: {problem}")));
    }
    println!("SKIPPED {check}: {problem}");
    Ok(false)
}

fn exists(commit: &str) -> bool {
    let output = git(&["cat-file", "-e", &format!("{commit}^{{commit}}")]).output();
    output.is_ok_and(|it| it.status.success())
}

/// Replaces `to` with a workspace of all released Rust programs. Each release's directory has its
/// manifest, `api`, `examples`, and the README's programs as `readme/1.rs`, `readme/2.rs` and so on.
pub(crate) fn restore_rust(to: &Path) -> Result<(), Error> {
    if to.exists() {
        fs::remove_dir_all(to).map_err(Error::io(format!("remove {}", to.display())))?;
    }
    copy(&process::root().join(RELEASES), to).map_err(Error::io(format!("copy {RELEASES}")))?;
    for release in releases()? {
        let directory = to.join(&release);
        extract(&release, &["examples"], &directory)?;
        let readme = process::output(&mut git(&["show", &format!("{release}:README.md")]))?;
        for (number, code) in (1..).zip(blocks(&readme, "rust,no_run\n")) {
            write(&directory.join(format!("readme/{number}.rs")), code)?;
        }
    }
    Ok(())
}

/// Writes some paths of a commit, or of a directory such as `COMMIT:bindings/node`, to `to`. An empty
/// list selects everything.
pub(crate) fn extract(tree: &str, paths: &[&str], to: &Path) -> Result<(), Error> {
    fs::create_dir_all(to).map_err(Error::io(format!("create {}", to.display())))?;
    let archive = to.join("source.tar");
    let mut export = git(&["archive", "--output"]);
    process::output(export.arg(&archive).arg(tree).args(paths))?;
    let mut tar = Command::new("tar");
    process::output(tar.current_dir(to).args(["-xmf", "source.tar"]))?;
    fs::remove_file(&archive).map_err(Error::io(format!("remove {}", archive.display())))
}

/// Copies a file or directory, without installed packages and bytecode.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.ends_with("node_modules") || from.ends_with("__pycache__") {
        return Ok(());
    }
    if !from.is_dir() {
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        return fs::copy(from, to).map(drop);
    }
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))
    })
}

fn git(arguments: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.current_dir(process::root()).args(arguments);
    git
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_commit_is_skipped_unless_it_is_required() {
        let commits = ["f".repeat(40)];
        assert!(!has_commits(&commits, "nothing (this is a test)", false).unwrap());
        let error = has_commits(&commits, "the programs", true).unwrap_err();
        assert!(error.to_string().contains("`git fetch --unshallow`"));
    }
}
