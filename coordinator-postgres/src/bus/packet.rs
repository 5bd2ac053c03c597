//! The packet format: many frames in the text of one NOTIFY (U6).
//!
//! | part | form |
//! |---|---|
//! | start | `p`, the version `1`, a number that makes the packet unique, `;` |
//! | `@` | a stream: instance (22 characters of base64url), stream, next sequence, age in microseconds, origin, topic |
//! | `^` | another position in the same stream: next sequence, age |
//! | `=` | its next message: a blob |
//! | `!` | a beacon at that sequence: a blob |
//! | `#` | fragment i of n of its next message: i, n, a blob |
//! | `&` | its next message, by reference: the id of the row that holds it, its size in bytes |
//!
//! Numbers are decimal, separated by `,` and terminated by `;`. Blobs and names consist of a length
//! in bytes, then `:` and the text itself, or `~` and base64. Text is sent as it is if it contains
//! no NUL and the server's encoding can represent it. The packet's number is needed because
//! Postgres drops a payload that equals an earlier one of the same transaction.

mod reader;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use coordinator_core::{Frame, FrameKind};

pub(super) use reader::{Item, PacketError, PacketReader, StreamHead};

/// The first character of a packet. No notification kind uses it.
pub(super) const MARK: char = 'p';
/// The version that this build writes, and the only one that it reads.
pub(super) const VERSION: char = '1';
/// The longest payload of one NOTIFY.
pub(super) const MAX_BYTES: usize = 7_999;
/// The longest start of a packet, and the longest item without its blob.
const MAX_START_BYTES: usize = 23;
const MAX_ITEM_BYTES: usize = 16;
/// If payload and names are no longer than this, the message fits a packet even in base64.
const ALWAYS_FITS_BYTES: usize = 5_500;

/// The text that the server's encoding can represent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Charset {
    /// Any text without NUL.
    Utf8,
    /// Only ASCII: other encodings convert or refuse the rest.
    Ascii,
}

impl Charset {
    /// The character set for a `server_encoding`.
    pub(super) fn of(encoding: &str) -> Self {
        if encoding == "UTF8" {
            Self::Utf8
        } else {
            Self::Ascii
        }
    }

    /// The bytes as text, if the server can represent them.
    fn text(self, bytes: &[u8]) -> Option<&str> {
        if bytes.contains(&0) {
            return None;
        }
        match self {
            Self::Ascii if !bytes.is_ascii() => None,
            Self::Ascii | Self::Utf8 => std::str::from_utf8(bytes).ok(),
        }
    }

    /// The encoded length of a blob, without its length field.
    fn length(self, bytes: &[u8]) -> usize {
        match self.text(bytes) {
            Some(text) => text.len(),
            None => base64::encoded_len(bytes.len(), false).unwrap_or(usize::MAX),
        }
    }
}

/// Checks whether a message fits into a packet of its own.
pub(super) fn fits(charset: Charset, frame: &Frame) -> Result<(), TooLarge> {
    // Small messages fit in any encoding, and need no measuring.
    let bytes = frame.payload.len() + frame.topic.name().len() + frame.origin.as_str().len();
    if bytes <= ALWAYS_FITS_BYTES {
        return Ok(());
    }
    let length = charset.length(&frame.payload);
    let room = room(charset, frame);
    if length <= room {
        return Ok(());
    }
    let allowed = match charset.text(&frame.payload) {
        Some(_) => room,
        None => room / 4 * 3,
    };
    Err(TooLarge {
        given: frame.payload.len(),
        allowed,
    })
}

/// The room for this frame's blob in a packet of its own.
fn room(charset: Charset, frame: &Frame) -> usize {
    let mut head = String::new();
    put_stream(&mut head, charset, frame);
    MAX_BYTES.saturating_sub(MAX_START_BYTES + MAX_ITEM_BYTES + head.len())
}

/// The payload does not fit one NOTIFY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the payload has {given} bytes, and one NOTIFY holds {allowed} of such a message: choose \
     `Spill::Overflow` or `Spill::Always`, or send less"
)]
pub(super) struct TooLarge {
    given: usize,
    allowed: usize,
}

/// A reference to a stored payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reference {
    pub(super) row: i64,
    pub(super) bytes: u64,
}

/// Packs frames into packets.
#[derive(Debug)]
pub(super) struct Packer {
    charset: Charset,
    packets: u64,
    open: String,
    /// The reader's position after the open packet: the stream, with its next sequence.
    current: Option<Frame>,
    full: Vec<String>,
}

impl Packer {
    pub(super) fn new(charset: Charset) -> Self {
        Self {
            charset,
            packets: 0,
            open: String::new(),
            current: None,
            full: Vec::new(),
        }
    }

    pub(super) fn set_charset(&mut self, charset: Charset) {
        self.charset = charset;
    }

    /// Takes all packets, including the open one.
    pub(super) fn take(&mut self) -> Vec<String> {
        self.seal();
        std::mem::take(&mut self.full)
    }

    /// Adds a whole frame, which must pass [`fits`].
    pub(super) fn whole(&mut self, frame: &Frame) {
        let mark = match frame.kind {
            FrameKind::Message => '=',
            FrameKind::Beacon => '!',
        };
        let charset = self.charset;
        self.put(frame, |out| {
            out.push(mark);
            put_blob(out, charset, &frame.payload);
        });
        self.advance_past(frame, frame.kind);
    }

    /// Adds a reference to a message.
    pub(super) fn reference(&mut self, frame: &Frame, to: Reference) {
        self.put(frame, |out| {
            out.push('&');
            put_numbers(out, &[to.row.unsigned_abs(), to.bytes]);
        });
        self.advance_past(frame, FrameKind::Message);
    }

    /// Adds a message in fragments, each in a packet of its own.
    pub(super) fn fragments(&mut self, frame: &Frame) {
        let charset = self.charset;
        let pieces = pieces(charset, frame);
        let count = pieces.len() as u64;
        for (index, piece) in (1..).zip(pieces) {
            self.seal();
            self.put(frame, |out| {
                out.push('#');
                put_numbers(out, &[index, count]);
                put_blob(out, charset, piece);
            });
        }
        self.advance_past(frame, FrameKind::Message);
    }

    /// Writes an item into the open packet, or into a new one if it does not fit.
    fn put(&mut self, frame: &Frame, item: impl Fn(&mut String)) {
        let before = self.open.len();
        if before > 0 {
            self.put_stream_change(frame);
            item(&mut self.open);
            if self.open.len() <= MAX_BYTES {
                return;
            }
            self.open.truncate(before);
            self.seal();
        }
        self.packets += 1;
        self.open.reserve(MAX_BYTES);
        self.open.extend([MARK, VERSION]);
        put_numbers(&mut self.open, &[self.packets]);
        put_stream(&mut self.open, self.charset, frame);
        item(&mut self.open);
        debug_assert!(self.open.len() <= MAX_BYTES, "too large for any packet");
    }

    /// Writes the frame's stream and position, as briefly as possible.
    fn put_stream_change(&mut self, frame: &Frame) {
        match &self.current {
            Some(current) if same_stream(current, frame) => {
                if current.sequence != frame.sequence || current.age != frame.age {
                    self.open.push('^');
                    put_numbers(&mut self.open, &[frame.sequence, age_of(frame)]);
                }
            }
            Some(_) | None => put_stream(&mut self.open, self.charset, frame),
        }
    }

    /// Updates the reader's position after this frame.
    fn advance_past(&mut self, frame: &Frame, kind: FrameKind) {
        let next = match kind {
            FrameKind::Message => frame.sequence.saturating_add(1),
            FrameKind::Beacon => frame.sequence,
        };
        match &mut self.current {
            Some(current) if same_stream(current, frame) => {
                current.sequence = next;
                current.age = frame.age;
            }
            current => {
                let mut next_frame = frame.clone().sequence(next);
                next_frame.payload.clear();
                *current = Some(next_frame);
            }
        }
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            self.full.push(std::mem::take(&mut self.open));
        }
        self.current = None;
    }
}

fn same_stream(one: &Frame, other: &Frame) -> bool {
    one.instance == other.instance
        && one.stream == other.stream
        && one.topic == other.topic
        && one.origin == other.origin
}

fn age_of(frame: &Frame) -> u64 {
    // Rounded down: if a stream looks younger, its beginning is expected, so a loss is never missed
    // (U4).
    u64::try_from(frame.age.as_micros()).unwrap_or(u64::MAX)
}

fn put_stream(out: &mut String, charset: Charset, frame: &Frame) {
    out.push('@');
    URL_SAFE_NO_PAD.encode_string(frame.instance.to_bytes(), out);
    put_numbers(out, &[frame.stream, frame.sequence, age_of(frame)]);
    put_blob(out, charset, frame.origin.as_str().as_bytes());
    put_blob(out, charset, frame.topic.name().as_bytes());
}

fn put_numbers(out: &mut String, numbers: &[u64]) {
    for (index, number) in numbers.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        put_number(out, *number);
    }
    out.push(';');
}

fn put_number(out: &mut String, number: u64) {
    // Writing to a string cannot fail.
    _ = write!(out, "{number}");
}

fn put_blob(out: &mut String, charset: Charset, bytes: &[u8]) {
    if let Some(text) = charset.text(bytes) {
        put_number(out, text.len() as u64);
        out.push(':');
        out.push_str(text);
    } else {
        put_number(out, charset.length(bytes) as u64);
        out.push('~');
        STANDARD_NO_PAD.encode_string(bytes, out);
    }
}

/// Splits a payload into pieces that fit a packet each. Text is split between characters.
fn pieces(charset: Charset, frame: &Frame) -> Vec<&[u8]> {
    let room = room(charset, frame);
    let text = charset.text(&frame.payload);
    let mut rest: &[u8] = &frame.payload;
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let at = match text {
            Some(_) => between_letters(rest, room),
            None => rest.len().min(room / 4 * 3),
        };
        let (piece, others) = rest.split_at(at);
        pieces.push(piece);
        rest = others;
    }
    pieces
}

/// The last index up to `at` that is not inside a UTF-8 character.
fn between_letters(text: &[u8], at: usize) -> usize {
    if text.len() <= at {
        return text.len();
    }
    let inside = |at: usize| text.get(at).is_some_and(|byte| byte & 0xC0 == 0x80);
    (at.saturating_sub(3)..=at)
        .rev()
        .find(|at| !inside(*at))
        .unwrap_or(at)
}
