//! The heartbeat message and its encoding.
//!
//! The header holds the format version and the oldest compatible reader version. In version 1,
//! these fields follow:
//!
//! ```text
//! kind (1 byte: 0 heartbeat, 1 goodbye) · group · id · instance (16 bytes) · beat · age in µs
//! only in a heartbeat: ttl in µs · asks · fixed · weight · format · has a zone · zone, if any ·
//!                      number of metadata pairs · pairs · number of keyspaces · keyspaces
//! ```
//!
//! Pairs and keyspaces are sorted, without duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::member::{MAX_METADATA_BYTES, Profile};
use crate::names::{Group, Keyspace, MAX_NAME_BYTES, MemberId};
use crate::numbers::Instance;
use crate::ttl::{MAX_TTL, MIN_TTL};
use crate::wire::{Reader, WireError, Writer};

/// The format version we write, and the newest we fully understand.
const VERSION: u8 = 1;
/// The oldest version that can read our messages.
const OLDEST_READER: u8 = 1;

const BEAT: u8 = 0;
const GOODBYE: u8 = 1;

/// The maximum number of keyspaces in a message.
const MAX_KEYSPACES: usize = 4_096;

/// A heartbeat, or the goodbye message that a member sends when it leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatMessage {
    /// The group.
    pub group: Group,
    /// The sender.
    pub id: MemberId,
    /// The sender's process instance.
    pub instance: Instance,
    /// The sequence number, starting at 1. Out-of-order messages are ignored.
    pub beat: u64,
    /// The instance's uptime. If two instances share a name, this determines which one is newer
    /// without requiring synchronized clocks.
    pub age: Duration,
    /// The message's kind and content.
    pub word: MessageKind,
}

/// The kind of a [`HeartbeatMessage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageKind {
    /// The member is alive.
    Beat(HeartbeatBody),
    /// The member is leaving and should be removed immediately.
    Goodbye,
}

/// The content of a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatBody {
    /// How long the member may be silent before it is removed.
    pub ttl: Duration,
    /// Whether the sender is new and wants its peers to send an early heartbeat.
    pub asks: bool,
    /// Whether the name is static.
    pub fixed: bool,
    /// The sender's profile.
    pub profile: Profile,
}

impl HeartbeatMessage {
    /// Encodes the message.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Writer::new(VERSION, OLDEST_READER);
        out.byte(match self.word {
            MessageKind::Beat(_) => BEAT,
            MessageKind::Goodbye => GOODBYE,
        });
        out.text(self.group.as_str());
        out.text(self.id.as_str());
        out.instance(self.instance);
        out.number(self.beat);
        out.duration(self.age);
        if let MessageKind::Beat(beat) = &self.word {
            beat.write(&mut out);
        }
        out.finish()
    }

    /// Decodes a message received on `group`'s topic.
    ///
    /// # Errors
    /// Fails if the message is malformed, has an unsupported version, or belongs to a different
    /// group. Decoding never panics, and its memory use is proportional to the input size.
    pub fn from_bytes(bytes: &[u8], group: &Group) -> Result<Self, WireError> {
        let mut input = Reader::open(bytes, VERSION)?;
        let kind = input.byte("kind")?;
        if input.text("group", 1..=MAX_NAME_BYTES)? != group.as_str() {
            return Err(WireError::Foreign { field: "group" });
        }
        let id = MemberId::from(input.text("id", 1..=MAX_NAME_BYTES)?);
        let instance = input.instance("instance")?;
        let beat = input.number("beat", u64::MAX)?;
        let age = input.duration("age")?;
        let word = match kind {
            BEAT => MessageKind::Beat(HeartbeatBody::read(&mut input)?),
            GOODBYE => MessageKind::Goodbye,
            _ => return Err(WireError::Malformed { field: "kind" }),
        };
        input.close()?;
        Ok(Self { group: group.clone(), id, instance, beat, age, word })
    }
}

impl HeartbeatBody {
    fn write(&self, out: &mut Writer) {
        out.duration(self.ttl);
        out.flag(self.asks);
        out.flag(self.fixed);
        out.number(self.profile.weight.into());
        out.number(self.profile.format.into());
        out.flag(self.profile.zone.is_some());
        if let Some(zone) = &self.profile.zone {
            out.text(zone);
        }
        out.count(self.profile.metadata.len());
        for (key, value) in &self.profile.metadata {
            out.text(key);
            out.text(value);
        }
        out.count(self.profile.keyspaces.len());
        for keyspace in &self.profile.keyspaces {
            out.text(keyspace.as_str());
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, WireError> {
        let ttl = input.duration("ttl")?;
        if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
            return Err(WireError::Malformed { field: "ttl" });
        }
        let asks = input.flag("asks")?;
        let fixed = input.flag("fixed")?;
        let weight = input.narrow("weight")?;
        let format = input.narrow("format")?;
        let zone = if input.flag("zone")? {
            Some(input.text("zone", 0..=MAX_METADATA_BYTES)?.to_owned())
        } else {
            None
        };
        Ok(Self {
            ttl,
            asks,
            fixed,
            profile: Profile {
                metadata: read_metadata(input)?,
                zone,
                weight,
                keyspaces: read_keyspaces(input)?,
                format,
            },
        })
    }
}

fn read_metadata(input: &mut Reader<'_>) -> Result<BTreeMap<String, String>, WireError> {
    const FIELD: &str = "metadata";
    let mut bytes_left = MAX_METADATA_BYTES;
    let mut metadata: BTreeMap<String, String> = BTreeMap::new();
    for _ in 0..input.count(FIELD, MAX_METADATA_BYTES)? {
        let key = input.text(FIELD, 0..=bytes_left)?;
        bytes_left -= key.len();
        let value = input.text(FIELD, 0..=bytes_left)?;
        bytes_left -= value.len();
        let is_sorted = metadata.last_key_value().is_none_or(|(last, _)| last.as_str() < key);
        if !is_sorted {
            return Err(WireError::Malformed { field: FIELD });
        }
        metadata.insert(key.to_owned(), value.to_owned());
    }
    Ok(metadata)
}

fn read_keyspaces(input: &mut Reader<'_>) -> Result<BTreeSet<Keyspace>, WireError> {
    const FIELD: &str = "keyspaces";
    let mut keyspaces: BTreeSet<Keyspace> = BTreeSet::new();
    for _ in 0..input.count(FIELD, MAX_KEYSPACES)? {
        let name = input.text(FIELD, 1..=MAX_NAME_BYTES)?;
        if keyspaces.last().is_some_and(|last| last.as_str() >= name) {
            return Err(WireError::Malformed { field: FIELD });
        }
        keyspaces.insert(name.into());
    }
    Ok(keyspaces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn group() -> Group {
        Group::from("g")
    }

    fn golden() -> HeartbeatMessage {
        let mut profile = Profile::new();
        profile.metadata.insert("http".into(), ":80".into());
        profile.zone = Some("eu".into());
        HeartbeatMessage {
            group: group(),
            id: "a".into(),
            instance: Instance::from_bytes([7; 16]),
            beat: 2,
            age: Duration::from_micros(3),
            word: MessageKind::Beat(HeartbeatBody {
                ttl: Duration::from_secs(10),
                asks: true,
                fixed: false,
                profile,
            }),
        }
    }

    /// The encoding must stay compatible with other releases.
    #[test]
    fn the_encoding_matches_the_documentation() {
        let mut bytes = vec![1, 1, 0];
        bytes.extend(b"\x01g\x01a");
        bytes.extend([7; 16]);
        bytes.extend([2, 3, 0x80, 0xad, 0xe2, 0x04, 1, 0, 1, 1, 1]);
        bytes.extend(b"\x02eu\x01\x04http\x03:80\x00");
        assert_eq!(golden().to_bytes(), bytes);
        assert_eq!(HeartbeatMessage::from_bytes(&bytes, &group()), Ok(golden()));
    }

    /// In a mixed-version group, the newer version may append fields.
    #[test]
    fn fields_appended_by_a_newer_version_are_skipped() {
        let mut bytes = golden().to_bytes().to_vec();
        bytes.extend(b"news");
        let trailing = Err(WireError::Trailing { count: 4 });
        assert_eq!(HeartbeatMessage::from_bytes(&bytes, &group()), trailing);
        bytes[0] = 2;
        assert_eq!(HeartbeatMessage::from_bytes(&bytes, &group()), Ok(golden()));
        bytes[1] = 2;
        let unknown = WireError::UnknownVersion { oldest: 2, known: 1 };
        assert_eq!(HeartbeatMessage::from_bytes(&bytes, &group()), Err(unknown));
    }

    /// M6.
    #[test]
    fn a_message_from_another_group_is_rejected() {
        let foreign = Err(WireError::Foreign { field: "group" });
        let bytes = golden().to_bytes();
        assert_eq!(HeartbeatMessage::from_bytes(&bytes, &Group::from("h")), foreign);
    }

    #[test]
    fn out_of_range_values_are_malformed() {
        let rejected = |change: fn(&mut HeartbeatBody)| {
            let mut message = golden();
            if let MessageKind::Beat(beat) = &mut message.word {
                change(beat);
            }
            HeartbeatMessage::from_bytes(&message.to_bytes(), &group())
        };
        let malformed = |field| Err(WireError::Malformed { field });
        assert_eq!(rejected(|beat| beat.ttl = Duration::ZERO), malformed("ttl"));
        assert_eq!(rejected(|beat| beat.ttl = Duration::from_hours(1)), malformed("ttl"));
        let much = |beat: &mut HeartbeatBody| {
            let value = "x".repeat(MAX_METADATA_BYTES);
            beat.profile.metadata.insert("k".into(), value);
        };
        assert_eq!(rejected(much), malformed("metadata"));
        let many = |beat: &mut HeartbeatBody| {
            let names = (0..=MAX_KEYSPACES).map(|at| Keyspace::from(at.to_string()));
            beat.profile.keyspaces = names.collect();
        };
        assert_eq!(rejected(many), malformed("keyspaces"));
    }

    prop_compose! {
        fn beats()(
            millis in 200_u64..=30_000,
            (asks, fixed) in any::<(bool, bool)>(),
            (weight, format) in any::<(u32, u16)>(),
            zone in proptest::option::of("\\PC{0,12}"),
            metadata in prop::collection::btree_map("\\PC{0,12}", "\\PC{0,40}", 0..6),
            keyspaces in prop::collection::btree_set("\\PC{1,12}", 0..4),
        ) -> MessageKind {
            let keyspaces = keyspaces.into_iter().map(Keyspace::from).collect();
            let profile = Profile { metadata, zone, weight, keyspaces, format };
            MessageKind::Beat(HeartbeatBody { ttl: Duration::from_millis(millis), asks, fixed, profile })
        }
    }

    prop_compose! {
        fn messages()(
            id in "\\PC{1,40}",
            instance in any::<[u8; 16]>(),
            (beat, age) in any::<(u64, u64)>(),
            word in prop_oneof![beats(), Just(MessageKind::Goodbye)],
        ) -> HeartbeatMessage {
            HeartbeatMessage {
                group: group(),
                id: id.into(),
                instance: Instance::from_bytes(instance),
                beat,
                age: Duration::from_micros(age),
                word,
            }
        }
    }

    proptest! {
        #[test]
        fn messages_round_trip(message in messages()) {
            prop_assert_eq!(HeartbeatMessage::from_bytes(&message.to_bytes(), &group()), Ok(message));
        }

        #[test]
        fn every_truncated_message_is_rejected(message in messages(), at in any::<prop::sample::Index>()) {
            let bytes = message.to_bytes();
            let short = &bytes[..at.index(bytes.len())];
            prop_assert!(HeartbeatMessage::from_bytes(short, &group()).is_err());
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(message) = HeartbeatMessage::from_bytes(&bytes, &group()) {
                prop_assert_eq!(HeartbeatMessage::from_bytes(&message.to_bytes(), &group()), Ok(message));
            }
        }

        #[test]
        fn decoding_a_corrupt_message_never_panics(
            message in messages(), at in any::<prop::sample::Index>(), to in any::<u8>(),
        ) {
            let mut bytes = message.to_bytes().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = to;
            if let Ok(message) = HeartbeatMessage::from_bytes(&bytes, &group()) {
                prop_assert_eq!(HeartbeatMessage::from_bytes(&message.to_bytes(), &group()), Ok(message));
            }
        }
    }
}
