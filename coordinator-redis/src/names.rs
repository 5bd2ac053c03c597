//! Builds readable, collision-free key and channel names. The crate docs list the key layout.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::ConnectError;

const MAX_NAMESPACE_BYTES: usize = 64;
/// Follows the hash tag in the name of a group's channel.
const GROUP_CHANNEL: &str = ":bell";

/// Builds names within one namespace.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    namespace: Arc<str>,
}

impl Names {
    /// Fails unless the namespace is 1 to 64 characters long and contains only ASCII letters,
    /// digits, `-`, `_` and `.`.
    pub(crate) fn new(namespace: &str) -> Result<Self, ConnectError> {
        let has_valid_characters = namespace
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        if has_valid_characters && (1..=MAX_NAMESPACE_BYTES).contains(&namespace.len()) {
            return Ok(Self { namespace: namespace.into() });
        }
        let wanted =
            format!("must be 1 to {MAX_NAMESPACE_BYTES} ASCII letters, digits, `-`, `_` or `.`");
        Err(ConnectError::bad_setting("namespace", namespace, wanted))
    }

    /// Returns a group's hash tag, which keeps all its keys in one cluster slot.
    pub(crate) fn tag(&self, group: &str) -> Tag {
        // Escape `}`, which would end the tag early.
        let needs_escaping = group.contains(['%', '}']);
        let escaped = needs_escaping.then(|| group.replace('%', "%25").replace('}', "%7D"));
        let group = escaped.as_deref().unwrap_or(group);
        Tag(["{", &self.namespace, ":", group, "}"].concat().into())
    }

    /// Returns the hash tag for namespace-wide keys.
    pub(crate) fn own_tag(&self) -> Tag {
        self.tag("")
    }

    /// Returns the key of the janitor's index, a sorted set of hash tags scored by last cleanup
    /// time.
    pub(crate) fn tags_key(&self) -> Bytes {
        self.own_tag().key("tags", "")
    }

    /// Returns a `SCAN` pattern that matches every identity key, and possibly other keys.
    pub(crate) fn identity_pattern(&self) -> String {
        format!("{{{}:*}}:identity:", self.namespace)
    }

    /// Returns a `SCAN` pattern that matches the log of every topic that starts with `prefix`.
    pub(crate) fn log_pattern(&self, prefix: &str) -> String {
        prefix_pattern(self.tag(prefix).0.trim_end_matches('}')) + "}:log:"
    }

    /// Returns the topic that a log's key belongs to.
    pub(crate) fn topic_of_log(key: &str) -> Option<String> {
        let (_, escaped) = key.strip_suffix("}:log:")?.split_once(':')?;
        Some(escaped.replace("%7D", "}").replace("%25", "%"))
    }

    /// Returns the `ACL SETUSER` command that grants everything the backend needs, apart from the
    /// target keys of fenced writes. An empty `user` means the default user.
    pub(crate) fn acl_command(&self, user: &str) -> String {
        let namespace = &self.namespace;
        let user = if user.is_empty() { "default" } else { user };
        format!(
            "ACL SETUSER {user} ~{{{namespace}:* &{{{namespace}:* &{namespace}:wake:* +@all -@dangerous +info \
             +config|get +cluster +role"
        )
    }

    /// Returns a per-process channel name.
    pub(crate) fn own_channel(&self, random: u128) -> Bytes {
        format!("{}:wake:{random:032x}", self.namespace).into()
    }

    /// Returns the suffix for one process's marker channels.
    pub(crate) fn marker_suffix(random: u128) -> String {
        format!(":echo:{random:032x}")
    }

    /// Returns the marker channel with the same hash tag as `channel`.
    pub(crate) fn marker_channel(channel: &Bytes, suffix: &str) -> Bytes {
        let tag = channel.split_inclusive(|byte| *byte == b'}').next();
        [tag.unwrap_or_default(), suffix.as_bytes()].concat().into()
    }
}

/// Returns a `SCAN` pattern that matches the keys that start with `prefix`.
pub(crate) fn prefix_pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    for character in prefix.chars() {
        if matches!(character, '*' | '?' | '[' | ']' | '\\') {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "*"
}

/// A hash tag, including braces.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(Arc<str>);

impl Tag {
    /// Wraps a tag read back from Redis.
    pub(crate) fn parse(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns the tag of an identity key, or `None` for any other key.
    pub(crate) fn of_identity(key: &str) -> Option<Self> {
        let tag = Self::parse(key.split_inclusive('}').next()?);
        (tag.identity() == key).then_some(tag)
    }

    /// Builds a key. `kind` never contains a colon, so different inputs can't collide.
    pub(crate) fn key(&self, kind: &str, rest: &str) -> Bytes {
        [&self.0, ":", kind, ":", rest].concat().into()
    }

    /// Returns the key of the identity hash.
    pub(crate) fn identity(&self) -> Bytes {
        self.key("identity", "")
    }

    /// Returns the group's notification channel.
    pub(crate) fn channel(&self) -> Bytes {
        [&self.0, GROUP_CHANNEL].concat().into()
    }
}

/// Returns the channel for the watchers of one kind of lease, such as elections (D6). A channel per
/// lease would slow down reconnects, because each subscription takes a round trip.
pub(crate) fn lease_channel(group_channel: &[u8], key: &[u8]) -> Bytes {
    // A scoped key has the form `group/kind/name`.
    let mut parts = key.splitn(3, |byte| *byte == b'/');
    let kind = match (parts.next(), parts.next(), parts.next()) {
        (Some(_group), Some(kind), Some(_name)) => kind,
        _ => &[],
    };
    [group_channel, b":leases:", kind].concat().into()
}

/// Returns the channel whose subscribers use [`lease_channel`]. Nothing is published on it.
pub(crate) fn watching_channel(group_channel: &[u8]) -> Bytes {
    [group_channel, b":watching"].concat().into()
}

/// Returns the group's channel that `channel` starts with, or `None` for a process's own channel.
pub(crate) fn group_channel_of(channel: &Bytes) -> Option<Bytes> {
    let end = channel.iter().position(|byte| *byte == b'}')? + 1 + GROUP_CHANNEL.len();
    (end <= channel.len()).then(|| channel.slice(..end))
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
    fn group_names_are_escaped_without_collisions() {
        let names = Names::new("ns").unwrap();
        let tags: Vec<String> = ["a", "a}", "a%7D", "a:b", ""]
            .iter()
            .map(|group| names.tag(group).to_string())
            .collect();
        assert_eq!(tags, ["{ns:a}", "{ns:a%7D}", "{ns:a%257D}", "{ns:a:b}", "{ns:}"]);
        assert_eq!(names.tag("a").key("lock", "a/lock/x"), "{ns:a}:lock:a/lock/x");
    }

    #[test]
    fn the_acl_command_includes_the_user_and_namespace() {
        let acl_command = Names::new("ns").unwrap().acl_command("guest");
        assert!(
            acl_command.starts_with("ACL SETUSER guest ~{ns:* &{ns:* &ns:wake:* "),
            "{acl_command}"
        );
    }

    #[test]
    fn invalid_namespaces_are_rejected() {
        for bad in ["", "a b", "a{b", "a:b", "é", &"x".repeat(65)] {
            assert!(Names::new(bad).is_err(), "{bad}");
        }
    }
}
