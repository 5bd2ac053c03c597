//! Reads `breaks.txt`, which lists the deliberate breaks of the baseline under their upgrade steps.
//!
//! This module checks the steps and edits the programs. Each API check reads its own entries, and
//! fails unless they are exactly the differences that it finds.

use std::fs;
use std::path::Path;

use super::sources::{BASELINE, read};
use crate::error::Error;
use crate::packages::write;
use crate::process;

const FILE: &str = "tests/released/breaks.txt";
const HEADING: &str = concat!("### Upgrade steps for ", env!("CARGO_PKG_VERSION"));

/// The entry that replaces a released file with today's version.
const SUPERSEDED: &str = "superseded";

struct Break<'a> {
    /// A quotation from the upgrade step.
    step: &'a str,
    entries: Vec<Entry<'a>>,
}

#[derive(Clone, Copy)]
struct Entry<'a> {
    path: &'a str,
    text: &'a str,
}

impl Entry<'_> {
    /// Returns whether this belongs to an API check. Any other entry edits a program.
    fn is_api(self) -> bool {
        ["rust/api.txt", "python/api.txt", "node/api"].contains(&self.path)
            || self.path.starts_with("cli/")
    }
}

/// Checks that each break quotes an upgrade step of the current version.
pub(super) fn check() -> Result<(), Error> {
    let root = process::root();
    let (text, changelog) = (read(&root.join(FILE))?, read(&root.join("CHANGELOG.md"))?);
    check_steps(&text, &changelog, &root.join(BASELINE)).map_err(|problem| invalid(&problem))
}

/// Applies the listed edits to the release's programs in `restored`.
pub(super) fn apply(restored: &Path) -> Result<(), Error> {
    let root = process::root();
    edit(&read(&root.join(FILE))?, restored, &root).map_err(|problem| invalid(&problem))
}

fn invalid(problem: &str) -> Error {
    Error::Unexpected(format!("{FILE}: {problem}"))
}

fn parse(text: &str) -> Result<Vec<Break<'_>>, String> {
    let mut breaks = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match (line.split_once(": "), breaks.last_mut()) {
            (Some(("step", step)), _) => breaks.push(Break { step, entries: Vec::new() }),
            (Some((path, text)), Some(last)) => last.entries.push(Entry { path, text }),
            (Some(_), None) => return Err(format!("no `step:` line precedes `{line}`")),
            (None, _) => return Err(format!("expected `step: TEXT` or `PATH: TEXT`: `{line}`")),
        }
    }
    Ok(breaks)
}

fn check_steps(text: &str, changelog: &str, baseline: &Path) -> Result<(), String> {
    let steps = upgrade_steps(changelog);
    for Break { step, entries } in parse(text)? {
        let count = steps.iter().filter(|it| it.contains(step.trim())).count();
        if count != 1 {
            return Err(format!(
                "`step: {step}` must quote exactly one list item under \"{HEADING}\" in \
                 CHANGELOG.md, but it matches {count}"
            ));
        }
        if entries.is_empty() {
            return Err(format!("`step: {step}` has no entries; delete it"));
        }
        if let Some(it) = entries.iter().find(|it| it.is_api() && !baseline.join(it.path).exists())
        {
            return Err(format!("the snapshot has no `{}`", it.path));
        }
    }
    Ok(())
}

/// Returns the list items under [`HEADING`], without their line breaks.
fn upgrade_steps(changelog: &str) -> Vec<String> {
    let lines = changelog.lines().skip_while(|line| *line != HEADING).skip(1);
    let lines = lines.take_while(|line| !line.starts_with("## ") && !line.starts_with("### "));
    let section: String = lines.flat_map(|line| ["\n", line]).collect();
    let items = section.split("\n- ").skip(1);
    items.map(|item| item.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

fn edit(text: &str, restored: &Path, checkout: &Path) -> Result<(), String> {
    let entries = parse(text)?.into_iter().flat_map(|it| it.entries);
    let mut entries = entries.filter(|it| !it.is_api()).peekable();
    let read = |path: &Path| {
        fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    while let Some(Entry { path, text }) = entries.next() {
        let before = read(&restored.join(path))?;
        let after = if text == SUPERSEDED {
            read(&checkout.join(path))?
        } else if let Some(old) = text.strip_prefix("- ").filter(|old| !old.is_empty()) {
            let mut new = Vec::new();
            while let Some(it) = entries.next_if(|it| it.path == path && it.text.starts_with("+ "))
            {
                new.push(&it.text[2..]);
            }
            before.replace(old, &new.join("\n"))
        } else {
            return Err(format!("expected `- OLD TEXT` or `{SUPERSEDED}`: `{path}: {text}`"));
        };
        if after == before {
            return Err(format!("`{path}: {text}` changes nothing; correct or delete it"));
        }
        write(&restored.join(path), &after).map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use coordinator_servers::Folder;

    use super::*;

    fn check(text: &str) -> Result<(), String> {
        let changelog = format!(
            "{HEADING}\n\nAn introduction.\n\n- If you pass `--old`,\n  pass `--new`.\n\
             - If you call `a`, call `b`.\n\n### Changes\n\n- It is faster.\n"
        );
        check_steps(text, &changelog, &process::root().join(BASELINE))
    }

    #[test]
    fn a_break_must_quote_one_upgrade_step() {
        let quoting = |step| check(&format!("step: {step}\ncli/usage.txt: --old"));
        assert_eq!(quoting("`--old`, pass `--new`"), Ok(()));
        for (step, count) in [("faster", 0), ("introduction", 0), ("`--gone`", 0), ("If you", 2)] {
            let error = quoting(step).unwrap_err();
            assert!(error.ends_with(&format!("matches {count}")), "{error}");
        }
    }

    #[test]
    fn malformed_breaks_are_rejected() {
        for (text, expected) in [
            ("cli/usage.txt: --old", "no `step:` line"),
            ("step: call `a`", "no entries"),
            ("step: call `a`\n--old", "expected `step: TEXT`"),
            ("step: call `a`\ncli/flags.txt: --old", "has no `cli/flags.txt`"),
        ] {
            let error = check(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    /// Edits a released program that contains `a(); c(); a();`, and whose current version is `d();`.
    fn edited(entries: &str) -> Result<String, String> {
        let folder = Folder::new(None).unwrap();
        let [restored, checkout] = ["old", "new"].map(|it| folder.path().join(it));
        write(&restored.join("x.rs"), "a(); c(); a();").unwrap();
        write(&checkout.join("x.rs"), "d();").unwrap();
        edit(&format!("step: any\nrust/api.txt: - a\n{entries}"), &restored, &checkout)?;
        Ok(fs::read_to_string(restored.join("x.rs")).unwrap())
    }

    #[test]
    fn entries_edit_a_program_in_order() {
        let entries = "x.rs: - a();\nx.rs: + b(\nx.rs: + );\nx.rs: -  c();";
        assert_eq!(edited(entries).unwrap(), "b(\n); b(\n);");
        assert_eq!(edited("x.rs: superseded").unwrap(), "d();");
    }

    #[test]
    fn a_stale_or_malformed_edit_fails() {
        for (entries, expected) in [
            ("x.rs: - b();", "changes nothing"),
            ("x.rs: superseded\nx.rs: superseded", "changes nothing"),
            ("x.rs: + b();", "expected `- OLD TEXT`"),
            ("y.rs: - a();", "cannot read"),
        ] {
            let error = edited(entries).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
