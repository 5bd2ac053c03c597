//! The public API as a set of lines, and the differences that break programs.

use std::collections::BTreeSet;

/// The signature of each documented item, `feature CRATE/NAME` for each Cargo feature, and
/// `required PATH` for each trait item that has no default.
pub(crate) type Api = BTreeSet<String>;

/// Returns the items that were removed or changed (`-`), and the additions that break programs (`+`):
/// variants and fields of exhaustive types, and required items of released traits.
pub(crate) fn breaks(released: &Api, current: &Api) -> BTreeSet<String> {
    let released = &canonical(released);
    let current = &canonical(current);
    let closed: Vec<_> = released.iter().filter_map(|item| closed_prefix(item)).collect();
    // Giving a required item a default breaks nothing.
    let removed = released.difference(current).filter(|item| !item.starts_with("required "));
    let added = current.difference(released);
    let added = added.filter(|item| closed.iter().any(|prefix| item.contains(prefix)));
    removed.map(|item| format!("- {item}")).chain(added.map(|item| format!("+ {item}"))).collect()
}

/// Removes what depends on the compiler that printed the API. An `impl Default` implies its method,
/// whose result may be printed as `Self`, and `Infallible` is an alias of the never type.
fn canonical(api: &Api) -> Api {
    let items = api.iter().filter(|item| !item.contains("::default() -> "));
    items.map(|item| item.replace("= Infallible", "= never")).collect()
}

/// If `item` declares an exhaustive type or a trait, returns the prefix of the lines it can't gain.
fn closed_prefix(item: &str) -> Option<String> {
    if let Some(path) = trait_path(item) {
        return Some(format!("required {path}::"));
    }
    let name = item.strip_prefix("pub enum ").or(item.strip_prefix("pub struct "))?;
    Some(format!("pub {}::", name.split('<').next()?))
}

/// Returns the trait's path if `item` declares a trait.
pub(crate) fn trait_path(item: &str) -> Option<&str> {
    let (_, declaration) = item.split_once("pub trait ")?;
    Some(declaration.split([' ', '<']).next()?.trim_end_matches(':'))
}

/// Strips the modules, which may be private, from the types in a signature. The item's own path, or
/// an `impl`'s target type, is kept in full.
pub(crate) fn normalized(item: &str) -> String {
    let mut before_own_path = !item.starts_with("impl");
    let mut text = String::new();
    for piece in item.split_inclusive(is_separator) {
        let path = piece.trim_end_matches(is_separator).trim_end_matches(':');
        // A piece such as `::get` follows a type's arguments.
        let has_modules = path.contains("::") && !path.starts_with("::");
        if !has_modules || text.ends_with(" for ") || std::mem::take(&mut before_own_path) {
            text += path;
        } else {
            text += &without_modules(path);
        }
        text += &piece[path.len()..];
    }
    text
}

fn is_separator(ch: char) -> bool {
    !ch.is_alphanumeric() && !"_:".contains(ch)
}

/// Our own types keep their crate name, because names like `ConnectError` appear in several crates.
fn without_modules(path: &str) -> String {
    let name = path.rsplit("::").next().unwrap_or_default();
    match path.split_once("::") {
        Some((library, _)) if library.starts_with("coordinator_") => format!("{library}::{name}"),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaking(released: &str, current: &str) -> Vec<String> {
        let api = |text: &str| text.lines().map(normalized).collect();
        breaks(&api(released), &api(current)).into_iter().collect()
    }

    #[test]
    fn changing_a_signature_or_module_is_breaking() {
        for current in ["pub fn a::get(u64)", "pub fn a::b::get(u32)", ""] {
            assert_eq!(breaking("pub fn a::get(u32)", current), ["- pub fn a::get(u32)"]);
        }
    }

    #[test]
    fn a_type_in_a_signature_can_move_to_another_module() {
        assert!(breaking("pub fn a::get(b::x::Key)", "pub fn a::get(b::y::Key)").is_empty());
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
        let released = format!("{items}\nrequired a::Old::get");
        let breaking = |more| breaking(&released, &format!("{items}\n{more}"));
        assert!(breaking("pub fn a::Old::put()").is_empty());
        assert_eq!(breaking("required a::Old::list"), ["+ required a::Old::list"]);
        assert!(breaking("pub trait a::Other\nrequired a::Other::get").is_empty());
    }
}
