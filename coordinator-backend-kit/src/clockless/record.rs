//! The stored form of a record, and what this process knows about its age.
//!
//! A value is a one-line JSON [`Header`] followed by the body. The header has everything that the
//! mirror and the janitor need, so they never decode a body. A [`Record`] is a parsed value,
//! together with the times at which this process first saw it.

use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_core::rules::{
    AssignmentRecord, CheckpointRecord, Codec, GroupRecord, LeaseRecord,
};
use coordinator_core::{Bytes, Moment, Versions};
use serde::{Deserialize, Serialize};

use super::name::RecordName;
use super::store::Entry;
use super::time::Now;
use crate::store_error::StoreError;

/// The first line of a stored value. Other versions read it too, so its JSON form must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    /// The last segment of the key, because the name may only contain its hash.
    pub(super) key: String,
    /// The store identity under which the record's holder last wrote it.
    pub(super) identity: u64,
    /// A random number that changes when the record is deleted and created again.
    pub(super) lineage: u64,
    /// Counts the writes within a lineage.
    pub(super) sequence: u64,
    /// The writer's fleet time. Times in the body are relative to this one.
    #[serde(rename = "written", with = "moment_nanos")]
    pub(super) written_at: Moment,
    /// The writer's wall clock time.
    #[serde(rename = "wall", with = "moment_nanos")]
    pub(super) wall_time: Moment,
    /// How long after the write a holder may rely on the record. Zero if it is free.
    #[serde(with = "duration_nanos")]
    pub(super) held_for: Duration,
    /// The highest token or incarnation in the body.
    #[serde(rename = "number")]
    pub(super) highest_number: u64,
    /// A member record's versions. They are zero in other kinds of records.
    #[serde(with = "version_pair")]
    pub(super) versions: Versions,
}

impl Header {
    /// Starts the header of a new record. Call [`next`](Self::next) before writing it.
    pub(super) fn new(lineage: u64) -> Self {
        Self { lineage, ..Self::default() }
    }

    /// Returns the header for the next write.
    pub(super) fn next(&self, now: Now) -> Self {
        Self {
            sequence: self.sequence.saturating_add(1),
            written_at: now.fleet,
            wall_time: now.wall,
            ..self.clone()
        }
    }

    /// Returns the value to store, which is this header followed by `body`.
    pub(super) fn encode(&self, body: &[u8]) -> Result<Bytes, StoreError> {
        let header = serde_json::to_vec(self).map_err(StoreError::rejected)?;
        Ok([&header[..], b"\n", body].concat().into())
    }

    /// Splits a stored value into its header and body. Returns `None` if the header is damaged.
    fn decode(value: &Bytes) -> Option<(Self, Bytes)> {
        // A record that another program created has no value yet.
        if value.is_empty() {
            return Some((Self::default(), Bytes::new()));
        }
        let newline = value.iter().position(|byte| *byte == b'\n')?;
        let header = serde_json::from_slice(&value[..newline]).ok()?;
        Some((header, value.slice(newline + 1..)))
    }
}

/// One state of a record, as seen by this process.
#[derive(Debug, Clone)]
pub(super) struct Record {
    /// What the store returned.
    pub(super) entry: Entry,
    /// The default header if the value is empty or its header is damaged.
    pub(super) header: Header,
    /// The encoded body, or `None` if the header is damaged.
    pub(super) body: Option<Bytes>,
    /// When this process first saw the value. Its holder's trust window began earlier (Y1).
    pub(super) value_seen: Moment,
    /// When this process first saw the revision. A foreign holder only changes the revision.
    pub(super) revision_seen: Moment,
    /// Whether the record was written before this process started.
    pub(super) predates_process: bool,
    body_cache: BodyCache,
}

impl Record {
    /// Parses an entry that arrived at the steady time `seen`.
    pub(super) fn new(entry: Entry, seen: Moment) -> Self {
        let (header, body) = match Header::decode(&entry.value) {
            Some((header, body)) => (header, Some(body)),
            None => (Header::default(), None),
        };
        Self {
            entry,
            header,
            body,
            value_seen: seen,
            revision_seen: seen,
            predates_process: false,
            body_cache: BodyCache::default(),
        }
    }

    /// Returns the body as it was written, or `None` if it is damaged.
    pub(super) fn decode_body<B: CachedBody>(&self) -> Option<&B> {
        let bytes = self.body.as_ref()?;
        B::cell(&self.body_cache).get_or_init(|| B::from_bytes(bytes).ok().map(Arc::new)).as_deref()
    }

    /// Keeps what this process knew about `earlier`, for the parts that haven't changed. Otherwise,
    /// reading a record again would restart the wait for its holder to expire.
    pub(super) fn carry_over_from(&mut self, earlier: &Self) {
        if self.entry.value == earlier.entry.value {
            self.value_seen = self.value_seen.min(earlier.value_seen);
            self.body_cache.clone_from(&earlier.body_cache);
        }
        if self.entry == earlier.entry {
            self.revision_seen = self.revision_seen.min(earlier.revision_seen);
            self.predates_process = earlier.predates_process;
        }
    }

    /// Orders two states of a record by when they were written, if that is known.
    pub(super) fn compare(&self, other: &Self) -> Option<Ordering> {
        if self.header.lineage != other.header.lineage {
            return None;
        }
        match self.header.sequence.cmp(&other.header.sequence) {
            // A foreign write or a restore can change the entry without advancing the sequence.
            Ordering::Equal if self.entry != other.entry => None,
            order => Some(order),
        }
    }

    /// Returns the steady time after which no holder relies on this state, or `None` if it was
    /// written as free.
    pub(super) fn held_until(&self) -> Option<Moment> {
        let own_expiry = expiry(self.value_seen, self.header.held_for);
        let foreign_expiry = self
            .entry
            .foreign_holder
            .as_ref()
            .and_then(|holder| expiry(self.revision_seen, holder.ttl));
        own_expiry.max(foreign_expiry)
    }

    /// Returns whether the holder may have died before this process started (Y8).
    pub(super) fn is_unconfirmed(&self, now: Now) -> bool {
        let apparent_age = now.wall.as_duration().abs_diff(self.header.wall_time.as_duration());
        let looks_stale = apparent_age > self.header.held_for;
        self.predates_process && (looks_stale || self.entry.foreign_holder.is_some())
    }
}

/// Returns when a TTL that started at `seen` ends. A TTL of zero means that there is no holder.
fn expiry(seen: Moment, ttl: Duration) -> Option<Moment> {
    if ttl.is_zero() { None } else { Some(seen + ttl) }
}

/// Returns the error for a record that can't be decoded.
pub(super) fn damaged(name: &RecordName) -> StoreError {
    StoreError::rejected(format!(
        "record `{name}` is corrupt or was written by another program; to recover, delete the \
         `identity` record first, then the damaged record"
    ))
}

/// A record's decoded body. Without it, every snapshot would parse every member again.
///
/// A record only uses the cell for its own kind.
#[derive(Debug, Clone, Default)]
pub(super) struct BodyCache {
    lease: BodyCell<LeaseRecord>,
    member: BodyCell<GroupRecord>,
    assignment: BodyCell<AssignmentRecord>,
    checkpoint: BodyCell<CheckpointRecord>,
}

/// Empty until the body is first decoded. It then holds `None` if the body is damaged.
type BodyCell<B> = OnceLock<Option<Arc<B>>>;

/// A type of body that has a cell in the [`BodyCache`].
pub(super) trait CachedBody: Codec {
    fn cell(cache: &BodyCache) -> &BodyCell<Self>;
}

impl CachedBody for LeaseRecord {
    fn cell(cache: &BodyCache) -> &BodyCell<Self> {
        &cache.lease
    }
}

impl CachedBody for GroupRecord {
    fn cell(cache: &BodyCache) -> &BodyCell<Self> {
        &cache.member
    }
}

impl CachedBody for AssignmentRecord {
    fn cell(cache: &BodyCache) -> &BodyCell<Self> {
        &cache.assignment
    }
}

impl CachedBody for CheckpointRecord {
    fn cell(cache: &BodyCache) -> &BodyCell<Self> {
        &cache.checkpoint
    }
}

/// Serializes a duration as a number of nanoseconds.
pub(super) mod duration_nanos {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        duration: &Duration,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_nanos)
    }
}

/// Serializes a moment as a number of nanoseconds since its origin.
mod moment_nanos {
    use coordinator_core::Moment;
    use serde::{Deserializer, Serializer};

    use super::duration_nanos;

    pub(super) fn serialize<S: Serializer>(
        moment: &Moment,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        duration_nanos::serialize(&moment.as_duration(), serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Moment, D::Error> {
        duration_nanos::deserialize(deserializer).map(Moment::since_origin)
    }
}

/// Serializes a group's versions as `[members, reports]`.
mod version_pair {
    use coordinator_core::{Version, Versions};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        versions: &Versions,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        (versions.members.get(), versions.reports.get()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Versions, D::Error> {
        let (members, reports) = <(u64, u64)>::deserialize(deserializer)?;
        Ok(Versions { members: Version::new(members), reports: Version::new(reports) })
    }
}

#[cfg(test)]
mod tests {
    use coordinator_core::Version;

    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let stored = Bytes::from(concat!(
            r#"{"key":"a","identity":1,"lineage":2,"sequence":3,"written":4,"wall":5,"#,
            r#""held_for":6,"number":7,"versions":[8,9]}"#,
            "\nbody",
        ));
        let header = Header {
            key: "a".to_owned(),
            identity: 1,
            lineage: 2,
            sequence: 3,
            written_at: Moment::since_origin(Duration::from_nanos(4)),
            wall_time: Moment::since_origin(Duration::from_nanos(5)),
            held_for: Duration::from_nanos(6),
            highest_number: 7,
            versions: Versions { members: Version::new(8), reports: Version::new(9) },
        };
        assert_eq!(header.encode(b"body").unwrap(), stored);
        assert_eq!(Header::decode(&stored), Some((header, Bytes::from("body"))));
    }
}
