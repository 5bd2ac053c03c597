//! The difference between two lists of public items, apart from renames that keep the old name.

use std::collections::BTreeSet;

/// The words that declare a name, which must stay even if it is renamed.
const DECLARATIONS: [&str; 7] = [
    "const ", "enum ", "mod ", "struct ", "trait ", "type ", "use ",
];

pub(crate) struct Diff {
    pub(crate) added: Vec<String>,
    /// Items that are gone or have changed (`-`), and new variants and fields of exhaustive types (`+`).
    pub(crate) breaking: Vec<String>,
}

impl Diff {
    /// `renamed` has lines `old -> new`, each for one or more segments of a path.
    pub(crate) fn of(released: &str, present: &str, renamed: &str) -> Self {
        let renames: Vec<_> = renamed
            .lines()
            .filter_map(|line| line.split_once(" -> "))
            .collect();
        let read = |list: &str| -> BTreeSet<_> {
            list.lines()
                .map(|item| normalised(item, &renames))
                .collect()
        };
        let (released, present) = (read(released), read(present));
        let exhaustive: Vec<_> = released
            .iter()
            .filter_map(|item| {
                let name = item
                    .strip_prefix("pub enum ")
                    .or(item.strip_prefix("pub struct "))?;
                Some(format!(
                    "pub {}::",
                    with_renames(name.split('<').next()?, &renames)
                ))
            })
            .collect();
        let added: Vec<_> = present.difference(&released).cloned().collect();
        let extends = |item: &&String| exhaustive.iter().any(|name| item.contains(name));
        let gone = released
            .difference(&present)
            .map(|item| format!("- {item}"));
        let breaking = gone
            .chain(added.iter().filter(extends).map(|item| format!("+ {item}")))
            .collect();
        Self { added, breaking }
    }
}

/// The item with today's names. The types that it mentions lose their modules, which may be private.
fn normalised(item: &str, renames: &[(&str, &str)]) -> String {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"_:".contains(letter);
    let mut before_own_path = !item.starts_with("impl");
    let mut text = String::new();
    for piece in item.split_inclusive(is_separator) {
        let path = piece.trim_end_matches(is_separator).trim_end_matches(':');
        let renamed = with_renames(path, renames);
        if !path.contains("::") {
            text += path;
        } else if !std::mem::take(&mut before_own_path) {
            text += renamed.rsplit("::").next().unwrap_or_default();
        } else if DECLARATIONS.iter().any(|word| text.ends_with(word)) {
            text += path;
        } else {
            text += &renamed;
        }
        text += &piece[path.len()..];
    }
    text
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

    fn breaking(released: &str, present: &str) -> Vec<String> {
        Diff::of(released, present, "Old -> New").breaking
    }

    #[test]
    fn a_rename_breaks_nothing_only_while_the_old_name_stays() {
        let released = "pub struct a::Old\npub fn a::Old::get(b::x::Key) -> a::Old";
        let present = "pub struct a::New\npub fn a::New::get(b::y::Key) -> a::New";
        assert_eq!(breaking(released, present), ["- pub struct a::Old"]);
        assert!(breaking(released, &format!("{present}\npub struct a::Old")).is_empty());
    }

    #[test]
    fn another_signature_or_module_breaks() {
        for present in ["pub fn a::get(u64)", "pub fn a::b::get(u32)"] {
            assert_eq!(
                breaking("pub fn a::get(u32)", present),
                ["- pub fn a::get(u32)"]
            );
        }
    }

    #[test]
    fn a_new_variant_breaks_only_an_exhaustive_enum() {
        let released = "pub enum a::Closed\n#[non_exhaustive] pub enum a::Open";
        let present = format!("{released}\npub a::Closed::More\npub a::Open::More");
        assert_eq!(breaking(released, &present), ["+ pub a::Closed::More"]);
    }
}
