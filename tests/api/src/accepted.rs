//! Checks `accepted.txt`, which lists harmless changes by their exact signatures.

use anyhow::{Context, Result, bail, ensure};

use crate::api::own_path;
use crate::diff::Diff;

/// The line that follows a `-` entry when the item was removed without a replacement.
const REMOVED: &str = "removed";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    Newest,
    /// Impls that break type inference need no entry. Either the newest release reports them, or it
    /// already has the ambiguity, which then can't be undone.
    Superseded,
}

/// Checks that `text` lists exactly the breaking changes in `diff`, and returns how many there are.
pub(crate) fn check(text: &str, diff: &Diff, age: Age) -> Result<usize> {
    let changes = parse(text)?;
    let mut problems = Vec::new();
    for Change { line, replacement } in &changes {
        let added = line.strip_prefix("+ ");
        let is_ambiguous = added.is_some_and(|item| diff.ambiguous.contains_key(item));
        if !is_ambiguous && !diff.breaking.iter().any(|it| it == line) {
            problems.push(format!("this entry is stale; delete it:\n{line}"));
        } else if let Some(item) = replacement.filter(|item| !diff.added.contains(*item)) {
            problems.push(format!("the accepted replacement has changed or is gone:\n+ {item}"));
        }
    }
    let mut unexplained = diff.breaking.clone();
    unexplained.retain(|line| changes.iter().all(|change| change.line != line));
    if !unexplained.is_empty() {
        problems.push(format!(
            "these changes may break released programs. Undo them, or accept them as \
             tests/released/README.md describes:\n{}",
            unexplained.join("\n")
        ));
    }
    if age == Age::Newest {
        problems.extend(diff.ambiguous.iter().filter_map(|(item, bound)| {
            let line = format!("+ {item}");
            changes.iter().all(|change| change.line != line).then(|| {
                format!(
                    "released programs can infer a type from the only impl that matches `{bound}`, \
                     and this impl also matches. Remove it, or accept it as \
                     tests/released/README.md describes:\n{line}"
                )
            })
        }));
    }
    if problems.is_empty() {
        return Ok(changes.len());
    }
    let replacements = diff.added.iter().filter(|item| {
        let mut changed = diff.breaking.iter().filter(|line| line.starts_with('-'));
        changed.any(|line| own_path(line) == own_path(item))
    });
    problems.extend(replacements.map(|item| format!("now: {item}")));
    bail!("{}", problems.join("\n"))
}

struct Change<'a> {
    /// A line of [`Diff::breaking`], or `+` and an impl in [`Diff::ambiguous`].
    line: &'a str,
    /// The new signature of a changed item.
    replacement: Option<&'a str>,
}

fn parse(text: &str) -> Result<Vec<Change<'_>>> {
    let mut changes = Vec::new();
    let mut has_reason = false;
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            has_reason = !line.is_empty();
            continue;
        }
        ensure!(has_reason, "no `# reason` precedes this entry:\n{line}");
        let replacement = match line.get(..2) {
            Some("+ ") => None,
            Some("- ") => match lines.next().unwrap_or_default() {
                REMOVED => None,
                next => Some(next.strip_prefix("+ ").with_context(|| {
                    format!("`+ NEW SIGNATURE` or `{REMOVED}` must follow this line:\n{line}")
                })?),
            },
            _ => bail!("an entry must start with `- ` or `+ `:\n{line}"),
        };
        changes.push(Change { line, replacement });
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Api;

    const OLD: &str = "pub async fn a::Lock::run(&self) -> u32";
    const NEW: &str = "pub fn a::Lock::run(&self) -> impl Future<Output = u32>";

    fn check_against(accepted: &str, current: &str) -> Result<usize, String> {
        let diff = Diff::of(&Api::new(OLD, ""), &Api::new(current, ""), "");
        check(accepted, &diff, Age::Newest).map_err(|error| error.to_string())
    }

    fn pinned() -> String {
        format!("# Calls are the same.\n- {OLD}\n+ {NEW}\n")
    }

    #[test]
    fn a_change_passes_only_if_it_is_accepted() {
        assert_eq!(check_against(&pinned(), NEW), Ok(1));
        let error = check_against("", NEW).unwrap_err();
        assert!(error.contains(OLD) && error.contains(NEW), "{error}");
    }

    #[test]
    fn an_accepted_item_cannot_change_again_or_disappear() {
        let other_output = NEW.replace("u32", "u64");
        let other_argument = NEW.replace("&self", "&self, bool");
        let more_bounds = format!("{NEW} where Self: Sync");
        for current in [&other_output, &other_argument, &more_bounds, ""] {
            let error = check_against(&pinned(), current).unwrap_err();
            assert!(error.contains("has changed or is gone"), "{error}");
        }
    }

    #[test]
    fn a_stale_entry_fails() {
        let removal = format!("# Unused.\n- {OLD}\nremoved");
        assert_eq!(check_against(&removal, ""), Ok(1));
        for accepted in [&pinned(), &removal, "# Sealed.\n+ required a::Tx::get"] {
            let error = check_against(accepted, OLD).unwrap_err();
            assert!(error.contains("stale"), "{error}");
        }
    }

    #[test]
    fn an_entry_needs_a_reason_and_both_whole_signatures() {
        for (accepted, expected) in [
            (format!("- {OLD}\n+ {NEW}"), "no `# reason`"),
            (format!("# Why.\n- {OLD}"), "must follow"),
            (format!("# Why.\n{OLD}"), "must start with"),
            (format!("# Why.\n- pub async fn a::Lock::run\n+ {NEW}"), "stale"),
            (format!("# Why.\n- {OLD}\n+ pub fn a::Lock::run"), "has changed"),
        ] {
            let error = check_against(&accepted, NEW).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
