//! `cargo xtask api`: compares the public items of the crates with those that were released.
#![allow(clippy::print_stdout, reason = "a command prints to its user")]

mod diff;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

use diff::Diff;

const CRATES: [&str; 8] = [
    "backend_kit",
    "conformance",
    "core",
    "memory",
    "node",
    "postgres",
    "redis",
    "sqlite",
];

/// Omitted items: traits that differ between compilers, and methods that their trait's line implies.
const NOISE: [&str; 13] = [
    "::Freeze for",
    "::UnsafeUnpin for",
    "::TrivialClone for",
    "::StructuralPartialEq for",
    " !core::",
    "::assert_fields_are_eq(",
    "::assert_receiver_is_total_eq(",
    "::clone(",
    "::cmp(",
    "::eq(",
    "::fmt(",
    "::hash<",
    "::partial_cmp(",
];

fn main() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../released/api");
    let read = |name: &'static str| fs::read_to_string(folder.join(name)).context(name);
    let documentation = env::args().nth(1).context("run `cargo xtask api`")?;
    let present = items(Path::new(&documentation))?;
    let lists_added = match env::args().nth(2).as_deref() {
        None => false,
        Some("--added") => true,
        Some("--release") => return Ok(fs::write(folder.join("items.txt"), present)?),
        Some(other) => bail!("`{other}` is neither --added nor --release"),
    };
    let diff = Diff::of(&read("items.txt")?, &present, &read("renamed.txt")?);
    for item in diff.added.iter().filter(|_| lists_added) {
        println!("+ {item}");
    }
    let accepted = read("accepted.txt")?;
    let mut unexplained = diff.breaking;
    for line in accepted.lines().filter(|line| !line.is_empty()) {
        if line.starts_with('#') {
            println!("{line}");
            continue;
        }
        let explained = unexplained.extract_if(.., |change| change.contains(line));
        println!("  {line} ({})", explained.count());
    }
    println!("{} items were added", diff.added.len());
    ensure!(
        unexplained.is_empty(),
        "these changes may break programs. Undo them, or give the reason why they do not in \
         tests/released/api/accepted.txt:\n{}",
        unexplained.join("\n")
    );
    Ok(())
}

/// All public items in rustdoc's JSON, one a line.
fn items(documentation: &Path) -> Result<String> {
    let mut lines = BTreeSet::new();
    for name in CRATES {
        let json = documentation.join(format!("coordinator_{name}.json"));
        let api = public_api::Builder::from_rustdoc_json(&json)
            .omit_blanket_impls(true)
            .build();
        let hint = "the version of `public-api` must fit this toolchain";
        let api = api.with_context(|| format!("cannot read {}: {hint}", json.display()))?;
        lines.extend(api.items().map(|item| format!("{item}\n")));
    }
    lines.retain(|line| !NOISE.iter().any(|noise| line.contains(noise)));
    Ok(lines.into_iter().collect())
}
