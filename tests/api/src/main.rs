//! `cargo xtask api`: compares the documented API of the library crates with the baseline.
#![allow(clippy::print_stdout, reason = "this is a command-line tool")]

mod api;
mod rustdoc;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

use api::Api;

/// The snapshot's path in `tests/released`, which also labels its entries in `breaks.txt`.
const SNAPSHOT: &str = "rust/api.txt";

fn main() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let baseline = root.join("tests/released");
    let arguments: Vec<_> = env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let (documentation, options) = arguments.split_first().context("run `cargo xtask api`")?;
    let current = rustdoc::api(&root, Path::new(documentation))?;
    let released: Api = read(&baseline.join(SNAPSHOT))?.lines().map(str::to_owned).collect();
    match options {
        [] => {
            check(&released, &current, &read(&baseline.join("breaks.txt"))?)?;
            let added = current.difference(&released).count();
            println!("{} released items checked, and {added} are new", released.len());
        }
        ["--added"] => current.difference(&released).for_each(|item| println!("+ {item}")),
        ["--record"] => {
            let text: String = current.iter().flat_map(|line| [line, "\n"]).collect();
            fs::write(baseline.join(SNAPSHOT), text)?;
        }
        _ => bail!("usage: cargo xtask api [--added | --record]"),
    }
    Ok(())
}

/// Fails unless `breaks` lists exactly the changes that break released programs.
fn check(released: &Api, current: &Api, breaks: &str) -> Result<()> {
    let prefix = format!("{SNAPSHOT}: ");
    let listed = breaks.lines().filter_map(|line| line.strip_prefix(&prefix));
    let listed: BTreeSet<_> = listed.map(str::to_owned).collect();
    let found = api::breaks(released, current);
    let mut report = Vec::new();
    for (lines, advice) in [
        (&found - &listed, "undo these breaks, or add them to tests/released/breaks.txt:"),
        (&listed - &found, "delete these stale entries from tests/released/breaks.txt:"),
    ] {
        report.extend((!lines.is_empty()).then(|| advice.to_owned()));
        report.extend(lines.iter().map(|line| format!("{prefix}{line}")));
    }
    ensure!(report.is_empty(), "{}", report.join("\n"));
    Ok(())
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_break_of_the_snapshot_must_be_listed_for_as_long_as_it_exists() {
        let snapshot = include_str!("../../released/rust/api.txt");
        let released: Api = snapshot.lines().map(str::to_owned).collect();
        let mut current = released.clone();
        current.insert("pub fn coordinator_node::Node::added(&self)".into());
        check(&released, &current, "").unwrap();

        current.retain(|item| !item.contains("coordinator_node::Node::shutdown("));
        let error = check(&released, &current, "").unwrap_err().to_string();
        let (advice, entry) = error.split_once('\n').unwrap();
        assert!(advice.starts_with("undo") && entry.contains("Node::shutdown("), "{error}");
        check(&released, &current, entry).unwrap();

        let error = check(&released, &released, entry).unwrap_err().to_string();
        assert!(error.contains("stale") && error.ends_with(entry), "{error}");
    }
}
