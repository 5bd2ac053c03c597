//! A binary encoding that packs many frames into one broker message.
//!
//! | item | fields |
//! |---|---|
//! | start | one byte: [`FRAME_VERSION`] |
//! | 0: a stream | instance, stream, next sequence, age in microseconds, topic, origin |
//! | 1: another position in the same stream | next sequence, age |
//! | 2: its next message | payload |
//! | 3: a beacon at that sequence | payload |
//! | 4: its next message, by reference | payload key, payload length |
//!
//! Each item starts with a one-byte tag. Numbers, strings and payloads are encoded as in a frame.

use std::time::Duration;

use bytes::Bytes;

use crate::bus::{Frame, FrameKind};
use crate::frame::{FRAME_VERSION, FrameError, FrameReader};
use crate::wire::Writer;

const STREAM: u8 = 0;
const SEEK: u8 = 1;
const MESSAGE: u8 = 2;
const BEACON: u8 = 3;
const REFERENCE: u8 = 4;

/// Enough for a stream header and a small message, so that most packets are allocated once.
const INITIAL_CAPACITY: usize = 256;

/// The location of a payload sent by reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The key under which the payload was stored.
    pub key: Bytes,
    /// The length of the payload, in bytes.
    pub bytes: u64,
}

/// Writes a packet.
#[derive(Debug, Default)]
pub struct Packer {
    out: Writer,
    /// The next message's implied stream and position, stored as an empty frame.
    position: Option<Frame>,
    frames: usize,
}

impl Packer {
    /// Adds a frame with its payload.
    pub fn whole(&mut self, frame: &Frame) {
        self.seek(frame);
        match frame.kind {
            FrameKind::Message => {
                self.out.byte(MESSAGE);
                self.advance();
            }
            FrameKind::Beacon => self.out.byte(BEACON),
        }
        self.out.blob(&frame.payload);
    }

    /// Adds a message whose payload is sent by reference.
    pub fn reference(&mut self, frame: &Frame, to: &Reference) {
        self.seek(frame);
        self.out.byte(REFERENCE);
        self.out.blob(&to.key);
        self.out.number(to.bytes);
        self.advance();
    }

    /// Returns the packet's current size in bytes.
    pub fn bytes(&self) -> usize {
        self.out.len()
    }

    /// Returns the number of frames in the packet.
    pub fn frames(&self) -> usize {
        self.frames
    }

    /// Returns the packet.
    pub fn finish(self) -> Bytes {
        self.out.finish()
    }

    fn seek(&mut self, frame: &Frame) {
        if self.frames == 0 {
            self.out = Writer::with_capacity(INITIAL_CAPACITY);
            self.out.byte(FRAME_VERSION);
        }
        self.frames += 1;
        match self.position.as_mut().filter(|position| is_same_stream(position, frame)) {
            Some(position) if position.sequence == frame.sequence && position.age == frame.age => {}
            Some(position) => {
                self.out.byte(SEEK);
                self.out.number(frame.sequence);
                // Rounding down is safe, as in `Frame::write_header` (U4).
                self.out.duration(frame.age);
                position.sequence = frame.sequence;
                position.age = frame.age;
            }
            None => {
                self.out.byte(STREAM);
                frame.write_header(&mut self.out);
                let mut position = frame.clone();
                position.payload = Bytes::new();
                self.position = Some(position);
            }
        }
    }

    fn advance(&mut self) {
        if let Some(position) = &mut self.position {
            position.sequence = position.sequence.saturating_add(1);
        }
    }
}

fn is_same_stream(one: &Frame, other: &Frame) -> bool {
    one.instance == other.instance
        && one.stream == other.stream
        && one.topic == other.topic
        && one.origin == other.origin
}

/// A frame from a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packed {
    /// A frame with its payload.
    Whole(Frame),
    /// A message and a reference to its payload.
    Away(Frame, Reference),
}

/// Reads a packet. Malformed input returns an error and never panics.
#[derive(Debug)]
pub struct Unpacker {
    reader: FrameReader,
    /// The next message's implied stream and position, stored as an empty frame.
    position: Option<Frame>,
}

impl Unpacker {
    /// Starts reading a packet. Payloads are not copied.
    pub fn new(packet: Bytes) -> Result<Self, FrameError> {
        FrameReader::open(packet).map(|reader| Self { reader, position: None })
    }

    /// Returns the next frame, or `None` at the end. Stop reading after an error.
    pub fn next_frame(&mut self) -> Result<Option<Packed>, FrameError> {
        while !self.reader.rest.is_empty() {
            let item = self.reader.byte("item")?;
            match item {
                STREAM => self.position = Some(self.reader.header(FrameKind::Message)?),
                SEEK => {
                    let sequence = self.reader.nonzero("sequence")?;
                    let age = Duration::from_micros(self.reader.number("age")?);
                    let position =
                        self.position.as_mut().ok_or(FrameError::UnknownKind { found: item })?;
                    position.sequence = sequence;
                    position.age = age;
                }
                MESSAGE | BEACON => {
                    let payload = self.reader.blob("payload")?;
                    return self.frame(item, payload).map(Packed::Whole).map(Some);
                }
                REFERENCE => {
                    let key = self.reader.blob("reference")?;
                    let bytes = self.reader.number("reference")?;
                    let frame = self.frame(item, Bytes::new())?;
                    return Ok(Some(Packed::Away(frame, Reference { key, bytes })));
                }
                found => return Err(FrameError::UnknownKind { found }),
            }
        }
        Ok(None)
    }

    fn frame(&mut self, item: u8, payload: Bytes) -> Result<Frame, FrameError> {
        let position = self.position.as_mut().ok_or(FrameError::UnknownKind { found: item })?;
        let mut frame = position.clone();
        frame.payload = payload;
        if item == BEACON {
            frame.kind = FrameKind::Beacon;
        } else {
            position.sequence = position.sequence.saturating_add(1);
        }
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::names::MemberId;
    use crate::numbers::Instance;
    use crate::topic::Topic;

    fn frame(topic: &str, sequence: u64, payload: &'static [u8]) -> Frame {
        let instance = Instance::from_bytes([7; 16]);
        let (topic, payload) = (Topic::named(topic), Bytes::from_static(payload));
        Frame::new(topic, MemberId::from("a"), instance, payload).sequence(sequence)
    }

    fn packed(frames: &[Frame]) -> Bytes {
        let mut packer = Packer::default();
        for frame in frames {
            packer.whole(frame);
        }
        assert_eq!(packer.frames(), frames.len());
        packer.finish()
    }

    fn unpacked(packet: Bytes) -> Result<Vec<Packed>, FrameError> {
        let mut unpacker = Unpacker::new(packet)?;
        let mut frames = Vec::new();
        while let Some(frame) = unpacker.next_frame()? {
            frames.push(frame);
        }
        Ok(frames)
    }

    /// U6: the encoding must stay compatible with other releases.
    #[test]
    fn the_encoding_matches_the_documentation() {
        let mut bytes = vec![1, 0];
        bytes.extend([7; 16]);
        bytes.extend(b"\x01\x02\x00\x01t\x01a\x02\x02hi\x02\x00\x01\x09\x00\x02\x01x");
        let frames = [frame("t", 2, b"hi"), frame("t", 3, b""), frame("t", 9, b"x")];
        assert_eq!(packed(&frames), bytes);
    }

    #[test]
    fn a_reference_consumes_a_sequence_number() {
        let mut packer = Packer::default();
        let to = Reference { key: Bytes::from_static(b"k"), bytes: 70_000 };
        packer.reference(&frame("t", 1, b""), &to);
        packer.whole(&frame("t", 2, b"x"));
        let seen = unpacked(packer.finish()).unwrap();
        let wanted = [Packed::Away(frame("t", 1, b""), to), Packed::Whole(frame("t", 2, b"x"))];
        assert_eq!(seen, wanted);
    }

    #[test]
    fn garbage_is_rejected() {
        let found = |bytes: &'static [u8]| unpacked(Bytes::from_static(bytes)).unwrap_err();
        assert_eq!(found(b"\x09"), FrameError::UnknownVersion { found: 9 });
        assert_eq!(found(b"\x01\x02\x00"), FrameError::UnknownKind { found: 2 });
        assert_eq!(found(b"\x01\x63"), FrameError::UnknownKind { found: 99 });
        assert_eq!(unpacked(Bytes::from_static(b"\x01")), Ok(Vec::new()));
    }

    prop_compose! {
        fn frames()(
            (topic, origin) in ("[ab]", "[cd]"),
            (stream, sequence) in (1..3_u64, 1..4_u64),
            age in 0..2_u64,
            beacon in any::<bool>(),
            payload in prop::collection::vec(any::<u8>(), 0..200),
        ) -> Frame {
            let instance = Instance::from_bytes([3; 16]);
            let origin = MemberId::from(origin);
            let mut frame = Frame::new(Topic::named(topic), origin, instance, payload.into());
            (frame.stream, frame.sequence) = (stream, sequence);
            frame.age = Duration::from_micros(age);
            frame.kind = if beacon { FrameKind::Beacon } else { FrameKind::Message };
            frame
        }
    }

    proptest! {
        /// B4, B10: a packet can interleave frames from any number of streams.
        #[test]
        fn frames_round_trip_in_order(frames in prop::collection::vec(frames(), 0..20)) {
            let mut packet = packed(&frames);
            if frames.is_empty() {
                packet = Bytes::from_static(b"\x01");
            }
            let frames: Vec<_> = frames.into_iter().map(Packed::Whole).collect();
            prop_assert_eq!(unpacked(packet), Ok(frames));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            drop(unpacked(bytes.into()));
        }
    }
}
