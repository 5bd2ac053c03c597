//! The stored form of a record, and what this process knows about its age.
//!
//! A value is a one-line JSON header followed by the body. The header has everything that the
//! mirror and the janitor need, so they never decode a body.

use std::any::Any;
use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator_core::rules::Codec;
use coordinator_core::{Bytes, Moment};
use serde::{Deserialize, Serialize};

use super::name::RecordName;
use super::store::Entry;
use super::time::Now;
use crate::store_error::StoreError;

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
    #[serde(with = "nanos")]
    pub(super) written: Duration,
    /// The writer's wall clock.
    #[serde(with = "nanos")]
    pub(super) wall: Duration,
    /// How long after the write a holder may rely on the record. Zero if it is free.
    #[serde(with = "nanos")]
    pub(super) held_for: Duration,
    /// The highest token or incarnation in the body.
    pub(super) number: u64,
    /// A member record's two versions.
    pub(super) versions: (u64, u64),
}

impl Header {
    /// Starts the header of a new record.
    pub(super) fn new(key: &str, lineage: u64) -> Self {
        Self { key: key.to_owned(), lineage, ..Self::default() }
    }

    /// Returns the header for the next write.
    pub(super) fn next(&self, now: Now) -> Self {
        Self {
            sequence: self.sequence.saturating_add(1),
            written: now.fleet.as_duration(),
            wall: now.wall.as_duration(),
            ..self.clone()
        }
    }

    pub(super) fn written(&self) -> Moment {
        Moment::since_origin(self.written)
    }

    pub(super) fn encode(&self, body: &[u8]) -> Result<Bytes, StoreError> {
        let header = serde_json::to_vec(self).map_err(StoreError::rejected)?;
        Ok([&header[..], b"\n", body].concat().into())
    }
}

/// One state of a record, as seen by this process.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) entry: Entry,
    pub(super) header: Header,
    /// `None` if the header can't be read.
    pub(super) body: Option<Bytes>,
    /// When this process first saw the value. Its holder's trust window began earlier (Y1).
    pub(super) value_seen: Moment,
    /// When this process first saw the revision. A foreign holder only changes the revision.
    pub(super) revision_seen: Moment,
    /// Whether the record was written before this process started.
    pub(super) predates_us: bool,
    /// The decoded body. Without it, every snapshot would parse every member again.
    decoded: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
}

impl Record {
    pub(super) fn new(entry: Entry, seen: Moment) -> Self {
        let (header, body) = split(&entry.value).unzip();
        Self {
            entry,
            header: header.unwrap_or_default(),
            body,
            value_seen: seen,
            revision_seen: seen,
            predates_us: false,
            decoded: OnceLock::new(),
        }
    }

    /// Returns the body as it was written, or `None` if it is damaged.
    pub(super) fn decode<B: Codec + Any + Send + Sync>(&self) -> Option<&B> {
        let decoded =
            self.decoded.get_or_init(|| Some(Arc::new(B::from_bytes(self.body.as_ref()?).ok()?)));
        decoded.as_ref()?.downcast_ref()
    }

    /// Keeps the sighting times of whatever hasn't changed since `earlier`.
    pub(super) fn inherit_age(&mut self, earlier: &Self) {
        if self.entry.value == earlier.entry.value {
            self.value_seen = self.value_seen.min(earlier.value_seen);
            self.decoded.clone_from(&earlier.decoded);
        }
        if self.entry == earlier.entry {
            self.revision_seen = self.revision_seen.min(earlier.revision_seen);
            self.predates_us = earlier.predates_us;
        }
    }

    /// Orders two states of a record by when they were written, if that is known.
    pub(super) fn compare(&self, other: &Self) -> Option<Ordering> {
        let order = self.header.sequence.cmp(&other.header.sequence);
        let is_related = self.header.lineage == other.header.lineage;
        (is_related && (order.is_ne() || self.entry == other.entry)).then_some(order)
    }

    /// Returns the steady time after which no holder relies on this state, or `None` if it was
    /// written as free.
    pub(super) fn held_until(&self) -> Option<Moment> {
        let foreign = self.entry.foreign_holder.as_ref();
        let foreign = foreign.map_or(Duration::ZERO, |holder| holder.ttl);
        let until = |seen: Moment, ttl: Duration| (!ttl.is_zero()).then(|| seen + ttl);
        until(self.value_seen, self.header.held_for).max(until(self.revision_seen, foreign))
    }

    /// Returns whether the holder may have died before this process started (Y8).
    pub(super) fn is_unconfirmed(&self, now: Now) -> bool {
        let looks_stale = self.header.wall.abs_diff(now.wall.as_duration()) > self.header.held_for;
        self.predates_us && (looks_stale || self.entry.foreign_holder.is_some())
    }
}

fn split(value: &Bytes) -> Option<(Header, Bytes)> {
    if value.is_empty() {
        return Some(Default::default());
    }
    let end = value.iter().position(|byte| *byte == b'\n')?;
    let header = serde_json::from_slice(&value[..end]).ok()?;
    Some((header, value.slice(end + 1..)))
}

pub(super) fn damaged(name: &RecordName) -> StoreError {
    StoreError::rejected(format!(
        "record `{name}` is corrupt or was written by another program; to recover, delete the \
         `identity` record first, then the damaged record"
    ))
}

/// Serializes a duration as a number of nanoseconds.
pub(super) mod nanos {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(value.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_nanos)
    }
}
