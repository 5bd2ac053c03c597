//! Types as they appear in an API listing, and the partly inferred types that match them.

use std::fmt;

const INTEGERS: [&str; 12] =
    ["i8", "i16", "i32", "i64", "i128", "isize", "u8", "u16", "u32", "u64", "u128", "usize"];
const FLOATS: [&str; 2] = ["f32", "f64"];

/// The compiler's names for a type that it has yet to infer.
const UNKNOWN: &str = "_";
const INTEGER: &str = "{integer}";
const FLOAT: &str = "{float}";

/// A type or trait without its lifetimes. References, tuples, slices and arrays are named after
/// their opening token.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Type {
    pub(crate) name: String,
    pub(crate) arguments: Vec<Type>,
}

impl Type {
    pub(crate) fn parse(text: &str) -> Self {
        let text = without_lifetime(text.trim());
        let between = |open, close| text.strip_prefix(open)?.strip_suffix(close);
        let (name, arguments) = if let Some(target) = text.strip_prefix('&') {
            let target = without_lifetime(target);
            match target.strip_prefix("mut ") {
                Some(target) => ("&mut ", vec![target]),
                None => ("&", vec![target]),
            }
        } else if let Some(fields) = between('(', ')') {
            ("(", split(fields, ","))
        } else if let Some(element) = between('[', ']') {
            ("[", split(element, ";"))
        } else if let Some((name, list)) = text.strip_suffix('>').and_then(|it| it.split_once('<'))
        {
            (name, split(list, ","))
        } else {
            (text, Vec::new())
        };
        let is_type = |text: &&str| !without_lifetime(text.trim()).is_empty();
        Self {
            name: name.to_owned(),
            arguments: arguments.into_iter().filter(is_type).map(Self::parse).collect(),
        }
    }

    /// Returns the most specific partly inferred type that matches both types.
    pub(crate) fn generalize(&self, other: &Self) -> Self {
        if self.has_constructor_of(other) {
            let pairs = self.arguments.iter().zip(&other.arguments);
            return Self {
                name: self.name.clone(),
                arguments: pairs.map(|(ours, theirs)| ours.generalize(theirs)).collect(),
            };
        }
        let literal = self.literal().filter(|_| self.literal() == other.literal());
        Self::parse(literal.unwrap_or(UNKNOWN))
    }

    /// Returns whether inference could complete this type to `other`.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        let mut pairs = self.arguments.iter().zip(&other.arguments);
        self.is_unknown()
            || other.literal() == Some(&self.name)
            || self.has_constructor_of(other) && pairs.all(|(ours, theirs)| ours.matches(theirs))
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.name == UNKNOWN
    }

    /// Returns whether any part of this type is left to inference.
    pub(crate) fn is_partial(&self) -> bool {
        self.contains(&|name| [UNKNOWN, INTEGER, FLOAT].contains(&name))
    }

    /// Returns whether any part of this type comes from one of our crates.
    pub(crate) fn mentions_our_crates(&self) -> bool {
        self.contains(&|name| name.starts_with("coordinator_"))
    }

    fn contains(&self, is_wanted: &impl Fn(&str) -> bool) -> bool {
        is_wanted(&self.name) || self.arguments.iter().any(|it| it.contains(is_wanted))
    }

    fn has_constructor_of(&self, other: &Self) -> bool {
        self.name == other.name && self.arguments.len() == other.arguments.len()
    }

    /// Returns the type of an unsuffixed literal that could have this type.
    fn literal(&self) -> Option<&'static str> {
        let name = self.name.as_str();
        let integer = INTEGERS.contains(&name).then_some(INTEGER);
        integer.or(FLOATS.contains(&name).then_some(FLOAT))
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments: Vec<_> = self.arguments.iter().map(Self::to_string).collect();
        match self.name.as_str() {
            "(" => write!(f, "({})", arguments.join(", ")),
            "[" => write!(f, "[{}]", arguments.join("; ")),
            name if name.starts_with('&') => write!(f, "{name}{}", arguments.concat()),
            name if arguments.is_empty() => f.write_str(name),
            name => write!(f, "{name}<{}>", arguments.join(", ")),
        }
    }
}

/// Splits `text` at each `separator` that is outside all brackets.
pub(crate) fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, character) in text.char_indices() {
        if depth == 0 && at >= start && text[at..].starts_with(separator) {
            parts.push(&text[start..at]);
            start = at + separator.len();
        }
        match character {
            '>' if text[..at].ends_with('-') => {}
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

fn without_lifetime(text: &str) -> &str {
    match text.strip_prefix('\'') {
        Some(lifetime) => lifetime.split_once(' ').unwrap_or_default().1,
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_drops_only_lifetimes() {
        for (text, expected) in [
            ("&'static str", "&str"),
            ("&'a mut Cow<'a, [u8]>", "&mut Cow<[u8]>"),
            ("Evidence<'_>", "Evidence"),
            ("Map<(A, B), [u8; 16]>", "Map<(A, B), [u8; 16]>"),
            ("Pair<fn(A, B) -> C, ()>", "Pair<fn(A, B) -> C, ()>"),
        ] {
            assert_eq!(Type::parse(text).to_string(), expected);
        }
        assert_eq!(Type::parse("Pair<fn(A, B) -> C, ()>").arguments.len(), 2);
    }

    #[test]
    fn a_generalization_keeps_what_two_types_share_and_matches_both() {
        for (first, second, expected) in [
            ("&str", "&String", "&_"),
            ("&str", "&mut str", "_"),
            ("u16", "usize", "{integer}"),
            ("f32", "f64", "{float}"),
            ("u16", "f64", "_"),
            ("Option<&str>", "Option<&Key>", "Option<&_>"),
            ("(Key, u8)", "(Key, u16)", "(Key, {integer})"),
            ("(Key, u8)", "(Key, u8, u8)", "_"),
        ] {
            let [first, second] = [first, second].map(Type::parse);
            let general = first.generalize(&second);
            assert_eq!(general.to_string(), expected);
            assert!(general.matches(&first) && general.matches(&second));
            assert_eq!(general.matches(&Type::parse("bool")), expected == "_");
        }
    }
}
