//! The encoding of a [`Document`]. It is compact and versioned, and the reader checks everything.
//!
//! Format 1, with numbers as LEB128 varints unless noted otherwise:
//!
//! ```text
//! version (1 byte) · planner's token · layout (1 byte) · routing (1 byte) · N
//! members: how many, then of each: length of the name, its bytes, incarnation
//! epochs:  how many, then the distinct ones in rising order, each as the step from the last
//! holder of each shard: 2 bytes, little end first; 0xffff: nobody
//! state of each shard, in runs of (length, 0 free · 1 owned · 2 revoking)
//! token of each shard that is not free, in runs of (length, place among the epochs)
//! since of each revoking shard, in such runs; then their next ones, 2 bytes each
//! ```
//!
//! So an assignment that has changed a few times takes little more than two bytes per shard.

use bytes::Bytes;

use super::{Document, Layout, MemberIndex, MemberLife, Slot};
use crate::assignment::MAX_DOCUMENT_BYTES;
use crate::member::MAX_MEMBERS;
use crate::names::{MAX_NAME_BYTES, MemberId};
use crate::numbers::{Epoch, FencingToken, Incarnation, NUMBER_LIMIT};
use crate::routing::Routing;
use crate::wire::{Reader, WireError, Writer};

/// The newest format that this program reads and writes (rule S10).
pub const DOCUMENT_FORMAT: u16 = 1;
/// The format that members of this build announce. They read [`DOCUMENT_FORMAT`]. A member that
/// comes back and takes its own part of a dense cut again also writes with its incarnation as the
/// token (rule S5), which older builds do not.
pub const MEMBER_FORMAT: u16 = 2;

/// Stands for "no member" among 2-byte indexes. No table of members is that long.
const NOBODY: MemberIndex = MemberIndex::MAX;

/// Why a document cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadDocument {
    /// This program does not know the format.
    #[error("the document is in format {found}, this program knows 1 to {DOCUMENT_FORMAT}")]
    Format {
        /// The format that was found or requested.
        found: u16,
    },
    /// The bytes end too early.
    #[error("the document ends within its {what}")]
    Truncated {
        /// The part that is incomplete.
        what: &'static str,
    },
    /// There are more bytes after the end.
    #[error("the document has {bytes} bytes too many")]
    Trailing {
        /// The number of additional bytes.
        bytes: usize,
    },
    /// A value is invalid.
    #[error("the document is malformed: {what}")]
    Malformed {
        /// The invalid part.
        what: &'static str,
    },
    /// The document is too large for the store (rule S10).
    #[error("the document takes {bytes} bytes, allowed are {MAX_DOCUMENT_BYTES}")]
    TooLarge {
        /// The size of the document.
        bytes: usize,
    },
}

impl Document {
    /// Encodes the document in the newest format. The epoch is not included, because the store
    /// keeps it.
    ///
    /// # Errors
    /// [`BadDocument::Malformed`] if [`Self::check`] fails, [`BadDocument::TooLarge`] if the
    /// document does not fit the store.
    pub fn encode(&self) -> Result<Bytes, BadDocument> {
        self.encode_in(DOCUMENT_FORMAT)
    }

    /// Encodes the document in an older format: the newest one that all its readers know.
    ///
    /// # Errors
    /// Those of [`Self::encode`], and [`BadDocument::Format`] if this program cannot write the
    /// format.
    pub fn encode_in(&self, format: u16) -> Result<Bytes, BadDocument> {
        if format != DOCUMENT_FORMAT {
            return Err(BadDocument::Format { found: format });
        }
        self.check()?;
        let mut out = Writer::with_capacity(64 + self.members.len() * 48 + self.slots.len() * 3);
        out.byte(1);
        self.write_head(&mut out);
        self.write_members(&mut out);
        self.write_slots(&mut out);
        if out.len() > MAX_DOCUMENT_BYTES {
            return Err(BadDocument::TooLarge { bytes: out.len() });
        }
        Ok(out.finish())
    }

    /// Decodes a document that was stored under `epoch`, and fills in that epoch where the writer
    /// could not know it.
    ///
    /// # Errors
    /// If [`Self::encode`] could not have written these bytes. Never panics, and allocates in
    /// proportion to the input.
    pub fn decode(epoch: Epoch, bytes: &[u8]) -> Result<Self, BadDocument> {
        if bytes.len() > MAX_DOCUMENT_BYTES {
            return Err(BadDocument::TooLarge { bytes: bytes.len() });
        }
        let mut input = Reader::new(bytes);
        let bad = |error| unreadable(&error);
        let version = u16::from(input.byte("version").map_err(bad)?);
        if version != DOCUMENT_FORMAT {
            return Err(BadDocument::Format { found: version });
        }
        let document = read_document(input).map_err(bad)?.stamped(epoch);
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
        let mut last = 0;
        for epoch in &epochs {
            out.number(epoch - last);
            last = *epoch;
        }
        let place = |epoch: Epoch| epochs.partition_point(|known| *known < epoch.get()) as u64;
        for slot in &self.slots {
            out.bytes(&slot.holder().unwrap_or(NOBODY).to_le_bytes());
        }
        write_runs(out, self.slots.iter().map(Slot::state), |state| state);
        write_runs(out, self.slots.iter().filter_map(Slot::token), place);
        let revoked = || self.slots.iter().filter_map(Slot::revoked);
        write_runs(out, revoked().map(|(since, _)| since), place);
        for (_, next) in revoked() {
            out.bytes(&next.unwrap_or(NOBODY).to_le_bytes());
        }
    }

    /// All epochs in the slots, sorted, without duplicates.
    fn epochs(&self) -> Vec<u64> {
        let mut epochs = Vec::new();
        for slot in &self.slots {
            let since = slot.revoked().map(|(since, _)| since);
            for epoch in slot.token().into_iter().chain(since) {
                // Neighbouring shards often have the same epoch, so this keeps the list short
                // before it is sorted.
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
    /// The index that is written for the slot: the owner, or the member for which the shard is
    /// kept.
    fn holder(&self) -> Option<MemberIndex> {
        match self {
            Self::Free { reserved } => *reserved,
            Self::Owned { member, .. } | Self::Revoking { member, .. } => Some(*member),
        }
    }

    fn state(&self) -> u64 {
        match self {
            Self::Free { .. } => 0,
            Self::Owned { .. } => 1,
            Self::Revoking { .. } => 2,
        }
    }

    fn revoked(&self) -> Option<(Epoch, Option<MemberIndex>)> {
        match self {
            Self::Free { .. } | Self::Owned { .. } => None,
            Self::Revoking { since, next, .. } => Some((*since, *next)),
        }
    }
}

/// Writes equal neighbours as one pair of their number and their code.
fn write_runs<T: PartialEq + Copy>(
    out: &mut Writer,
    values: impl Iterator<Item = T>,
    code: impl Fn(T) -> u64,
) {
    let values: Vec<T> = values.collect();
    for run in values.chunk_by(T::eq) {
        out.count(run.len());
        out.number(code(run[0]));
    }
}

fn unreadable(error: &WireError) -> BadDocument {
    match *error {
        WireError::Truncated { field } => BadDocument::Truncated { what: field },
        WireError::Trailing { count } => BadDocument::Trailing { bytes: count },
        WireError::Malformed { field } | WireError::Foreign { field } => {
            BadDocument::Malformed { what: field }
        }
        WireError::UnknownVersion { .. } => BadDocument::Malformed { what: "version" },
    }
}

/// Reads everything after the version.
fn read_document(mut input: Reader<'_>) -> Result<Document, WireError> {
    let planner = FencingToken::new(input.number("planner's token", NUMBER_LIMIT - 1)?);
    let layout = input.byte("layout")?;
    let routing = match input.byte("routing")? {
        0 => Routing::Fnv1a64,
        1 => Routing::Fnv1a32,
        2 => Routing::Xxh3,
        _ => return Err(WireError::Malformed { field: "routing" }),
    };
    let shards: u16 = input.narrow("number of shards")?;
    let layout = match layout {
        0 => Layout::Fixed { shards },
        1 => Layout::Dense,
        _ => return Err(WireError::Malformed { field: "layout" }),
    };
    // At least two bytes per shard must follow, so that a short input cannot claim a long document.
    if input.remaining() < usize::from(shards) * 2 {
        return Err(WireError::Truncated { field: "holders" });
    }
    let mut document = Document::new(planner, layout, routing);
    document.members = read_members(&mut input)?;
    document.slots = read_slots(&mut input, usize::from(shards))?;
    input.close()?;
    Ok(document)
}

fn read_members(input: &mut Reader<'_>) -> Result<Vec<MemberLife>, WireError> {
    let count = input.count("number of members", MAX_MEMBERS)?;
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        let length = input.count("length of a member's name", MAX_NAME_BYTES)?;
        let name = input.take("member's name", length)?;
        let name = std::str::from_utf8(name).map_err(|_| WireError::Malformed {
            field: "member's name",
        })?;
        let incarnation = input.number("incarnation", NUMBER_LIMIT - 1)?;
        members.push((MemberId::from(name), Incarnation::new(incarnation)));
    }
    Ok(members)
}

fn read_slots(input: &mut Reader<'_>, shards: usize) -> Result<Vec<Slot>, WireError> {
    let epochs = read_epochs(input, shards)?;
    let holders = read_indexes(input, shards, "holders")?;
    let states = read_runs(input, shards, 2, "states")?;
    let held = states.iter().filter(|state| **state != 0).count();
    let revoked = states.iter().filter(|state| **state == 2).count();
    let last = epochs.len().saturating_sub(1);
    let mut tokens = read_runs(input, held, last, "tokens")?.into_iter();
    let mut sinces = read_runs(input, revoked, last, "sinces")?.into_iter();
    let mut nexts = read_indexes(input, revoked, "next holders")?.into_iter();
    let bad = WireError::Malformed { field: "slot" };
    let epoch = |place: Option<usize>| place.and_then(|place| epochs.get(place).copied());
    let mut slots = Vec::with_capacity(shards);
    for (holder, state) in holders.into_iter().zip(states) {
        slots.push(match (state, holder) {
            (0, reserved) => Slot::Free { reserved },
            (1, Some(member)) => Slot::Owned {
                member,
                token: epoch(tokens.next()).ok_or_else(|| bad.clone())?,
            },
            (_, Some(member)) => Slot::Revoking {
                member,
                token: epoch(tokens.next()).ok_or_else(|| bad.clone())?,
                since: epoch(sinces.next()).ok_or_else(|| bad.clone())?,
                next: nexts.next().ok_or_else(|| bad.clone())?,
            },
            (_, None) => return Err(bad),
        });
    }
    Ok(slots)
}

fn read_epochs(input: &mut Reader<'_>, shards: usize) -> Result<Vec<Epoch>, WireError> {
    // Each slot has at most two epochs.
    let count = input.count("number of epochs", 2 * shards)?;
    let mut epochs = Vec::with_capacity(count);
    let mut last = 0;
    for place in 0..count {
        let step = input.number("epoch", NUMBER_LIMIT - 1)?;
        last += step;
        // Only the first epoch may be zero, which stands for that of the document itself.
        if (step == 0 && place > 0) || last >= NUMBER_LIMIT {
            return Err(WireError::Malformed { field: "epoch" });
        }
        epochs.push(Epoch::new(last));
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
    let index = |pair: &[u8; 2]| MemberIndex::from_le_bytes(*pair);
    Ok(pairs
        .iter()
        .map(|pair| Some(index(pair)).filter(|index| *index != NOBODY))
        .collect())
}

/// Reads runs that make up exactly `count` values of at most `most`.
fn read_runs(
    input: &mut Reader<'_>,
    count: usize,
    most: usize,
    field: &'static str,
) -> Result<Vec<usize>, WireError> {
    let mut values = Vec::with_capacity(count);
    while values.len() < count {
        let length = input.count(field, count - values.len())?;
        let value = input.count(field, most)?;
        if length == 0 {
            return Err(WireError::Malformed { field });
        }
        values.resize(values.len() + length, value);
    }
    Ok(values)
}

#[cfg(test)]
mod tests;
