//! The packet format, which packs many frames into one NOTIFY payload (U6).
//!
//! | part | form |
//! |---|---|
//! | start | `p`, the version `1`, a number that makes the packet unique, `;` |
//! | `@` | a stream: instance (22 characters of base64url), stream, next sequence, age in microseconds, origin, topic |
//! | `^` | another position in the same stream: next sequence, age |
//! | `=` | the stream's next message: a blob |
//! | `!` | a beacon at that sequence: a blob |
//! | `#` | fragment i of n of the next message: i, n, a blob |
//! | `&` | the next message, by reference: row ID, size in bytes |
//!
//! Numbers are decimal, separated by `,` and terminated by `;`. Blobs and names are a byte length
//! followed by either `:` and text, or `~` and base64. Text is sent verbatim if it contains no NUL
//! and the server's encoding can represent it. Packets are numbered because Postgres drops
//! duplicate payloads within a transaction.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use coordinator_core::{
    Bytes, Frame, FrameKind, Instance, MAX_NAME_BYTES, MAX_SCOPED_BYTES, MemberId, Topic,
};

/// The first character of a packet. No notification kind uses it.
const MARK: char = 'p';
/// The only version this build reads and writes.
const VERSION: char = '1';
/// The NOTIFY payload limit.
const MAX_BYTES: usize = 7_999;
/// The maximum sizes of a packet header and an item header.
const MAX_START_BYTES: usize = 23;
const MAX_ITEM_BYTES: usize = 16;
/// If a message's payload and names total at most this many bytes, the message fits in a packet
/// even as base64.
const ALWAYS_FITS_BYTES: usize = 5_500;
/// The maximum size of a fragmented message (U6).
pub(crate) const MAX_FRAGMENTED: usize = 64 * 1024;
/// The length of an instance ID in base64url.
const INSTANCE_CHARS: usize = 22;

/// The set of characters that the server's encoding can represent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charset {
    /// Any text without NUL.
    Utf8,
    /// ASCII only, because other encodings may convert or reject non-ASCII characters.
    Ascii,
}

impl Charset {
    /// Returns the character set for a `server_encoding`.
    pub(crate) fn of(encoding: &str) -> Self {
        if encoding == "UTF8" { Self::Utf8 } else { Self::Ascii }
    }

    /// Returns the bytes as text, if the server can represent them.
    fn text(self, bytes: &[u8]) -> Option<&str> {
        if bytes.contains(&0) {
            return None;
        }
        match self {
            Self::Ascii if !bytes.is_ascii() => None,
            Self::Ascii | Self::Utf8 => std::str::from_utf8(bytes).ok(),
        }
    }

    /// Returns a blob's encoded length, excluding its length prefix.
    fn length(self, bytes: &[u8]) -> usize {
        match self.text(bytes) {
            Some(text) => text.len(),
            None => base64::encoded_len(bytes.len(), false).unwrap_or(usize::MAX),
        }
    }
}

/// Checks that a message fits in a single packet.
pub(crate) fn fits(charset: Charset, frame: &Frame) -> Result<(), TooLarge> {
    // Small messages fit in any encoding, so skip the exact calculation.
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
        None => base64_capacity(room),
    };
    Err(TooLarge { given: frame.payload.len(), allowed })
}

/// Returns the space available for this frame's blob in an empty packet.
fn room(charset: Charset, frame: &Frame) -> usize {
    let mut head = String::new();
    put_stream(&mut head, charset, frame);
    MAX_BYTES.saturating_sub(MAX_START_BYTES + MAX_ITEM_BYTES + head.len())
}

/// Returns how many bytes fit in `chars` characters of base64.
const fn base64_capacity(chars: usize) -> usize {
    chars / 4 * 3
}

/// The payload doesn't fit in a single NOTIFY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "payload is {given} bytes, but the NOTIFY limit for this message is {allowed}; send a \
     smaller message, or use `Spill::Overflow` or `Spill::Always`"
)]
pub(crate) struct TooLarge {
    given: usize,
    allowed: usize,
}

/// A reference to a stored payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) row: i64,
    pub(crate) bytes: u64,
}

/// Packs frames into packets.
#[derive(Debug)]
pub(crate) struct Packer {
    charset: Charset,
    packet_number: u64,
    open: String,
    /// The stream and next sequence number that a reader will have at the end of the open packet.
    current: Option<Frame>,
    sealed: Vec<String>,
}

impl Packer {
    pub(crate) fn new(charset: Charset) -> Self {
        Self { charset, packet_number: 0, open: String::new(), current: None, sealed: Vec::new() }
    }

    /// Takes all packets, including the open one.
    pub(crate) fn take(&mut self) -> Vec<String> {
        self.seal();
        std::mem::take(&mut self.sealed)
    }

    /// Adds a whole frame, which must pass [`fits`].
    pub(crate) fn whole(&mut self, frame: &Frame) {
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
    pub(crate) fn reference(&mut self, frame: &Frame, reference: Reference) {
        self.put(frame, |out| {
            out.push('&');
            put_numbers(out, &[reference.row.unsigned_abs(), reference.bytes]);
        });
        self.advance_past(frame, FrameKind::Message);
    }

    /// Adds a message as fragments, one per packet.
    pub(crate) fn fragments(&mut self, frame: &Frame) {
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

    /// Writes an item into the open packet, or into a new packet if the item does not fit.
    fn put(&mut self, frame: &Frame, item: impl Fn(&mut String)) {
        let previous_length = self.open.len();
        if previous_length > 0 {
            self.put_stream_change(frame);
            item(&mut self.open);
            if self.open.len() <= MAX_BYTES {
                return;
            }
            self.open.truncate(previous_length);
            self.seal();
        }
        self.packet_number += 1;
        self.open.reserve(MAX_BYTES);
        self.open.extend([MARK, VERSION]);
        put_numbers(&mut self.open, &[self.packet_number]);
        put_stream(&mut self.open, self.charset, frame);
        item(&mut self.open);
        debug_assert!(self.open.len() <= MAX_BYTES, "too large for any packet");
    }

    /// Writes the frame's stream and position, omitting any part that hasn't changed since the
    /// previous frame.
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
            self.sealed.push(std::mem::take(&mut self.open));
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
    // Round the age down. This can't hide message loss, because subscribers expect to receive a
    // more recent stream from its first message (U4).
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

/// Splits a payload into packet-sized pieces. Text is split at character boundaries.
fn pieces(charset: Charset, frame: &Frame) -> Vec<&[u8]> {
    let room = room(charset, frame);
    let text = charset.text(&frame.payload);
    let mut rest: &[u8] = &frame.payload;
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let length = match text {
            Some(_) => char_boundary(rest, room),
            None => rest.len().min(base64_capacity(room)),
        };
        let (piece, others) = rest.split_at(length);
        pieces.push(piece);
        rest = others;
    }
    pieces
}

/// Returns the last UTF-8 character boundary at or before `limit`.
fn char_boundary(text: &[u8], limit: usize) -> usize {
    if text.len() <= limit {
        return text.len();
    }
    let is_continuation = |index: usize| text.get(index).is_some_and(|byte| byte & 0xC0 == 0x80);
    (limit.saturating_sub(3)..=limit).rev().find(|index| !is_continuation(*index)).unwrap_or(limit)
}

/// An error parsing a packet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PacketError {
    #[error(
        "not a Coordinator message; send raw notifications on a separate channel and \
         subscribe with `Topic::channel`"
    )]
    NotAPacket { found: Option<char> },
    #[error("unknown packet version {found:?}; this build supports version {VERSION}")]
    UnknownVersion { found: Option<char> },
    #[error("unknown item type {found:?} at byte {at}")]
    UnknownItem { found: u8, at: usize },
    #[error("packet is truncated in the {field} field")]
    Truncated { field: &'static str },
    #[error("packet field `{field}` at byte {at} is not a number")]
    NotANumber { field: &'static str, at: usize },
    #[error("packet field `{field}` is {given}; expected {from} to {to}")]
    OutOfRange { field: &'static str, given: u64, from: u64, to: u64 },
    #[error("packet field `{field}` is not valid text or base64")]
    NotReadable { field: &'static str },
    #[error("packet has a message before its first stream header")]
    NoStream,
}

/// An item in a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Item {
    /// A message or a beacon.
    Whole(Frame),
    Fragment(Fragment),
    /// A message without its payload.
    Reference {
        reference: Reference,
        frame: Frame,
    },
}

/// A frame that carries part of a payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fragment {
    /// The fragment's 1-based index.
    pub(crate) index: u64,
    pub(crate) count: u64,
    pub(crate) frame: Frame,
}

/// Parses the items in a packet. Never panics on malformed input.
#[derive(Debug)]
pub(crate) struct PacketReader {
    packet: Bytes,
    offset: usize,
    /// The next frame of the stream, without a payload. `None` before the first stream.
    next: Option<Frame>,
    /// Whether the caller wants the stream's topic.
    is_wanted: bool,
}

impl PacketReader {
    /// Parses the packet header. Text payloads will share the packet's buffer.
    pub(crate) fn new(packet: Bytes) -> Result<Self, PacketError> {
        let character = |index: usize| packet.get(index).copied().map(char::from);
        match character(0) {
            Some(MARK) => {}
            found => return Err(PacketError::NotAPacket { found }),
        }
        match character(1) {
            Some(VERSION) => {}
            found => return Err(PacketError::UnknownVersion { found }),
        }
        let mut reader = Self { packet, offset: 2, next: None, is_wanted: false };
        reader.number("number", b';')?;
        Ok(reader)
    }

    /// Returns the next item whose topic matches `wants`, or `None` at the end. Every process
    /// receives every packet, so other payloads are skipped without decoding.
    pub(crate) fn next(
        &mut self,
        wants: impl Fn(&Topic) -> bool,
    ) -> Result<Option<Item>, PacketError> {
        while let Some(&mark) = self.packet.get(self.offset) {
            let start = self.offset;
            self.offset += 1;
            let item = match mark {
                b'@' => {
                    let first = self.stream()?;
                    self.is_wanted = wants(&first.topic);
                    self.next = Some(first);
                    None
                }
                b'^' => {
                    let (sequence, age) = self.position()?;
                    let next = self.next.as_mut().ok_or(PacketError::NoStream)?;
                    next.sequence = sequence;
                    next.age = age;
                    None
                }
                b'=' => self.whole(FrameKind::Message)?,
                b'!' => self.whole(FrameKind::Beacon)?,
                b'#' => self.fragment()?,
                b'&' => self.reference()?,
                found => return Err(PacketError::UnknownItem { found, at: start }),
            };
            if item.is_some() {
                return Ok(item);
            }
        }
        Ok(None)
    }

    /// Parses a stream header, and returns the first frame without its payload.
    fn stream(&mut self) -> Result<Frame, PacketError> {
        let field = "instance";
        let range = self.take(field, INSTANCE_CHARS)?;
        let chars = self.packet.get(range).unwrap_or_default();
        let bytes = URL_SAFE_NO_PAD.decode(chars).unwrap_or_default();
        let bytes: [u8; 16] = bytes.try_into().map_err(|_| PacketError::NotReadable { field })?;
        let stream = self.positive_number("stream", b',')?;
        let (sequence, age) = self.position()?;
        let origin = MemberId::new(self.name("origin", MAX_NAME_BYTES)?);
        let topic = Topic::named(self.name("topic", MAX_SCOPED_BYTES)?);
        let mut frame = Frame::new(topic, origin, Instance::from_bytes(bytes), Bytes::new());
        frame.stream = stream;
        frame.sequence = sequence;
        frame.age = age;
        Ok(frame)
    }

    /// Parses a sequence number and an age.
    fn position(&mut self) -> Result<(u64, Duration), PacketError> {
        let sequence = self.positive_number("sequence", b',')?;
        Ok((sequence, Duration::from_micros(self.number("age", b';')?)))
    }

    fn whole(&mut self, kind: FrameKind) -> Result<Option<Item>, PacketError> {
        let payload = self.blob("payload", self.is_wanted)?;
        let frame = self.frame(payload, kind == FrameKind::Message)?;
        Ok(frame.map(|mut frame| {
            frame.kind = kind;
            Item::Whole(frame)
        }))
    }

    fn fragment(&mut self) -> Result<Option<Item>, PacketError> {
        let index = self.positive_number("fragment", b',')?;
        let count = self.positive_number("fragments", b';')?;
        check_range("fragment", index, 1, count)?;
        let piece = self.blob("fragment", self.is_wanted)?;
        let frame = self.frame(piece, index == count)?;
        Ok(frame.map(|frame| Item::Fragment(Fragment { index, count, frame })))
    }

    fn reference(&mut self) -> Result<Option<Item>, PacketError> {
        let row = self.number("row", b',')?;
        let bytes = self.number("size", b';')?;
        check_range("row", row, 0, i64::MAX.unsigned_abs())?;
        let row = i64::try_from(row).unwrap_or(i64::MAX);
        let frame = self.frame(Bytes::new(), true)?;
        Ok(frame.map(|frame| Item::Reference { reference: Reference { row, bytes }, frame }))
    }

    /// Builds the stream's next frame, unless the stream is being skipped. A frame that completes a
    /// message advances the sequence number.
    fn frame(
        &mut self,
        payload: Bytes,
        completes_message: bool,
    ) -> Result<Option<Frame>, PacketError> {
        let next = self.next.as_mut().ok_or(PacketError::NoStream)?;
        if !self.is_wanted {
            return Ok(None);
        }
        let mut frame = next.clone();
        frame.payload = payload;
        if completes_message {
            next.sequence = next.sequence.saturating_add(1);
        }
        Ok(Some(frame))
    }

    fn name(&mut self, field: &'static str, limit: usize) -> Result<String, PacketError> {
        let bytes = self.blob(field, true)?;
        check_range(field, bytes.len() as u64, 1, limit as u64)?;
        let text = std::str::from_utf8(&bytes).map_err(|_| PacketError::NotReadable { field })?;
        Ok(text.to_owned())
    }

    /// Parses a blob. If `is_wanted` is false, skips it and returns an empty buffer.
    fn blob(&mut self, field: &'static str, is_wanted: bool) -> Result<Bytes, PacketError> {
        let (length, end) = self.number_until(field)?;
        let is_base64 = match end {
            b':' => false,
            b'~' => true,
            _ => return Err(PacketError::NotANumber { field, at: self.offset }),
        };
        let length = usize::try_from(length).map_err(|_| PacketError::Truncated { field })?;
        let range = self.take(field, length)?;
        if !is_wanted {
            return Ok(Bytes::new());
        }
        if !is_base64 {
            return Ok(self.packet.slice(range));
        }
        let decoded = STANDARD_NO_PAD
            .decode(self.packet.get(range).unwrap_or_default())
            .map_err(|_| PacketError::NotReadable { field })?;
        Ok(decoded.into())
    }

    fn take(&mut self, field: &'static str, length: usize) -> Result<Range<usize>, PacketError> {
        let end = self
            .offset
            .checked_add(length)
            .filter(|end| *end <= self.packet.len())
            .ok_or(PacketError::Truncated { field })?;
        let range = self.offset..end;
        self.offset = end;
        Ok(range)
    }

    fn positive_number(&mut self, field: &'static str, end: u8) -> Result<u64, PacketError> {
        let number = self.number(field, end)?;
        check_range(field, number, 1, u64::MAX)?;
        Ok(number)
    }

    fn number(&mut self, field: &'static str, end: u8) -> Result<u64, PacketError> {
        let start = self.offset;
        match self.number_until(field)? {
            (number, found) if found == end => Ok(number),
            _ => Err(PacketError::NotANumber { field, at: start }),
        }
    }

    /// Parses a number, and returns it with its terminator.
    fn number_until(&mut self, field: &'static str) -> Result<(u64, u8), PacketError> {
        let start = self.offset;
        let mut number: u64 = 0;
        while let Some(&byte) = self.packet.get(self.offset) {
            self.offset += 1;
            if !byte.is_ascii_digit() {
                return if self.offset == start + 1 {
                    Err(PacketError::NotANumber { field, at: start })
                } else {
                    Ok((number, byte))
                };
            }
            number = number
                .checked_mul(10)
                .and_then(|tens| tens.checked_add(u64::from(byte - b'0')))
                .ok_or(PacketError::NotANumber { field, at: start })?;
        }
        Err(PacketError::Truncated { field })
    }
}

fn check_range(field: &'static str, given: u64, from: u64, to: u64) -> Result<(), PacketError> {
    if (from..=to).contains(&given) {
        return Ok(());
    }
    Err(PacketError::OutOfRange { field, given, from, to })
}
