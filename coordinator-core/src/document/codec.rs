//! The compact, versioned encoding of a [`Document`]. Decoding validates every field.
//!
//! Format 1 has the following layout. Numbers are LEB128 varints unless noted otherwise.
//!
//! ```text
//! version (1 byte) · planner token · layout (1 byte) · routing (1 byte) · shard count
//! members: count, then each member's name length, name and incarnation
//! epochs:  count, then the distinct epochs in ascending order, delta encoded
//! holders: a little-endian u16 per shard, or 0xffff for none
//! states:  runs of (length, state), where 0 is free, 1 is owned and 2 is revoking
//! tokens:  runs of (length, epoch index), covering owned and revoking shards
//! since:   runs of (length, epoch index), covering revoking shards
//! next:    a little-endian u16 per revoking shard
//! ```
//!
//! An assignment with few distinct epochs takes just over two bytes per shard.
//!
//! Item sets use format 4, which appends each slot's name length and name. A vacant slot's name is
//! empty.

use bytes::Bytes;

use super::{Document, Layout, MemberIndex, MemberLife, Slot};
use crate::assignment::MAX_DOCUMENT_BYTES;
use crate::items::MAX_ITEM_NAME_BYTES;
use crate::member::MAX_MEMBERS;
use crate::names::{MAX_NAME_BYTES, MemberId};
use crate::numbers::{Epoch, FencingToken, Incarnation, NUMBER_LIMIT};
use crate::routing::Routing;
use crate::wire::{Reader, WireError, Writer};

/// The newest format this version can read and write for a keyspace of numbered shards.
// See S10.
pub const DOCUMENT_FORMAT: u16 = 1;
/// The format version advertised by members running this release.
///
/// These members can read [`DOCUMENT_FORMAT`]. Unlike older releases, they also use their
/// incarnation as the fencing token when they rejoin and reclaim their dense shard.
// See S5.
pub const MEMBER_FORMAT: u16 = 2;
/// The formats of members that keep a revoked shard for as long as its work is running.
// See W11.
pub const HOLDING_FORMATS: [u16; 2] = [6, 7];
/// The format of item sets. Older releases reject it, so they never run items as numbered shards.
/// Formats 2 and 3 are taken by member profiles (P10).
const ITEMS_FORMAT: u8 = 4;

/// The sentinel index that represents `None`. The member table never grows large enough to reach
/// it.
const NO_MEMBER: MemberIndex = MemberIndex::MAX;

// The encoded slot states.
const FREE: usize = 0;
const OWNED: usize = 1;
const REVOKING: usize = 2;

/// An error encoding or decoding a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadDocument {
    /// This version does not support the format.
    #[error(
        "unsupported assignment format {found}; this version supports formats {DOCUMENT_FORMAT} \
         and {ITEMS_FORMAT}"
    )]
    Format {
        /// The format that was found or requested.
        found: u16,
    },
    /// The input is truncated.
    #[error("assignment document is truncated at its {what}")]
    Truncated {
        /// The incomplete field.
        what: &'static str,
    },
    /// The input has trailing bytes.
    #[error("assignment document has {bytes} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// A value is invalid.
    #[error("assignment document is malformed: {what}")]
    Malformed {
        /// The invalid field or violated invariant.
        what: &'static str,
    },
    /// The document is too large to store.
    // See S10.
    #[error("assignment document is {bytes} bytes; the limit is {MAX_DOCUMENT_BYTES}")]
    TooLarge {
        /// The size of the document.
        bytes: usize,
    },
}

impl Document {
    /// Encodes the document in the newest format. The epoch is stored separately and is not
    /// included.
    ///
    /// # Errors
    /// Returns [`BadDocument::Malformed`] if [`Self::check`] fails, or [`BadDocument::TooLarge`] if
    /// the result exceeds the size limit.
    pub fn encode(&self) -> Result<Bytes, BadDocument> {
        self.encode_in(DOCUMENT_FORMAT)
    }

    /// Encodes the document in `format`, which should be the newest format all readers support.
    /// An item set is always written in the variant of that format that includes names.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::encode`], or [`BadDocument::Format`] if the format is
    /// unsupported.
    pub fn encode_in(&self, format: u16) -> Result<Bytes, BadDocument> {
        if format != DOCUMENT_FORMAT {
            return Err(BadDocument::Format { found: format });
        }
        self.check()?;
        let out = self.write();
        if out.len() > MAX_DOCUMENT_BYTES {
            return Err(BadDocument::TooLarge { bytes: out.len() });
        }
        Ok(out.finish())
    }

    pub(crate) fn encoded_len(&self) -> usize {
        self.write().len()
    }

    fn write(&self) -> Writer {
        let mut out = Writer::with_capacity(64 + self.members.len() * 48 + self.slots.len() * 3);
        out.byte(if self.is_item_set() { ITEMS_FORMAT } else { 1 });
        self.write_head(&mut out);
        self.write_members(&mut out);
        self.write_slots(&mut out);
        for name in self.items.as_deref().unwrap_or_default() {
            out.text(name.as_deref().unwrap_or_default());
        }
        out
    }

    /// Decodes a document stored at `epoch`, and fills in its epoch placeholders.
    ///
    /// # Errors
    /// Fails if `bytes` is not a valid encoding. Decoding never panics, and its memory use is
    /// proportional to the input size.
    pub fn decode(epoch: Epoch, bytes: &[u8]) -> Result<Self, BadDocument> {
        if bytes.len() > MAX_DOCUMENT_BYTES {
            return Err(BadDocument::TooLarge { bytes: bytes.len() });
        }
        let mut input = Reader::new(bytes);
        let bad = |error| decode_error(&error);
        let version = u16::from(input.byte("version").map_err(bad)?);
        let has_items = version == u16::from(ITEMS_FORMAT);
        if version != DOCUMENT_FORMAT && !has_items {
            return Err(BadDocument::Format { found: version });
        }
        let document = read_document(input, has_items).map_err(bad)?.stamped(epoch);
        document.check()?;
        Ok(document)
    }

    fn write_head(&self, out: &mut Writer) {
        out.number(self.planner.get());
        out.byte(match self.layout {
            Layout::Fixed { .. } => 0,
            Layout::Dense => 1,
        });
        out.byte(match self.routing {
            Routing::Fnv1a64 => 0,
            Routing::Fnv1a32 => 1,
            Routing::Xxh3 => 2,
        });
        out.count(self.slots.len());
    }

    fn write_members(&self, out: &mut Writer) {
        out.count(self.members.len());
        for (id, incarnation) in &self.members {
            out.text(id.as_str());
            out.number(incarnation.get());
        }
    }

    fn write_slots(&self, out: &mut Writer) {
        let epochs = self.epochs();
        out.count(epochs.len());
        let mut previous = 0;
        for epoch in &epochs {
            out.number(epoch - previous);
            previous = *epoch;
        }

        let position = |epoch: Epoch| epochs.partition_point(|listed| *listed < epoch.get());
        for slot in &self.slots {
            out.bytes(&slot.holder().unwrap_or(NO_MEMBER).to_le_bytes());
        }
        write_runs(out, self.slots.iter().map(Slot::state), |state| state);
        write_runs(out, self.slots.iter().filter_map(Slot::token), position);
        let revoked = || self.slots.iter().filter_map(Slot::revoked);
        write_runs(out, revoked().map(|(since, _)| since), position);
        for (_, next) in revoked() {
            out.bytes(&next.unwrap_or(NO_MEMBER).to_le_bytes());
        }
    }

    /// Returns the distinct epochs used by the slots, in ascending order.
    fn epochs(&self) -> Vec<u64> {
        let mut epochs = Vec::new();
        for slot in &self.slots {
            let since = slot.revoked().map(|(since, _)| since);
            for epoch in slot.token().into_iter().chain(since) {
                // Adjacent shards often share an epoch, so skip consecutive duplicates to speed up
                // the sort.
                if epochs.last() != Some(&epoch.get()) {
                    epochs.push(epoch.get());
                }
            }
        }
        epochs.sort_unstable();
        epochs.dedup();
        epochs
    }
}

impl Slot {
    /// Returns the slot's owner, or the member it is reserved for.
    fn holder(&self) -> Option<MemberIndex> {
        match self {
            Self::Free { reserved } => *reserved,
            Self::Owned { member, .. } | Self::Revoking { member, .. } => Some(*member),
        }
    }

    fn state(&self) -> usize {
        match self {
            Self::Free { .. } => FREE,
            Self::Owned { .. } => OWNED,
            Self::Revoking { .. } => REVOKING,
        }
    }

    fn revoked(&self) -> Option<(Epoch, Option<MemberIndex>)> {
        match self {
            Self::Free { .. } | Self::Owned { .. } => None,
            Self::Revoking { since, next, .. } => Some((*since, *next)),
        }
    }
}

/// Run-length encodes `values` as (length, code) pairs.
fn write_runs<T: PartialEq + Copy>(
    out: &mut Writer,
    values: impl Iterator<Item = T>,
    code: impl Fn(T) -> usize,
) {
    let values: Vec<T> = values.collect();
    for run in values.chunk_by(T::eq) {
        out.count(run.len());
        out.count(code(run[0]));
    }
}

fn decode_error(error: &WireError) -> BadDocument {
    match *error {
        WireError::Truncated { field } => BadDocument::Truncated { what: field },
        WireError::Trailing { count } => BadDocument::Trailing { bytes: count },
        WireError::Malformed { field } | WireError::Foreign { field } => {
            BadDocument::Malformed { what: field }
        }
        WireError::UnknownVersion { .. } => BadDocument::Malformed { what: "version" },
    }
}

/// Reads the fields that follow the version byte.
fn read_document(mut input: Reader<'_>, has_items: bool) -> Result<Document, WireError> {
    let planner = FencingToken::new(input.number("planner token", NUMBER_LIMIT - 1)?);
    let layout_tag = input.byte("layout")?;
    let routing = match input.byte("routing")? {
        0 => Routing::Fnv1a64,
        1 => Routing::Fnv1a32,
        2 => Routing::Xxh3,
        _ => return Err(WireError::Malformed { field: "routing" }),
    };
    let shards: u16 = input.narrow("number of shards")?;
    let layout = match layout_tag {
        0 => Layout::Fixed { shards },
        1 => Layout::Dense,
        _ => return Err(WireError::Malformed { field: "layout" }),
    };
    // Each shard takes at least two bytes. Check this first so that a short input can't trigger a
    // large allocation.
    if input.remaining() < usize::from(shards) * 2 {
        return Err(WireError::Truncated { field: "holders" });
    }

    let mut document = Document::new(planner, layout, routing);
    document.members = read_members(&mut input)?;
    document.slots = read_slots(&mut input, usize::from(shards))?;
    if has_items {
        let names = (0..shards).map(|_| {
            let name = input.text("item name", 0..=MAX_ITEM_NAME_BYTES)?;
            Ok((!name.is_empty()).then(|| name.into()))
        });
        document.items = Some(names.collect::<Result<_, WireError>>()?);
    }
    input.close()?;
    Ok(document)
}

fn read_members(input: &mut Reader<'_>) -> Result<Vec<MemberLife>, WireError> {
    let count = input.count("number of members", MAX_MEMBERS)?;
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        let length = input.count("member name length", MAX_NAME_BYTES)?;
        let name = input.take("member name", length)?;
        let name =
            std::str::from_utf8(name).map_err(|_| WireError::Malformed { field: "member name" })?;
        let incarnation = input.number("incarnation", NUMBER_LIMIT - 1)?;
        members.push((MemberId::from(name), Incarnation::new(incarnation)));
    }
    Ok(members)
}

fn read_slots(input: &mut Reader<'_>, shards: usize) -> Result<Vec<Slot>, WireError> {
    let epochs = read_epochs(input, shards)?;
    let holders = read_indexes(input, shards, "holders")?;
    let states = read_runs(input, shards, REVOKING, "states")?;
    let held_count = states.iter().filter(|state| **state != FREE).count();
    let revoked_count = states.iter().filter(|state| **state == REVOKING).count();
    let max_position = epochs.len().saturating_sub(1);
    let mut tokens = read_runs(input, held_count, max_position, "tokens")?.into_iter();
    let mut sinces =
        read_runs(input, revoked_count, max_position, "revocation epochs")?.into_iter();
    let mut nexts = read_indexes(input, revoked_count, "next holders")?.into_iter();

    let malformed = WireError::Malformed { field: "slot" };
    let epoch =
        |position: Option<usize>| position.and_then(|position| epochs.get(position).copied());
    let mut slots = Vec::with_capacity(shards);
    for (holder, state) in holders.into_iter().zip(states) {
        slots.push(match (state, holder) {
            (FREE, reserved) => Slot::Free { reserved },
            (OWNED, Some(member)) => Slot::Owned {
                member,
                token: epoch(tokens.next()).ok_or_else(|| malformed.clone())?,
            },
            (_, Some(member)) => Slot::Revoking {
                member,
                token: epoch(tokens.next()).ok_or_else(|| malformed.clone())?,
                since: epoch(sinces.next()).ok_or_else(|| malformed.clone())?,
                next: nexts.next().ok_or_else(|| malformed.clone())?,
            },
            (_, None) => return Err(malformed),
        });
    }
    Ok(slots)
}

fn read_epochs(input: &mut Reader<'_>, shards: usize) -> Result<Vec<Epoch>, WireError> {
    // Each slot has at most two epochs.
    let count = input.count("number of epochs", 2 * shards)?;
    let mut epochs = Vec::with_capacity(count);
    let mut epoch = 0;
    for position in 0..count {
        let delta = input.number("epoch", NUMBER_LIMIT - 1)?;
        epoch += delta;
        // Only the first epoch may be zero, the placeholder for the document's own epoch.
        let is_repeated = delta == 0 && position > 0;
        if is_repeated || epoch >= NUMBER_LIMIT {
            return Err(WireError::Malformed { field: "epoch" });
        }
        epochs.push(Epoch::new(epoch));
    }
    Ok(epochs)
}

fn read_indexes(
    input: &mut Reader<'_>,
    count: usize,
    field: &'static str,
) -> Result<Vec<Option<MemberIndex>>, WireError> {
    let bytes = input.take(field, count * 2)?;
    let (pairs, _) = bytes.as_chunks::<2>();
    Ok(pairs
        .iter()
        .map(|pair| MemberIndex::from_le_bytes(*pair))
        .map(|index| (index != NO_MEMBER).then_some(index))
        .collect())
}

/// Reads exactly `count` run-length encoded values, none greater than `max`.
fn read_runs(
    input: &mut Reader<'_>,
    count: usize,
    max: usize,
    field: &'static str,
) -> Result<Vec<usize>, WireError> {
    let mut values = Vec::with_capacity(count);
    while values.len() < count {
        let length = input.count(field, count - values.len())?;
        let value = input.count(field, max)?;
        if length == 0 {
            return Err(WireError::Malformed { field });
        }
        values.resize(values.len() + length, value);
    }
    Ok(values)
}

#[cfg(test)]
mod tests;
