//! Record serialization: a one-line JSON header followed by the body.

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, Codec, GroupRecord, LeaseRecord, TimedRecord,
};
use coordinator_core::{Bytes, FencingToken, Version};
use serde_json::{Value, json};

use super::identity::Identity;
use super::store::LEASE_PREFIX;
use super::timestamp::Timestamp;

/// A kind of record.
pub(super) trait Kind: Codec + Default + Clone + PartialEq + Send + 'static {
    /// The name prefix for records of this kind.
    const PREFIX: &str;
    /// Text that every record worth listing contains.
    const LISTED_TEXT: Option<&str> = None;

    /// Adapts a record that was written under a previous store identity.
    fn inherit(&mut self, _identity: Identity) {}

    /// Returns the record's timestamps, if it has any.
    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        None
    }

    /// Returns the last token if the record is a lease.
    fn last_token(&self) -> Option<FencingToken> {
        None
    }
}

impl Kind for LeaseRecord {
    const PREFIX: &str = LEASE_PREFIX;
    const LISTED_TEXT: Option<&str> = Some(crate::__private::HELD_LEASE_TEXT);

    fn inherit(&mut self, _: Identity) {
        self.mark_inherited();
    }

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }

    fn last_token(&self) -> Option<FencingToken> {
        Some(self.token())
    }
}

impl Kind for GroupRecord {
    const PREFIX: &str = "group.";

    fn inherit(&mut self, identity: Identity) {
        self.raise_versions(Version::new(identity.began));
    }

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }
}

impl Kind for AssignmentRecord {
    const PREFIX: &str = "assignment.";
}

impl Kind for CheckpointRecord {
    const PREFIX: &str = "checkpoint.";
}

pub(super) fn encode<R: Kind>(
    key: &Value,
    record: &R,
    identity: Identity,
    now: Timestamp,
) -> Bytes {
    // The key is stored in the record because the record's name may contain only a hash of it.
    let mut header = json!({ "key": key, "memory": identity.began });
    now.write_to(&mut header);
    [header.to_string().as_bytes(), b"\n", &record.to_bytes()].concat().into()
}

/// Returns one segment of a record's key.
pub(super) fn key_segment(value: &[u8], index: usize) -> Option<String> {
    let header = value.split(|byte| *byte == b'\n').next()?;
    let header: Value = serde_json::from_slice(header).ok()?;
    header["key"][index].as_str().map(str::to_owned)
}

/// Returns the key and the record, with its times converted to the wall clock of `now`.
pub(super) fn decode<R: Kind>(
    value: &[u8],
    identity: Identity,
    now: Timestamp,
) -> Option<(Value, R)> {
    let mut lines = value.splitn(2, |byte| *byte == b'\n');
    let mut header: Value = serde_json::from_slice(lines.next()?).ok()?;
    let mut record = R::from_bytes(lines.next()?).ok()?;
    if header["memory"] != identity.began {
        record.inherit(identity);
    }
    if let Some(times) = record.times() {
        times.rebase(Timestamp::read_from(&header).wall_at(now), now.wall);
    }
    Some((header.get_mut("key")?.take(), record))
}
