//! Name types and their validation.

use std::fmt;
use std::sync::Arc;

use crate::excerpt::excerpt;

/// The maximum length of a user-supplied name, in bytes.
pub const MAX_NAME_BYTES: usize = 512;

/// The longest name a backend must accept, in bytes. This allows for a user-supplied name prefixed
/// with its escaped group.
pub const MAX_SCOPED_BYTES: usize = 3 * 1024 + 64;

/// Why a name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadName {
    /// The name is empty.
    #[error("{what} name must not be empty")]
    Empty {
        /// The kind of name, such as "group" or "member".
        what: &'static str,
    },
    /// The name is longer than [`MAX_NAME_BYTES`].
    #[error("{what} name `{start}…` is {given} bytes; the limit is {MAX_NAME_BYTES}")]
    TooLong {
        /// The kind of name, such as "group" or "member".
        what: &'static str,
        /// The name's length in bytes.
        given: usize,
        /// The first few characters of the name.
        start: String,
    },
}

/// Checks that a user-supplied name is between 1 and [`MAX_NAME_BYTES`] bytes long.
pub fn check_name(what: &'static str, name: &str) -> Result<(), BadName> {
    match name.len() {
        0 => Err(BadName::Empty { what }),
        1..=MAX_NAME_BYTES => Ok(()),
        given => Err(BadName::TooLong { what, given, start: name.chars().take(24).collect() }),
    }
}

macro_rules! text_names {
    ($($(#[$doc:meta])* $name:ident = $what:literal;)*) => {$(
        $(#[$doc])*
        ///
        /// Any string of 1 to 512 bytes is valid. Cloning is cheap.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Creates a name without validating it. Validation happens on first use, or when you
            /// call [`Self::check`].
            pub fn new(text: impl Into<Arc<str>>) -> Self {
                Self(text.into())
            }

            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Checks that the name is between 1 and [`MAX_NAME_BYTES`] bytes long.
            pub fn check(&self) -> Result<(), BadName> {
                check_name($what, &self.0)
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }

        impl From<&String> for $name {
            fn from(text: &String) -> Self {
                text.as_str().into()
            }
        }

        impl From<&Self> for $name {
            fn from(name: &Self) -> Self {
                name.clone()
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:?})"), excerpt(&self.0))
            }
        }
    )*};
}

text_names! {
    /// The name of a set of cooperating members. All other names are scoped to a group.
    Group = "group";
    /// Identifies a lease. Use [`Key::scoped`] to build one from a group, a kind and a name.
    Key = "key";
    /// The name of a member. A name you choose yourself is *static*, and only one live process can
    /// use it at a time.
    MemberId = "member";
    /// The name of a set of keys that a group splits into shards, such as `orders` or `sessions`.
    Keyspace = "keyspace";
    /// Identifies a store and its namespace, so that tokens from different stores are never
    /// compared.
    StoreId = "store";
    /// The *store identity*, which changes whenever the store may have lost data such as unexpired
    /// leases. In contrast, the [`StoreId`] stays the same after data loss.
    // See I1.
    MemoryId = "memory";
}

impl Key {
    /// Builds the key `group/kind/name`.
    ///
    /// Any `/` or `%` in the group name is escaped, so keys from different groups never collide.
    pub fn scoped(group: &Group, kind: &str, name: &str) -> Self {
        Self::new(scoped(group, kind, name))
    }
}

/// Formats `group/kind/name`. Different arguments always produce different strings, as long as
/// `kind` contains no `/`.
pub fn scoped(group: &Group, kind: &str, name: &str) -> String {
    let group = group.as_str().replace('%', "%25").replace('/', "%2F");
    format!("{group}/{kind}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_be_1_to_512_bytes() {
        assert_eq!(Group::from("").check(), Err(BadName::Empty { what: "group" }));
        assert_eq!(Group::from("x".repeat(512)).check(), Ok(()));
        let error = MemberId::from("é".repeat(257)).check().unwrap_err();
        assert!(error.to_string().contains("is 514 bytes; the limit is 512"), "{error}");
    }

    #[test]
    fn scoped_keys_do_not_collide() {
        let a = Key::scoped(&Group::from("a/lock"), "lock", "x");
        let b = Key::scoped(&Group::from("a"), "lock", "lock/x");
        let c = Key::scoped(&Group::from("a%2Flock"), "lock", "x");
        assert_eq!(b.as_str(), "a/lock/lock/x");
        assert!(a != b && a != c && b != c);
    }
}
