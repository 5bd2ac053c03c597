//! `cargo xtask features`: compiles the crates with only the features that an application enables.
//!
//! The workspace unifies its packages' features, which hides a missing `cfg` or a feature that one
//! crate forgets to enable in another.

mod each;
mod project;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::project::Project;
use crate::error::Error;
use crate::examples::LIMIT;
use crate::packages::{LEADS, blocks};
use crate::process;

/// The guides describe these in words: your own backend, unit tests, and a single machine.
const WITHOUT_A_NETWORK_STORE: [&str; 3] = [
    "cargo add --git URL coordinator-node",
    "cargo add --git URL coordinator-node -F memory",
    "cargo add --git URL coordinator-node -F sqlite",
];

/// The builds that only exist inside the workspace: the README's demo, and the node's lints with no
/// feature at all.
const IN_THE_WORKSPACE: [&str; 2] = [
    "check --locked -p coordinator-demo",
    "clippy --locked -p coordinator-node --no-default-features -- -D warnings",
];

pub(crate) fn run(mut arguments: &[String]) -> Result<(), Error> {
    let mut checkout = process::root();
    if let [flag, path, rest @ ..] = arguments
        && flag == "--checkout"
    {
        checkout = fs::canonicalize(path).map_err(Error::io(format!("find {path}")))?;
        arguments = rest;
    }
    match arguments {
        [] => check_documented(&checkout),
        [flag, crates @ ..] if flag == "--each" => each::check(&checkout, crates),
        [argument, ..] => {
            Err(Error::Usage(format!("unexpected argument `{argument}` for `features`")))
        }
    }
}

fn check_documented(checkout: &Path) -> Result<(), Error> {
    let mut lines = documented_lines(checkout)?;
    lines.extend(WITHOUT_A_NETWORK_STORE.map(str::to_owned));
    let outside = lines.into_iter().map(|line| {
        println!("\n{line}");
        let project = Project::new(checkout, &[&line]);
        let outcome = project.and_then(|it| process::run(&mut cargo(it.path(), "check")));
        (line, outcome)
    });
    let inside = IN_THE_WORKSPACE.iter().map(|it| run_cargo(checkout, it, None));
    summarize(outside.chain(inside))
}

/// Follows the manual in empty projects. The README's `cargo add` line and quick start must elect a
/// leader on SQLite, and a unit test must pass with only the memory backend.
pub(crate) fn start_a_project() -> Result<(), Error> {
    let root = process::root();
    let readme = read(&root.join("README.md"))?;
    let others = blocks(&readme, "toml").flat_map(str::lines);
    let mut lines: Vec<_> = others.filter(|it| it.contains(" = ")).collect();
    lines.retain(|line| !line.starts_with("coordinator-"));
    lines.extend(dependency_lines(&readme).filter(|it| it.starts_with("cargo add")));
    let project = Project::new(&root, &lines)?;
    project.write_main(blocks(&readme, "rust,no_run").next().unwrap_or_default())?;
    process::run(&mut cargo(project.path(), "build"))?;
    let mut program = Command::new(target_dir().join("debug").join(project::NAME));
    program.current_dir(project.path()).env_remove("DATABASE_URL");
    process::run_until_it_prints(&mut program, LEADS, LIMIT)?;

    let lines =
        [WITHOUT_A_NETWORK_STORE[1], "cargo add tokio -F macros,test-util", "cargo add anyhow"];
    let project = Project::new(&root, &lines)?;
    let guide = read(&root.join("docs/rust.md"))?;
    let example = blocks(&guide, "rust").next().unwrap_or_default();
    project.write_main(&format!("{example}\n#[test]\nfn failover() {{ main().unwrap() }}"))?;
    process::run(&mut cargo(project.path(), "test"))
}

/// Returns the dependency lines in the Markdown files.
fn documented_lines(checkout: &Path) -> Result<Vec<String>, Error> {
    let mut git = Command::new("git");
    git.current_dir(checkout);
    git.args(["ls-files", "*.md"]);
    let mut lines = Vec::new();
    for page in process::output(&mut git)?.lines() {
        lines.extend(dependency_lines(&read(&checkout.join(page))?).map(str::to_owned));
    }
    if lines.is_empty() {
        return Err(Error::Unexpected("the manual has no dependency line".into()));
    }
    Ok(lines)
}

/// Finds the `cargo add` commands and the manifest entries for our crates, in code blocks or inline.
fn dependency_lines(page: &str) -> impl Iterator<Item = &str> {
    let spans = page.lines().flat_map(|line| line.split('`'));
    let spans = spans.map(|span| span.split(" #").next().unwrap_or_default().trim());
    spans.filter(|span| {
        let is_command = span.starts_with("cargo add ") && span.contains(" coordinator-");
        let key = span.split_once(" = ").map_or("", |(key, _)| key);
        is_command || (key.starts_with("coordinator-") && !key.contains(' '))
    })
}

/// Runs every check, and fails with the names of those that failed.
fn summarize(checks: impl Iterator<Item = (String, Result<(), Error>)>) -> Result<(), Error> {
    let (mut count, mut failures) = (0, Vec::new());
    for (name, outcome) in checks {
        count += 1;
        failures.extend(outcome.err().map(|_| name));
    }
    if failures.is_empty() {
        println!("{count} sets of features compile");
        return Ok(());
    }
    Err(Error::Unexpected(format!("these don't compile:\n  {}", failures.join("\n  "))))
}

fn run_cargo(
    checkout: &Path,
    arguments: &str,
    variable: Option<(&str, &str)>,
) -> (String, Result<(), Error>) {
    let outcome = process::run(cargo(checkout, arguments).envs(variable));
    (format!("cargo {arguments}"), outcome)
}

fn cargo(directory: &Path, arguments: &str) -> Command {
    let mut cargo = process::cargo(arguments.split_whitespace());
    cargo.current_dir(directory);
    cargo.env("CARGO_TARGET_DIR", target_dir());
    cargo.env("CARGO_PROFILE_DEV_DEBUG", "false");
    cargo.env("CARGO_INCREMENTAL", "0");
    cargo
}

fn target_dir() -> PathBuf {
    process::target_dir().join("features")
}

fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_commands_and_manifest_entries_in_tables_blocks_and_prose() {
        let page = "| Rust | `cargo add --git URL coordinator-node -F sqlite` | `run(work)` |\n\
                    cargo add --git URL coordinator-redis   # the backend\n\
                    coordinator-node = { git = \"…\" }\n\
                    Add `coordinator-core = { git = \"…\" }` and `cargo add tokio`.\n\
                    coordinator-node sets x = 1.";
        let expected = [
            "cargo add --git URL coordinator-node -F sqlite",
            "cargo add --git URL coordinator-redis",
            "coordinator-node = { git = \"…\" }",
            "coordinator-core = { git = \"…\" }",
        ];
        assert_eq!(dependency_lines(page).collect::<Vec<_>>(), expected);
    }
}
