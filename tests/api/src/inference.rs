//! Finds new trait impls that can break type inference in released programs.
//!
//! If exactly one impl matches a partly inferred bound, the compiler takes the missing types from
//! that impl. For example, `node.lock(name.as_ref())` needs `LockConfig: From<&_>`, so it compiles
//! only while `LockConfig` converts from a single kind of reference.
//!
//! For each new impl and each released impl of the same trait, this module computes the most
//! specific bound that matches both. If no other released impl matches it, a program can rely on
//! that bound. Less specific bounds match at least as many impls, so they need no check.
//!
//! `where` clauses are ignored, and impls for types that aren't `pub` are invisible.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::types::{Type, split};

/// Traits whose argument defaults to `Self`. The listing omits the default.
const OPERATORS: [&str; 12] = [
    "Add",
    "BitAnd",
    "BitOr",
    "BitXor",
    "Div",
    "Mul",
    "PartialEq",
    "PartialOrd",
    "Rem",
    "Shl",
    "Shr",
    "Sub",
];

/// Standard types that already compare with several others, so that nothing is inferred from them.
const OVERLOADED: [&str; 7] = ["&", "[", "Bytes", "Cow", "String", "Vec", "str"];

/// Returns the `current` impls that make a bound ambiguous, each with that bound. Paths must have no
/// modules.
pub(crate) fn ambiguities(
    released: &BTreeSet<String>,
    current: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let released: BTreeSet<_> = released.iter().flat_map(|it| Bound::implied_by(it)).collect();
    let ambiguities = current.iter().filter_map(|item| {
        let new = Bound::implied_by(item).into_iter();
        let mut new = new.filter(|bound| !released.contains(bound));
        let bound = new.find_map(|bound| made_ambiguous_by(&bound, &released))?;
        Some((item.clone(), bound.to_string()))
    });
    ambiguities.collect()
}

/// Returns a bound that matches `new` and exactly one impl of the release.
fn made_ambiguous_by(new: &Bound, released: &BTreeSet<Bound>) -> Option<Bound> {
    let listed = released.iter().filter(|it| it.of.name == new.of.name);
    let mut rivals: BTreeSet<_> = listed.cloned().collect();
    let builtin = new.builtin_rival();
    rivals.extend(builtin.clone());
    rivals.iter().find_map(|rival| {
        let bound = rival.generalize(new);
        let is_relied_on = if Some(rival) == builtin.as_ref() && !released.contains(rival) {
            new.displaces_builtin(released)
        } else {
            // The listing doesn't show the many impls that compete for a bound on foreign types.
            bound.subject.mentions_our_crates() || bound.of.mentions_our_crates()
        };
        let is_unique = || rivals.iter().filter(|it| bound.matches(it)).count() == 1;
        (is_relied_on && bound.drives_inference() && is_unique()).then_some(bound)
    })
}

/// `subject: of`, where `of` is a trait with its arguments.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Bound {
    subject: Type,
    of: Type,
}

impl Bound {
    fn new(subject: &Type, name: &str, argument: &Type) -> Self {
        Self {
            subject: subject.clone(),
            of: Type { name: name.to_owned(), arguments: vec![argument.clone()] },
        }
    }

    /// Returns the bounds that hold because of `item`, including through blanket impls.
    fn implied_by(item: &str) -> Vec<Self> {
        let Some(bound) = Self::parse(item) else {
            return Vec::new();
        };
        let Self { subject, of } = &bound;
        match (of.name.as_str(), of.arguments.as_slice()) {
            ("From", [source]) => vec![bound.clone(), Self::new(subject, "TryFrom", source)],
            ("Into", [target]) => {
                ["From", "TryFrom"].map(|name| Self::new(target, name, subject)).into()
            }
            (name, []) if is_operator(name) => vec![Self::new(subject, name, subject)],
            _ => vec![bound],
        }
    }

    /// Parses `impl<…> Trait<…> for Type where …`.
    fn parse(item: &str) -> Option<Self> {
        let rest = item.strip_prefix(split(item, " ").first()?)?;
        let [of, subject] = split(split(rest, " where ").first()?, " for ")[..] else {
            return None;
        };
        Some(Self { subject: Type::parse(subject), of: Type::parse(of) })
    }

    /// Returns the standard library's `impl Trait<T> for T`, if there is one for this bound.
    fn builtin_rival(&self) -> Option<Self> {
        let Self { subject, of } = self;
        let exists = match of.name.as_str() {
            "Borrow" | "BorrowMut" | "From" | "TryFrom" => true,
            name => is_operator(name) && !subject.mentions_our_crates(),
        };
        exists.then(|| Self::new(subject, &of.name, subject))
    }

    /// Returns whether a realistic program infers a type from [`Self::builtin_rival`].
    fn displaces_builtin(&self, released: &BTreeSet<Self>) -> bool {
        let Self { subject, of } = self;
        let mut traits = released.iter().filter(|it| it.subject == *subject);
        match of.name.as_str() {
            // `map.get(&name.into())`
            "Borrow" | "BorrowMut" => traits.next().is_some(),
            // `async { Ok(()) }.await?`. Nothing else converts a value to its own type.
            "From" => traits.any(|it| it.of.name == "Error"),
            "TryFrom" => false,
            // `count == token.into()`
            _ => !OVERLOADED.contains(&subject.name.as_str()),
        }
    }

    fn generalize(&self, other: &Self) -> Self {
        Self { subject: self.subject.generalize(&other.subject), of: self.of.generalize(&other.of) }
    }

    fn matches(&self, other: &Self) -> bool {
        self.subject.matches(&other.subject) && self.of.matches(&other.of)
    }

    /// The compiler doesn't look for impls while the subject is entirely unknown, even if the trait
    /// has only one.
    fn drives_inference(&self) -> bool {
        !self.subject.is_unknown() && (self.subject.is_partial() || self.of.is_partial())
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.of)
    }
}

fn is_operator(name: &str) -> bool {
    OPERATORS.contains(&name.trim_end_matches("Assign"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::api::Api;
    use crate::diff::Diff;

    /// Returns the bound that `added` makes ambiguous. `$` marks a type or trait as ours, and `/`
    /// separates the released impls.
    fn ambiguity(released: &str, added: &str) -> Option<String> {
        let api = |impls: &str| {
            let items = impls.replace('$', "coordinator_core::").replace(" / ", "\n");
            Api::new(&items, "")
        };
        let diff = Diff::of(&api(released), &api(&format!("{released} / {added}")), "");
        let bound = diff.ambiguous.into_values().next()?;
        Some(bound.replace("coordinator_core::", ""))
    }

    #[test]
    fn a_second_impl_of_the_same_shape_is_ambiguous() {
        let config = "impl From<&str> for $Config / impl From<String> for $Config / \
                      impl From<u16> for $Config / impl From<Option<$Key>> for $Config";
        for (added, bound) in [
            ("impl From<&String> for $Config", "Config: From<&_>"),
            ("impl<'a> From<&'a $Key> for $Config", "Config: From<&_>"),
            ("impl<T: $Named> From<&T> for $Config", "Config: From<&_>"),
            ("impl From<&$__private::Id> for $Config", "Config: From<&_>"),
            ("impl Into<$Config> for &$Key", "Config: From<&_>"),
            ("impl From<usize> for $Config", "Config: From<{integer}>"),
            ("impl TryFrom<u64> for $Config", "Config: TryFrom<{integer}>"),
            ("impl From<Option<u8>> for $Config", "Config: From<Option<_>>"),
        ] {
            assert_eq!(ambiguity(config, added).as_deref(), Some(bound), "{added}");
        }
    }

    #[test]
    fn a_second_impl_of_the_same_trait_is_ambiguous() {
        for (released, added, bound) in [
            ("AsRef<str>", "AsRef<[u8]>", "AsRef<_>"),
            ("PartialEq", "PartialEq<str>", "PartialEq<_>"),
            ("AddAssign", "AddAssign<u64>", "AddAssign<_>"),
            ("Sub<Duration>", "Sub", "Sub<_>"),
            ("FromIterator<u8>", "FromIterator<char>", "FromIterator<_>"),
        ] {
            let [released, added] = [released, added].map(|it| format!("impl {it} for $Key"));
            assert_eq!(ambiguity(&released, &added), Some(format!("Key: {bound}")));
        }
    }

    #[test]
    fn a_second_implementor_of_the_same_shape_is_ambiguous() {
        for (released, added, bound) in [
            ("$Name for &str", "$Name for &String", "&_: Name"),
            ("$Name for u64", "$Name for u32", "{integer}: Name"),
            ("$Name for Vec<u8>", "$Name for Vec<$Key>", "Vec<_>: Name"),
            ("From<$Id> for u64", "From<$Id> for u128", "{integer}: From<Id>"),
            ("Default for $T<A>", "Default for $T<B>", "T<_>: Default"),
        ] {
            let found = ambiguity(&format!("impl {released}"), &format!("impl {added}"));
            assert_eq!(found.as_deref(), Some(bound));
        }
    }

    #[test]
    fn a_first_impl_competes_with_the_standard_library() {
        let released = "impl Hash for $Key / impl core::error::Error for $Failure";
        for (added, bound) in [
            ("impl Borrow<str> for $Key", "Key: Borrow<_>"),
            ("impl From<$Lost> for $Failure", "Failure: From<_>"),
            ("impl PartialEq<$Token> for u64", "u64: PartialEq<_>"),
        ] {
            assert_eq!(ambiguity(released, added).as_deref(), Some(bound));
        }
    }

    #[test]
    fn ordinary_additions_pass() {
        let released = "impl Hash for $Key / impl PartialEq for $Key / impl AsRef<str> for $Key / \
            impl From<&str> for $Key / impl From<&$Key> for $Key / impl From<String> for $Config / \
            impl Error for $Failure / impl From<$Lost> for $Failure / impl From<$Id> for u64 / \
            impl From<&$Key> for String / impl IntoIterator for &$Members / impl Clone for $Plain / \
            impl $Payload for String / impl<T> $Payload for $Json<T> where T: Serialize";
        for added in [
            // New types.
            "impl From<&str> for $New / impl From<&String> for $New / impl Borrow<str> for $New",
            "impl PartialEq for $New / impl PartialEq<str> for $New / impl AsRef<str> for $New",
            "impl From<$New> for u64 / impl From<$New> for i64 / impl From<&$New> for String",
            "impl IntoIterator for &$New / impl PartialEq<$New> for str",
            "impl $Payload for $New / impl<T> $Payload for $Cbor<T>",
            // Released types, where nothing could be inferred.
            "impl From<&String> for $Key",
            "impl From<&str> for $Config / impl From<u16> for $Config / impl From<$Key> for $Config",
            "impl From<$Timeout> for $Failure",
            "impl From<u64> for $Plain / impl TryFrom<&str> for $Plain / impl AsRef<str> for $Plain",
            "impl Default for $Key / impl PartialOrd for $Key / impl<T> $Key",
            "impl $Payload for Vec<u8>",
            // The same impl under another path.
            "impl AsRef<str> for $names::Key",
        ] {
            assert_eq!(ambiguity(released, added), None, "{added}");
        }
    }

    #[test]
    fn the_impl_that_broke_as_ref_in_0_1_2_is_reported() {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../released");
        let api = |name: &str| Api::read(&releases.join(name).join("api")).unwrap();
        let renamed = crate::api::read(&releases.join("renamed.txt")).unwrap();
        let found = Diff::of(&api("855debd"), &api("39d64bfd"), &renamed).ambiguous;
        assert_eq!(
            found["impl From<&String> for coordinator_node::LockConfig"],
            "coordinator_node::LockConfig: From<&_>"
        );
        // `Key` already converted from two kinds of reference.
        assert!(!found.contains_key("impl From<&String> for coordinator_core::Key"));
    }
}
