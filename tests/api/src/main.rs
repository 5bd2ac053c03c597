//! `cargo xtask api`: compares the public API of the library crates with that of each release.
#![allow(clippy::print_stdout, reason = "this is a command-line tool")]

mod accepted;
mod api;
mod diff;
mod inference;
mod rustdoc;
mod types;

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

use accepted::Age;
use api::Api;
use diff::Diff;

fn main() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let releases = root.join("tests/released");
    let arguments: Vec<_> = env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let (documentation, options) = arguments.split_first().context("run `cargo xtask api`")?;
    let current = rustdoc::api(&root, Path::new(documentation))?;
    match options {
        [] => {
            let added = check(&releases, &current)?.len();
            println!("{added} items are not in any release");
        }
        ["--added"] => {
            for item in check(&releases, &current)? {
                println!("+ {item}");
            }
        }
        ["--release", name] => {
            check(&releases, &current)?;
            current.record(&releases, name)?;
            println!("recorded tests/released/{name}/api");
        }
        _ => bail!("usage: cargo xtask api [--added | --release NAME]"),
    }
    Ok(())
}

/// Fails if `current` is incompatible with any release. Otherwise, returns the unreleased items.
fn check(releases: &Path, current: &Api) -> Result<Vec<String>> {
    let renamed = api::read(&releases.join("renamed.txt"))?;
    let mut unreleased: Option<Vec<String>> = None;
    let mut failures = Vec::new();
    let mut recorded = Vec::new();
    for release in folders(releases)? {
        let released = Api::read(&release.join("api"))?;
        let diff = Diff::of(&released, current, &renamed);
        recorded.push((release, released.items.len(), diff));
    }
    // Names have no order, but the API only grows, so the newest release lacks the fewest items.
    let fewest_added = recorded.iter().map(|(.., diff)| diff.added.len()).min();
    for (release, items, diff) in recorded {
        let name = release.file_name().unwrap_or_default().display();
        let age =
            if Some(diff.added.len()) == fewest_added { Age::Newest } else { Age::Superseded };
        let accepted = api::read(&release.join("api/accepted.txt"))?;
        match accepted::check(&accepted, &diff, age) {
            Ok(count) => println!("{name}: {items} items checked, {count} accepted changes"),
            Err(error) => failures.push(format!("tests/released/{name}/api/accepted.txt: {error}")),
        }
        let unreleased = unreleased.get_or_insert_with(|| diff.added.iter().cloned().collect());
        unreleased.retain(|item| diff.added.contains(item));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    unreleased.context("tests/released contains no release")
}

/// Returns the directories in `parent`, sorted by name.
fn folders(parent: &Path) -> Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    for entry in
        fs::read_dir(parent).with_context(|| format!("cannot list {}", parent.display()))?
    {
        folders.push(entry?.path());
    }
    folders.retain(|path| path.is_dir());
    folders.sort();
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_releases() -> tempfile::TempDir {
        let releases = tempfile::tempdir().unwrap();
        fs::write(releases.path().join("renamed.txt"), "").unwrap();
        for (name, items) in [("1", "pub fn a::one()"), ("2", "pub fn a::two()")] {
            Api::new(items, "").record(releases.path(), name).unwrap();
        }
        releases
    }

    #[test]
    fn every_release_is_checked() {
        let releases = two_releases();
        let check = |items| check(releases.path(), &Api::new(items, ""));
        let error = |items| check(items).unwrap_err().to_string();
        assert!(error("pub fn a::two()").contains("- pub fn a::one()"));
        assert!(error("pub fn a::one()").contains("- pub fn a::two()"));
        let added = check("pub fn a::one()\npub fn a::two()\npub fn a::three()");
        assert_eq!(added.unwrap(), ["pub fn a::three()"]);
    }

    /// Checks that only `release` objects to the removal of a method that it added to `owner`.
    fn assert_break_is_reported([previous, release]: [&str; 2], owner: &str, method: &str) {
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../released");
        let releases = tempfile::tempdir().unwrap();
        fs::write(releases.path().join("renamed.txt"), "").unwrap();
        // Comparing whole releases takes several seconds.
        let [_, mut current] = [previous, release].map(|name| {
            let mut api = Api::read(&recorded.join(name).join("api")).unwrap();
            api.items.retain(|it| it.contains(&format!("::{owner}::")));
            api.required.clear();
            api.record(releases.path(), name).unwrap();
            api
        });
        check(releases.path(), &current).unwrap();

        let removed = format!("coordinator_node::{owner}::{method}");
        current.items.retain(|it| api::own_path(it) != removed);
        let error = check(releases.path(), &current).unwrap_err().to_string();
        assert!(error.contains(&format!("released/{release}/")), "{error}");
        assert!(error.contains(&removed), "{error}");
        assert!(!error.contains(previous), "{error}");
    }

    #[test]
    fn a_break_of_an_item_that_0_1_3_added_is_reported() {
        assert_break_is_reported(["39d64bfd", "0ddda720"], "ScheduleControl", "cancel");
    }

    #[test]
    fn a_break_of_an_item_that_0_1_4_added_is_reported() {
        assert_break_is_reported(["0ddda720", "ce084ac7"], "Operator", "state");
    }

    #[test]
    fn a_break_of_an_item_that_0_1_5_added_is_reported() {
        assert_break_is_reported(["ce084ac7", "cd0929e0"], "ScheduleSet", "keep_removed");
    }

    #[test]
    fn a_break_of_an_item_that_0_1_6_added_is_reported() {
        assert_break_is_reported(["cd0929e0", "c8108338"], "OwnedShard", "consume");
    }

    #[test]
    fn an_ambiguous_impl_must_be_accepted_for_the_newest_release_only() {
        let releases = tempfile::tempdir().unwrap();
        let releases = releases.path();
        fs::write(releases.join("renamed.txt"), "").unwrap();
        let impls = ["&str", "u16", "&String", "u32"]
            .map(|source| format!("impl From<{source}> for coordinator_node::Config"));
        let first = |count: usize| Api::new(&impls[..count].join("\n"), "");
        // The newer release sorts first, and has already made `From<&_>` ambiguous.
        first(2).record(releases, "b").unwrap();
        first(3).record(releases, "a").unwrap();
        check(releases, &first(3)).unwrap();

        let error = check(releases, &first(4)).unwrap_err().to_string();
        assert!(error.starts_with("tests/released/a/"), "{error}");
        assert!(error.contains("Config: From<{integer}>"), "{error}");
        let entry = format!("# Why.\n{}", error.lines().last().unwrap());
        fs::write(releases.join("a/api/accepted.txt"), entry).unwrap();
        check(releases, &first(4)).unwrap();
        let error = check(releases, &first(3)).unwrap_err().to_string();
        assert!(error.contains("stale"), "{error}");

        first(4).record(releases, "c").unwrap();
        check(releases, &first(4)).unwrap();
    }

    #[test]
    fn private_modules_are_neither_reported_nor_recorded() {
        let releases = two_releases();
        let items = [
            "pub fn a::one()",
            "pub fn a::two()",
            "pub fn coordinator_a::leak(a::__private::Helper)",
            "pub mod a::__private",
            "pub fn a::__private::helper()",
            "pub fn bool::parse(a::__private::Helper)",
            "impl core::marker::Send for a::__private::Helper",
        ];
        let current = Api::new(&items.join("\n"), "a::__private::Hook::call");
        assert_eq!(
            check(releases.path(), &current).unwrap(),
            ["pub fn coordinator_a::leak(Helper)"]
        );

        current.record(releases.path(), "3").unwrap();
        let recorded = Api::read(&releases.path().join("3/api")).unwrap();
        let public = Api::new(&items[..3].join("\n"), "");
        assert_eq!(recorded.items, public.items);
        assert!(recorded.required.is_empty());
        check(releases.path(), &public).unwrap();
    }

    #[test]
    fn a_private_item_that_was_released_is_still_checked() {
        let released = Api::new("pub fn a::__private::helper()", "");
        assert!(Diff::of(&released, &released, "").breaking.is_empty());
        assert_eq!(
            Diff::of(&released, &Api::default(), "").breaking,
            ["- pub fn a::__private::helper()"]
        );
    }

    #[test]
    fn a_recorded_release_is_never_overwritten() {
        let releases = two_releases();
        assert!(Api::new("", "").record(releases.path(), "1").is_err());
        let kept = Api::read(&releases.path().join("1/api")).unwrap();
        assert!(kept.items.contains("pub fn a::one()"));
    }
}
