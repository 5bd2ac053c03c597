//! Record names.

use std::fmt;

use coordinator_core::__private::{CHECKPOINT_PREFIX, SCHEDULE_PREFIX, SCHEDULE_REQUESTS};
use coordinator_core::Key;

use crate::safe_name::{original_text, safe_name};

/// What a record stores. This is the first segment of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Identity,
    Lease,
    Member,
    Assignment,
    Checkpoint,
    Probe,
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::Identity,
        Self::Lease,
        Self::Member,
        Self::Assignment,
        Self::Checkpoint,
        Self::Probe,
    ];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Lease => "lease",
            Self::Member => "member",
            Self::Assignment => "assignment",
            Self::Checkpoint => "checkpoint",
            Self::Probe => "probe",
        }
    }

    pub(super) fn name(self, key: &[&str]) -> RecordName {
        let mut name = self.as_str().to_owned();
        for segment in key {
            name.push('.');
            name.push_str(&safe_name(segment));
        }
        RecordName(name)
    }

    /// Returns the folder of the records whose keys start with `parent`.
    pub(super) fn folder(self, parent: &[&str]) -> String {
        self.name(parent).0 + "."
    }
}

/// The name of a record, such as `member.billing.web-1`.
///
/// It has at most 255 bytes, and consists of [escaped](crate::safe_name()) segments separated by
/// dots.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordName(String);

impl RecordName {
    /// Returns the name of the record that holds the store identity.
    pub fn identity() -> Self {
        Kind::Identity.name(&[])
    }

    /// Returns the name of the record that holds a key's lease.
    pub fn of_lease(key: &Key) -> Self {
        Kind::Lease.name(&[key.as_str()])
    }

    /// Returns the name as text. Convert it back with `From<String>`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name up to and including its last dot.
    pub fn folder(&self) -> &str {
        self.0.trim_end_matches(|c| c != '.')
    }

    /// Returns whether a watch must include the record. Checkpoints are left out because only
    /// their owner reads them, except for those that hold operators' requests to schedules.
    pub fn is_watched(&self) -> bool {
        let keyspace = self.0.split('.').nth(2);
        self.kind() != Some(Kind::Checkpoint) || keyspace == Some(&safe_name(SCHEDULE_REQUESTS))
    }

    /// Returns whether the record holds a lease.
    pub fn is_lease(&self) -> bool {
        self.kind() == Some(Kind::Lease)
    }

    /// Returns whether nothing ever deletes the record. The checkpoints of items (N5) and
    /// schedules (J7) can be deleted.
    pub(super) fn is_permanent(&self) -> bool {
        let keyspace = self.0.split('.').nth(2).unwrap_or_default();
        match self.kind() {
            Some(Kind::Checkpoint) => ![CHECKPOINT_PREFIX, SCHEDULE_PREFIX]
                .iter()
                .any(|prefix| keyspace.starts_with(&safe_name(prefix))),
            kind => kind == Some(Kind::Assignment),
        }
    }

    pub(super) fn kind(&self) -> Option<Kind> {
        let first = self.0.split('.').next();
        Kind::ALL.into_iter().find(|kind| Some(kind.as_str()) == first)
    }

    /// Recovers the last segment of the key, unless it was too long and had to be hashed.
    pub(super) fn unescape(&self) -> Option<String> {
        original_text(self.0.rsplit('.').next()?)
    }
}

impl From<String> for RecordName {
    fn from(name: String) -> Self {
        Self(name)
    }
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_reveals_its_kind_folder_and_key() {
        let name = Kind::Member.name(&["a.b", "Wéb_1"]);
        assert_eq!(name.kind(), Some(Kind::Member));
        assert_eq!(name.folder(), Kind::Member.folder(&["a.b"]));
        assert_eq!(name.unescape().as_deref(), Some("Wéb_1"));
        assert_eq!(Kind::Lease.name(&[&"x".repeat(200)]).unescape(), None);
    }
}
