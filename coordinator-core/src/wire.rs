//! Encoding primitives for the small messages that state machines exchange.
//!
//! The two-byte header holds the message's version and the oldest version that can read it. A newer
//! version may append fields, which older readers skip. Any other format change must bump the
//! second byte, so that older readers reject the message instead of misreading it.
//!
//! Numbers are canonical LEB128 varints, and strings are length-prefixed UTF-8.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;

use crate::numbers::Instance;

/// An error decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The version is unsupported, or the input is not a message at all.
    #[error(
        "message requires format version {oldest} or later; this build supports version {known}"
    )]
    UnknownVersion {
        /// The oldest version that can read the message.
        oldest: u8,
        /// The version this build supports.
        known: u8,
    },
    /// The input ends in the middle of a field.
    #[error("message is truncated at its {field}")]
    Truncated {
        /// The field.
        field: &'static str,
    },
    /// The input has trailing bytes.
    #[error("message has {count} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        count: usize,
    },
    /// A field has an invalid value.
    #[error("message has an invalid {field} field")]
    Malformed {
        /// The field.
        field: &'static str,
    },
    /// The message belongs to a different group, or to something else that shares the topic.
    #[error("message is for a different {field}")]
    Foreign {
        /// The field that differs.
        field: &'static str,
    },
}

/// Writes a message field by field. Frames, packets and documents use the same field encodings with
/// their own headers.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    out: Vec<u8>,
}

impl Writer {
    /// Starts a message that can be read by version `oldest` and later.
    pub(crate) fn new(version: u8, oldest: u8) -> Self {
        let mut out = Self::with_capacity(128);
        out.bytes(&[version, oldest]);
        out
    }

    /// Creates a writer that doesn't write a header.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { out: Vec::with_capacity(bytes) }
    }

    pub(crate) fn len(&self) -> usize {
        self.out.len()
    }

    /// Writes bytes without a length prefix.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    pub(crate) fn byte(&mut self, byte: u8) {
        self.out.push(byte);
    }

    pub(crate) fn flag(&mut self, flag: bool) {
        self.out.push(u8::from(flag));
    }

    pub(crate) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.out.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.out.push(number.to_le_bytes()[0]);
    }

    pub(crate) fn count(&mut self, count: usize) {
        self.number(count as u64);
    }

    /// Writes a duration, rounded down to microseconds.
    pub(crate) fn duration(&mut self, duration: Duration) {
        self.number(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX));
    }

    /// Writes length-prefixed bytes.
    pub(crate) fn blob(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.bytes(bytes);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.blob(text.as_bytes());
    }

    pub(crate) fn instance(&mut self, instance: Instance) {
        self.out.extend(instance.to_bytes());
    }

    pub(crate) fn finish(self) -> Bytes {
        self.out.into()
    }
}

/// Reads a message field by field. Memory use is proportional to the input size.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// Whether the message is from a newer version and may have extra fields.
    newer: bool,
}

impl<'a> Reader<'a> {
    /// Creates a reader for input that has no header.
    pub(crate) fn new(rest: &'a [u8]) -> Self {
        Self { rest, newer: false }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Reads the header, and rejects messages that version `known` can't read.
    pub(crate) fn open(bytes: &'a [u8], known: u8) -> Result<Self, WireError> {
        let mut reader = Self::new(bytes);
        let version = reader.byte("version")?;
        let oldest = reader.byte("oldest version")?;
        if oldest == 0 || oldest > version {
            return Err(WireError::Malformed { field: "version" });
        }
        if oldest > known {
            return Err(WireError::UnknownVersion { oldest, known });
        }
        reader.newer = version > known;
        Ok(reader)
    }

    /// Checks for trailing bytes, which are only allowed in messages from a newer version.
    pub(crate) fn close(self) -> Result<(), WireError> {
        match self.rest.len() {
            0 => Ok(()),
            _ if self.newer => Ok(()),
            count => Err(WireError::Trailing { count }),
        }
    }

    pub(crate) fn byte(&mut self, field: &'static str) -> Result<u8, WireError> {
        Ok(self.take(field, 1)?[0])
    }

    pub(crate) fn flag(&mut self, field: &'static str) -> Result<bool, WireError> {
        match self.byte(field)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Malformed { field }),
        }
    }

    /// Reads a canonical varint no greater than `max`.
    pub(crate) fn number(&mut self, field: &'static str, max: u64) -> Result<u64, WireError> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte(field)?;
            let bits = u64::from(byte & 0x7f);
            let overflows = (bits << shift) >> shift != bits;
            if overflows {
                break;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                let shortest = byte != 0 || shift == 0;
                if shortest && number <= max {
                    return Ok(number);
                }
                break;
            }
        }
        Err(WireError::Malformed { field })
    }

    /// Reads a varint that fits in `T`.
    pub(crate) fn narrow<T: TryFrom<u64>>(&mut self, field: &'static str) -> Result<T, WireError> {
        T::try_from(self.number(field, u64::MAX)?).map_err(|_| WireError::Malformed { field })
    }

    /// Reads a count or length no greater than `max`.
    pub(crate) fn count(&mut self, field: &'static str, max: usize) -> Result<usize, WireError> {
        let count = self.number(field, max as u64)?;
        usize::try_from(count).map_err(|_| WireError::Malformed { field })
    }

    pub(crate) fn duration(&mut self, field: &'static str) -> Result<Duration, WireError> {
        self.number(field, u64::MAX).map(Duration::from_micros)
    }

    /// Reads a string whose length is in the range `bytes`.
    pub(crate) fn text(
        &mut self,
        field: &'static str,
        bytes: RangeInclusive<usize>,
    ) -> Result<&'a str, WireError> {
        let length = self.count(field, *bytes.end())?;
        if !bytes.contains(&length) {
            return Err(WireError::Malformed { field });
        }
        let text = self.take(field, length)?;
        std::str::from_utf8(text).map_err(|_| WireError::Malformed { field })
    }

    pub(crate) fn instance(&mut self, field: &'static str) -> Result<Instance, WireError> {
        let mut bytes = [0; 16];
        bytes.copy_from_slice(self.take(field, 16)?);
        Ok(Instance::from_bytes(bytes))
    }

    pub(crate) fn take(
        &mut self,
        field: &'static str,
        length: usize,
    ) -> Result<&'a [u8], WireError> {
        let (taken, rest) =
            self.rest.split_at_checked(length).ok_or(WireError::Truncated { field })?;
        self.rest = rest;
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(version: u8, oldest: u8) -> Writer {
        let mut out = Writer::new(version, oldest);
        out.number(300);
        out.text("hi");
        out
    }

    fn read(bytes: &[u8], known: u8) -> Result<(u64, String), WireError> {
        let mut input = Reader::open(bytes, known)?;
        let number = input.number("number", 1_000)?;
        let text = input.text("text", 1..=8)?.to_owned();
        input.close()?;
        Ok((number, text))
    }

    #[test]
    fn the_encoding_matches_the_documentation() {
        let bytes = message(1, 1).finish();
        assert_eq!(&bytes[..], b"\x01\x01\xac\x02\x02hi");
        assert_eq!(read(&bytes, 1), Ok((300, "hi".to_owned())));
    }

    /// Different versions can coexist in one group.
    #[test]
    fn appended_fields_are_skipped_and_incompatible_versions_are_rejected() {
        let mut later = message(2, 1);
        later.text("news");
        assert_eq!(read(&later.finish(), 1), Ok((300, "hi".to_owned())));
        let other = message(2, 2).finish();
        let rejected = WireError::UnknownVersion { oldest: 2, known: 1 };
        assert_eq!(read(&other, 1), Err(rejected));
        assert_eq!(read(&message(1, 1).finish(), 2).map(|(n, _)| n), Ok(300));
    }

    #[test]
    fn each_corrupt_field_has_its_own_error() {
        let malformed = |field| Err(WireError::Malformed { field });
        assert_eq!(read(b"\x01\x01\xac", 1), Err(WireError::Truncated { field: "number" }));
        assert_eq!(read(b"\x01\x02\x00\x01a", 1), malformed("version"));
        assert_eq!(read(b"\x01\x00\x00\x01a", 1), malformed("version"));
        assert_eq!(read(b"\x01\x01\xff\x7f\x01a", 1), malformed("number"));
        assert_eq!(read(b"\x01\x01\x80\x00\x01a", 1), malformed("number"));
        assert_eq!(read(b"\x01\x01\x00\x00", 1), malformed("text"));
        assert_eq!(read(b"\x01\x01\x00\x01\xff", 1), malformed("text"));
        assert_eq!(read(b"\x01\x01\x00\x01ab", 1), Err(WireError::Trailing { count: 1 }));
    }

    proptest! {
        #[test]
        fn fields_round_trip(
            number in any::<u64>(), micros in any::<u64>(), text in "\\PC{0,30}",
            flag in any::<bool>(), instance in any::<[u8; 16]>(),
        ) {
            let mut out = Writer::new(3, 2);
            out.number(number);
            out.duration(Duration::from_micros(micros));
            out.text(&text);
            out.flag(flag);
            out.byte(7);
            out.instance(Instance::from_bytes(instance));
            let bytes = out.finish();
            let mut input = Reader::open(&bytes, 3)?;
            prop_assert_eq!(input.number("a", u64::MAX)?, number);
            prop_assert_eq!(input.duration("b")?, Duration::from_micros(micros));
            prop_assert_eq!(input.text("c", 0..=200)?, &text);
            prop_assert_eq!(input.flag("d")?, flag);
            prop_assert_eq!(input.byte("e")?, 7);
            prop_assert_eq!(input.instance("f")?, Instance::from_bytes(instance));
            input.close()?;
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Ok((number, text)) = read(&bytes, 1)
                && bytes[..2] == [1, 1]
            {
                let mut again = Writer::new(1, 1);
                again.number(number);
                again.text(&text);
                prop_assert_eq!(&again.finish()[..], &bytes[..]);
            }
        }
    }
}
