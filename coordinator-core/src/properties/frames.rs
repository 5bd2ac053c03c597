//! Every message that can be decoded survives being encoded and decoded again.

use std::collections::BTreeSet;
use std::iter;
use std::time::Duration;

use bytes::Bytes;

use super::Check;
use crate::machine::failure_detector::{HeartbeatBody, HeartbeatMessage, MessageKind};
use crate::machine::vote::{Body, ElectionFingerprint, Electorate, Message};
use crate::relay::{Packed, Packer, Reference, Unpacker};
use crate::trust::LeaseTiming;
use crate::{Frame, Instance, MAX_FRAME_OVERHEAD, Profile, Topic};

/// The checks for bus messages.
pub const FRAMES: [Check; 4] =
    [("frame", frame), ("packet", packet), ("heartbeat", heartbeat), ("vote", vote)];

/// Returns a valid input for each of [`FRAMES`].
pub fn frame_seeds() -> Vec<Vec<u8>> {
    let instance = Instance::from_random(1);
    let frame = Frame::new(Topic::new("g/t"), "a".into(), instance, "hello".into());
    let reference = Reference { key: "key".into(), bytes: 1 << 20 };
    let packet =
        pack(&[Packed::Whole(frame.clone()), Packed::Away(frame.clone().sequence(9), reference)]);
    let mut profile = Profile::new();
    profile.zone = Some("zone".into());
    profile.metadata.insert("key".into(), "value".into());
    profile.keyspaces.insert("orders".into());
    let heartbeat = HeartbeatMessage {
        group: "g".into(),
        id: "a".into(),
        instance,
        beat: 1,
        age: Duration::from_secs(1),
        word: MessageKind::Beat(HeartbeatBody {
            ttl: Duration::from_secs(10),
            asks: true,
            fixed: false,
            profile,
        }),
    };
    let vote = Message {
        from: "a".into(),
        instance,
        body: Body::Resigned { term: 3, next: Some("b".into()) },
    };
    let vote = election().seal(&vote, None);
    [frame.to_bytes(), packet, heartbeat.to_bytes(), vote].map(Vec::from).into()
}

fn frame(input: &[u8]) -> Option<()> {
    let frame = Frame::from_bytes(Bytes::copy_from_slice(input)).ok()?;
    let encoded = frame.to_bytes();
    assert!(encoded.len() <= input.len().min(frame.payload.len() + MAX_FRAME_OVERHEAD));
    assert_eq!(Frame::from_bytes(encoded), Ok(frame));
    Some(())
}

fn packet(input: &[u8]) -> Option<()> {
    let frames = unpack(Bytes::copy_from_slice(input)).filter(|frames| !frames.is_empty())?;
    assert_eq!(unpack(pack(&frames)), Some(frames));
    Some(())
}

fn heartbeat(input: &[u8]) -> Option<()> {
    let decode = |bytes: &[u8]| HeartbeatMessage::from_bytes(bytes, &"g".into());
    let message = decode(input).ok()?;
    assert_eq!(decode(&message.to_bytes()), Ok(message));
    Some(())
}

fn vote(input: &[u8]) -> Option<()> {
    let election = election();
    let (message, to) = election.open(input).ok()?;
    let sealed = election.seal(&message, to);
    assert_eq!(election.open(&sealed).unwrap(), (message, to));
    Some(())
}

fn election() -> ElectionFingerprint {
    let voters = Electorate::Seen(BTreeSet::new());
    ElectionFingerprint::new(&"g/election/e".into(), &voters, &LeaseTiming::default())
}

fn pack(frames: &[Packed]) -> Bytes {
    let mut packer = Packer::default();
    for packed in frames {
        match packed {
            Packed::Whole(frame) => packer.whole(frame),
            Packed::Away(frame, reference) => packer.reference(frame, reference),
        }
    }
    packer.finish()
}

fn unpack(packet: Bytes) -> Option<Vec<Packed>> {
    let mut unpacker = Unpacker::new(packet).ok()?;
    let frames = iter::from_fn(|| unpacker.next_frame().transpose());
    frames.collect::<Result<_, _>>().ok()
}

#[test]
fn mutated_messages_round_trip_or_are_rejected() {
    coordinator_inputs::test_all(&FRAMES, &frame_seeds());
}
