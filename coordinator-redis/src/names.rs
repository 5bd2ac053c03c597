//! The names of keys and channels on the server. They are legible, and different names never
//! collide.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::ConnectError;

/// The longest namespace, in bytes.
const MAX_NAMESPACE_BYTES: usize = 64;

/// The prefix of all keys of a namespace.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    namespace: Arc<str>,
}

impl Names {
    /// Accepts 1 to 64 letters, digits, `-`, `_` and `.`.
    pub(crate) fn new(namespace: &str) -> Result<Self, ConnectError> {
        let letters = namespace
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        if letters && (1..=MAX_NAMESPACE_BYTES).contains(&namespace.len()) {
            return Ok(Self {
                namespace: namespace.into(),
            });
        }
        let wanted = format!("1 to {MAX_NAMESPACE_BYTES} of a-z, A-Z, 0-9, `-`, `_` and `.`");
        Err(ConnectError::bad_setting("namespace", namespace, wanted))
    }

    /// The hash tag of a group: in a cluster, all its keys lie on one node.
    pub(crate) fn tag(&self, group: &str) -> Tag {
        // A closing brace would end the tag.
        let group = group.replace('%', "%25").replace('}', "%7D");
        Tag(format!("{{{}:{group}}}", self.namespace).into())
    }

    /// The hash tag of keys that belong to no group.
    pub(crate) fn own_tag(&self) -> Tag {
        self.tag("")
    }

    /// Key of the sorted set of all hash tags in use, by the time of their last cleanup.
    pub(crate) fn tags_key(&self) -> Bytes {
        self.own_tag().key("tags", "")
    }

    /// The command that grants a user all rights that the backend needs. The keys of the
    /// application's fenced writes come on top. An empty `user` is the default user.
    pub(crate) fn rights(&self, user: &str) -> String {
        let namespace = &self.namespace;
        let user = if user.is_empty() { "default" } else { user };
        format!(
            "ACL SETUSER {user} ~{{{namespace}:* &{{{namespace}:* &{namespace}:wake:* +@all -@dangerous +info \
             +config|get +cluster +role"
        )
    }

    /// The channel of a single process.
    pub(crate) fn own_channel(&self, random: u128) -> Bytes {
        format!("{}:wake:{random:032x}", self.namespace).into()
    }

    /// The suffix of the marker channels of one process.
    pub(crate) fn marker_suffix(random: u128) -> String {
        format!(":echo:{random:032x}")
    }

    /// The marker channel beside another channel: it has the same hash tag, and this suffix.
    pub(crate) fn marker_channel(channel: &Bytes, suffix: &str) -> Bytes {
        let tag = channel.split_inclusive(|byte| *byte == b'}').next();
        [tag.unwrap_or_default(), suffix.as_bytes()].concat().into()
    }
}

/// A hash tag, including braces.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(Arc<str>);

impl Tag {
    /// Takes a tag as the store returns it.
    pub(crate) fn parse(text: &str) -> Self {
        Self(text.into())
    }

    /// The key of one item of a kind. Kinds contain no colon, so two different pairs never give the
    /// same key.
    pub(crate) fn key(&self, kind: &str, rest: &str) -> Bytes {
        format!("{}:{kind}:{rest}", self.0).into()
    }

    /// The key that holds the store identity.
    pub(crate) fn identity(&self) -> Bytes {
        self.key("identity", "")
    }

    /// The channel for notifications about the group.
    pub(crate) fn channel(&self) -> Bytes {
        format!("{}:bell", self.0).into()
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_different_groups_differ_and_a_brace_ends_no_tag() {
        let names = Names::new("ns").unwrap();
        let tags: Vec<String> = ["a", "a}", "a%7D", "a:b", ""]
            .iter()
            .map(|group| names.tag(group).to_string())
            .collect();
        assert_eq!(
            tags,
            ["{ns:a}", "{ns:a%7D}", "{ns:a%257D}", "{ns:a:b}", "{ns:}"]
        );
        assert_eq!(
            names.tag("a").key("lock", "a/lock/x"),
            "{ns:a}:lock:a/lock/x"
        );
    }

    #[test]
    fn rights_are_a_command_for_a_user() {
        let rights = Names::new("ns").unwrap().rights("guest");
        assert!(
            rights.starts_with("ACL SETUSER guest ~{ns:* &{ns:* &ns:wake:* "),
            "{rights}"
        );
    }

    #[test]
    fn a_namespace_needs_no_care() {
        for bad in ["", "a b", "a{b", "a:b", "é", &"x".repeat(65)] {
            assert!(Names::new(bad).is_err(), "{bad}");
        }
    }
}
