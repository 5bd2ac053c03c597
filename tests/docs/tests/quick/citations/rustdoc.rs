//! Checks that public rustdoc doesn't cite rule, scenario or assumption IDs, which mean nothing to
//! users.
//!
//! The check reads source text. It relies on rustfmt's indentation to find enclosing items, and on
//! the `unreachable_pub` lint to ensure that `pub` items are exported.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use coordinator_docs::citations::scan;
use coordinator_docs::tree::{self, root};

use crate::citations::{TestResult, no_violations};

#[test]
fn public_rustdoc_cites_no_ids() -> TestResult {
    let mut sources = Vec::new();
    for path in tree::files(&root(), &["rs"])? {
        if let Some((package, _)) = path.split_once("/src/")
            && package.starts_with("coordinator-")
            && root().join(package).join("src/lib.rs").exists()
        {
            let text = fs::read_to_string(root().join(&path))?;
            sources.push((path, text));
        }
    }
    assert!(!sources.is_empty(), "no library sources found");
    let sources = sources.iter().map(|(path, text)| (path.as_str(), text.as_str()));
    no_violations(&Sources::new(sources).violations())
}

/// IDs that start with T or A are in public docs, and those that start with K are not.
const PLANTED: &str = "\
//! T1.
// K1.
pub mod open;
mod private;
#[doc(hidden)]
pub mod hidden;
pub use private::a;
pub use hidden::{
    Exported,
};
/// T2, A-CLOSE.
#[derive(
    Debug,
)]
pub struct Public {
    /// T3.
    pub a: u8,
    /// K2.
    b: u8,
}
pub enum Choice {
    /// T4.
    A {
        /// T5.
        a: u8,
    },
}
pub trait Store {
    /// T6.
    fn a();
}
impl Store for Public {
    /// T7.
    fn a() {}
}
impl Store for Private {
    /// K3.
    fn a() {}
}
impl<T> Public
where
    T: Send,
{
    /// T8.
    pub fn a() {}
    /// K4.
    pub(crate) fn b() {}
}
enum Private {
    /// K5.
    A,
}
";

#[test]
fn planted_ids_are_found_only_in_public_docs() {
    let sources = Sources::new([
        ("a/src/hidden.rs", "//! K6.\n/// K7.\npub fn a() {}\n/// T9.\npub struct Exported;"),
        ("a/src/lib.rs", PLANTED),
        ("a/src/open/mod.rs", "//! T10."),
        ("a/src/private.rs", "//! K8.\n/// T11.\npub fn a() {}"),
    ]);
    let violations = sources.violations();
    let ids: Vec<_> = violations.iter().filter_map(|it| it.split(' ').nth(2)).collect();
    assert_eq!(ids.join(" "), "T9 T1 T2 A-CLOSE T3 T4 T5 T6 T7 T8 T10 T11");
}

/// A module's visibility, ordered from most to least visible.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Visibility {
    Public,
    /// The module has no page, but its `pub` items are documented where they are re-exported.
    Private,
    Hidden,
}

/// The lines of each library source file, by path.
struct Sources<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> Sources<'a> {
    fn new(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self(files.into_iter().map(|(path, text)| (path, text.lines().collect())).collect())
    }

    fn violations(&self) -> Vec<String> {
        let reexports = self.reexports();
        let mut violations = Vec::new();
        for (path, lines) in &self.0 {
            for (index, line) in lines.iter().enumerate() {
                let is_doc = ["///", "//!"].iter().any(|it| line.trim_start().starts_with(it));
                for id in is_doc.then(|| ids(line)).into_iter().flatten() {
                    if self.is_published(path, index, &reexports) {
                        let number = index + 1;
                        violations.push(format!(
                            "{path}:{number} cites {id} in public docs; move it to a `//` comment"
                        ));
                    }
                }
            }
        }
        violations
    }

    /// Returns whether the doc comment at `index` appears in the generated documentation.
    fn is_published(&self, path: &str, index: usize, reexports: &[BTreeSet<&str>]) -> bool {
        let (lines, visibility) = (&self.0[path], self.visibility(path));
        if lines[index].trim_start().starts_with("//!") {
            return visibility == Visibility::Public;
        }
        let top_module = path.split(['/', '.']).nth(2).unwrap_or_default();
        let is_reexported =
            |name: &str| reexports.iter().any(|it| it.contains(top_module) && it.contains(name));
        let mut is_public = true;
        let mut members_inherit = false;
        for (depth, at) in item_path(lines, index).into_iter().enumerate() {
            let item = lines[at].trim_start();
            let name = item_name(item);
            is_public &= !is_hidden(lines, at);
            is_public &= depth > 0 || visibility != Visibility::Hidden || is_reexported(name);
            if item.starts_with("impl") {
                members_inherit = item.contains(" for ") && self.has_public_type(path, name);
            } else if item.contains('!') || item.starts_with('(') {
                // Macro invocations such as `newtype! { … }` generate public items.
                members_inherit = !item.starts_with("macro_rules!") && !item.starts_with('(');
            } else {
                is_public &= members_inherit || item.starts_with("pub ");
                members_inherit |= item.starts_with("pub enum") || item.starts_with("pub trait");
            }
        }
        is_public
    }

    /// Follows a file's `mod` declarations up to the crate root.
    fn visibility(&self, path: &str) -> Visibility {
        if path.ends_with("/src/lib.rs") {
            return Visibility::Public;
        }
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        let (directory, name) = module.rsplit_once('/').unwrap_or_default();
        let declaration = format!("mod {name};");
        for parent in [".rs", "/mod.rs", "/lib.rs"].map(|file| format!("{directory}{file}")) {
            if let Some(lines) = self.0.get(parent.as_str())
                && let Some(at) = lines.iter().position(|line| line.ends_with(&declaration))
            {
                let declared = match (is_hidden(lines, at), lines[at].starts_with("pub ")) {
                    (true, _) => Visibility::Hidden,
                    (false, true) => Visibility::Public,
                    (false, false) => Visibility::Private,
                };
                return declared.max(self.visibility(&parent));
            }
        }
        Visibility::Private
    }

    /// Returns the words in each visible `pub use`, which can expose an item in a hidden module.
    fn reexports(&self) -> Vec<BTreeSet<&'a str>> {
        let mut statements = Vec::new();
        for (path, lines) in &self.0 {
            if self.visibility(path) == Visibility::Hidden {
                continue;
            }
            for (at, line) in lines.iter().enumerate() {
                if line.starts_with("pub use ") && !is_hidden(lines, at) {
                    let statement = lines[at..].split_inclusive(|line| line.ends_with(';')).next();
                    statements
                        .push(statement.into_iter().flatten().copied().flat_map(words).collect());
                }
            }
        }
        statements
    }

    /// Returns whether the crate that contains `path` has a public type with this name.
    fn has_public_type(&self, path: &str, name: &str) -> bool {
        self.0
            .iter()
            .filter(|(other, _)| other.split('/').next() == path.split('/').next())
            .flat_map(|(_, lines)| lines)
            .filter(|line| line.starts_with("pub struct") || line.starts_with("pub enum"))
            .any(|line| item_name(line) == name)
    }
}

/// Returns the line indexes of a doc comment's item and its enclosing items, outermost first.
fn item_path(lines: &[&str], comment: usize) -> Vec<usize> {
    let indent = |at: usize| lines[at].len() - lines[at].trim_start().len();
    let is_item =
        |at: usize| !is_preamble(lines[at]) && !["", "where", "{"].contains(&lines[at].trim());
    let item = (comment..lines.len()).find(|&at| is_item(at) && indent(at) <= indent(comment));
    let parent = |&child: &usize| (0..child).rfind(|&at| is_item(at) && indent(at) < indent(child));
    let mut path: Vec<_> = std::iter::successors(item, parent).collect();
    path.reverse();
    path
}

/// Returns the name that a line declares or, for an `impl`, the name of the implementing type.
fn item_name(item: &str) -> &str {
    const KEYWORDS: &str = "async const enum fn impl mod pub static struct trait type";
    let item = match item.split_once(" for ") {
        Some((_, rest)) => rest,
        None if item.starts_with("impl<") => item.split_once("> ").unwrap_or_default().1,
        None => item,
    };
    words(item).find(|word| words(KEYWORDS).all(|it| it != *word)).unwrap_or_default()
}

fn is_hidden(lines: &[&str], item: usize) -> bool {
    let mut preamble = lines[..item].iter().rev().take_while(|it| is_preamble(it));
    preamble.any(|line| ["#[doc(hidden)]", "#[cfg(test)]"].contains(&line.trim()))
}

/// Returns whether a line is a comment, or starts or ends an attribute.
fn is_preamble(line: &str) -> bool {
    ["//", "#[", ")]"].iter().any(|it| line.trim_start().starts_with(it))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

fn ids(line: &str) -> impl Iterator<Item = String> {
    let assumptions = ["A-CLOSE", "A-NAME", "A-ONE", "A-RATE", "A-SCHED", "A-SKEW", "A-STEP"];
    let cited = assumptions.into_iter().filter(|id| line.contains(*id));
    scan::ids(line).chain(cited.map(str::to_owned))
}
