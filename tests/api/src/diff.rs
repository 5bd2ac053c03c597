//! Compares two versions of the API, ignoring renames that keep the old name as an alias.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Api, is_private};
use crate::inference::ambiguities;

/// Keywords that declare a name. A declared name must still exist after a rename.
const DECLARATIONS: [&str; 7] = ["const ", "enum ", "mod ", "struct ", "trait ", "type ", "use "];

pub(crate) struct Diff {
    /// Items that are new or have a new signature.
    pub(crate) added: BTreeSet<String>,
    /// Items that were removed or changed (`-`), new variants and fields of exhaustive types (`+`),
    /// and trait items that implementations must now define (`+ required`).
    pub(crate) breaking: Vec<String>,
    /// New impls that can break type inference, each with the bound that it makes ambiguous.
    pub(crate) ambiguous: BTreeMap<String, String>,
}

impl Diff {
    /// Compares two APIs. Each `old -> new` line in `renamed` replaces one or more path segments.
    pub(crate) fn of(released: &Api, current: &Api, renamed: &str) -> Self {
        let renames: Vec<_> = renamed.lines().filter_map(|line| line.split_once(" -> ")).collect();
        // Ignore `__private` items, unless the release recorded them.
        let is_checked = |item: &&String| !is_private(item) || released.items.contains(*item);
        let items = |api: &Api| -> BTreeSet<_> {
            let items = api.items.iter().filter(is_checked);
            items.map(|item| normalized(item, &renames)).collect()
        };
        let (old, new) = (items(released), items(current));
        let exhaustive = exhaustive(&old, &renames);
        let added: BTreeSet<_> = new.difference(&old).cloned().collect();
        let extends = |item: &&String| exhaustive.iter().any(|name| item.contains(name));
        let breaking = old
            .difference(&new)
            .filter(|item| !became_alias(item, &new))
            .map(|item| format!("- {item}"))
            .chain(added.iter().filter(extends).map(|item| format!("+ {item}")))
            .chain(newly_required(released, current, &renames))
            .collect();
        // Impls for `__private` types take part in inference too.
        let impls = |api: &Api| -> BTreeSet<_> {
            let impls = api.items.iter().filter(|item| item.starts_with("impl"));
            impls.map(|item| short_paths(item, &renames)).collect()
        };
        Self { added, breaking, ambiguous: ambiguities(&impls(released), &impls(current)) }
    }
}

/// Returns whether `item` declares a struct that is now a type alias. Its fields and methods are
/// compared under the new name. Tuple structs don't qualify, because an alias has no constructor.
fn became_alias(item: &str, current: &BTreeSet<String>) -> bool {
    item.split_once("pub struct ").is_some_and(|(_, name)| {
        let alias = format!("pub type {name} = ");
        current.iter().any(|item| item.starts_with(&alias))
    })
}

/// Returns the path prefixes for the variants and fields of exhaustive types.
fn exhaustive(items: &BTreeSet<String>, renames: &[(&str, &str)]) -> Vec<String> {
    let prefixes = items.iter().filter_map(|item| {
        let name = item.strip_prefix("pub enum ").or(item.strip_prefix("pub struct "))?;
        let name = with_renames(name.split('<').next()?, renames);
        Some(format!("pub {name}::"))
    });
    prefixes.collect()
}

/// Returns the items of released traits that are newly required.
fn newly_required(released: &Api, current: &Api, renames: &[(&str, &str)]) -> Vec<String> {
    let required = |api: &Api| -> BTreeSet<_> {
        let paths = api.required.iter();
        paths.map(|path| with_renames(path, renames)).collect()
    };
    let traits = released.items.iter().filter_map(|item| trait_path(item));
    let traits: BTreeSet<_> = traits.map(|path| with_renames(path, renames)).collect();
    required(current)
        .difference(&required(released))
        .filter(|path| path.rsplit_once("::").is_some_and(|(owner, _)| traits.contains(owner)))
        .map(|path| format!("+ required {path}"))
        .collect()
}

/// Returns the trait's path if `item` declares a trait.
pub(crate) fn trait_path(item: &str) -> Option<&str> {
    let (_, declaration) = item.split_once("pub trait ")?;
    Some(declaration.split([' ', '<']).next()?.trim_end_matches(':'))
}

/// Applies `renames` to an item. The item's own path, or an `impl`'s target type, is kept in full.
/// Other types are stripped of their modules, which may be private.
fn normalized(item: &str, renames: &[(&str, &str)]) -> String {
    let mut before_own_path = !item.starts_with("impl");
    let mut text = String::new();
    for piece in item.split_inclusive(is_separator) {
        let path = piece.trim_end_matches(is_separator).trim_end_matches(':');
        let renamed = with_renames(path, renames);
        if !path.contains("::") {
            text += path;
        } else if text.ends_with(" for ") {
            text += &renamed;
        } else if !std::mem::take(&mut before_own_path) {
            text += &without_modules(&renamed);
        } else if DECLARATIONS.iter().any(|word| text.ends_with(word)) {
            text += path;
        } else {
            text += &renamed;
        }
        text += &piece[path.len()..];
    }
    text
}

/// Applies `renames` to an item, and strips the modules from all of its paths.
fn short_paths(item: &str, renames: &[(&str, &str)]) -> String {
    let pieces = item.split_inclusive(is_separator).map(|piece| {
        let path = piece.trim_end_matches(is_separator).trim_end_matches(':');
        without_modules(&with_renames(path, renames)) + &piece[path.len()..]
    });
    pieces.collect()
}

fn is_separator(ch: char) -> bool {
    !ch.is_alphanumeric() && !"_:".contains(ch)
}

/// Strips the modules from a path. Our own types keep their crate name because names like
/// `ConnectError` appear in several crates.
fn without_modules(path: &str) -> String {
    let name = path.rsplit("::").next().unwrap_or_default();
    match path.split_once("::") {
        Some((library, _)) if library.starts_with("coordinator_") => format!("{library}::{name}"),
        _ => name.to_owned(),
    }
}

fn with_renames(path: &str, renames: &[(&str, &str)]) -> String {
    let mut path = format!("::{path}::");
    for (old, new) in renames {
        path = path.replace(&format!("::{old}::"), &format!("::{new}::"));
    }
    path.trim_matches(':').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaking(released: &str, current: &str) -> Vec<String> {
        Diff::of(&Api::new(released, ""), &Api::new(current, ""), "Old -> New").breaking
    }

    #[test]
    fn a_rename_must_keep_the_old_name() {
        let released = "pub struct a::Old\npub fn a::Old::get(b::x::Key) -> a::Old";
        let current = "pub struct a::New\npub fn a::New::get(b::y::Key) -> a::New";
        assert_eq!(breaking(released, current), ["- pub struct a::Old"]);
        assert!(breaking(released, &format!("{current}\npub struct a::Old")).is_empty());
    }

    #[test]
    fn only_a_struct_with_named_fields_may_become_an_alias() {
        let alias = "pub type a::Old = a::New";
        assert!(breaking("#[non_exhaustive] pub struct a::Old", alias).is_empty());
        for released in ["pub enum a::Old", "pub struct a::Old(pub u64)"] {
            assert_eq!(breaking(released, alias), [format!("- {released}")]);
        }
    }

    #[test]
    fn changing_a_signature_or_module_is_breaking() {
        for current in ["pub fn a::get(u64)", "pub fn a::b::get(u32)"] {
            assert_eq!(breaking("pub fn a::get(u32)", current), ["- pub fn a::get(u32)"]);
        }
    }

    #[test]
    fn types_with_the_same_name_are_distinguished() {
        let (first, second) = ("impl Send for a::x::Error", "impl Send for a::y::Error");
        let released = format!("{first}\n{second}");
        assert_eq!(breaking(&released, first), [format!("- {second}")]);
        let released = "pub fn a::get() -> coordinator_redis::Error";
        let current = released.replace("redis", "postgres");
        assert_eq!(breaking(released, &current), [format!("- {released}")]);
    }

    #[test]
    fn a_new_variant_breaks_only_an_exhaustive_enum() {
        let released = "pub enum a::Closed\n#[non_exhaustive] pub enum a::Open";
        let current = format!("{released}\npub a::Closed::More\npub a::Open::More");
        assert_eq!(breaking(released, &current), ["+ pub a::Closed::More"]);
    }

    #[test]
    fn a_new_required_method_breaks_only_a_released_trait() {
        let items = "pub trait a::Old: Send\npub fn a::Old::get()\npub fn a::Old::list()";
        let released = Api::new(items, "a::Old::get");
        let breaking = |more, required| {
            let current = Api::new(&format!("{items}\n{more}"), required);
            Diff::of(&released, &current, "Old -> New").breaking
        };
        let new_method = "pub fn a::New::put()";
        assert!(breaking(new_method, "a::New::get").is_empty());
        assert_eq!(breaking(new_method, "a::New::put"), ["+ required a::New::put"]);
        assert_eq!(breaking("", "a::Old::list"), ["+ required a::New::list"]);
        assert!(breaking("pub trait a::Other", "a::Other::get").is_empty());
    }
}
