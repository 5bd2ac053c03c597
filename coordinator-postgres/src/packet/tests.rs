use proptest::prelude::*;

use super::*;
use crate::notifier::NotificationKind;

fn read(packet: &str) -> Result<Vec<Item>, PacketError> {
    let mut reader = PacketReader::new(Bytes::copy_from_slice(packet.as_bytes()))?;
    std::iter::from_fn(|| reader.next(|_| true).transpose()).collect()
}

fn message(payload: impl Into<Bytes>) -> Frame {
    let instance = Instance::from_bytes([7; 16]);
    Frame::new(Topic::new("t/x"), MemberId::from("a"), instance, payload.into())
}

fn packed(frames: &[Frame]) -> Vec<String> {
    let mut packer = Packer::new(Charset::Utf8);
    for frame in frames {
        packer.whole(frame);
    }
    packer.take()
}

/// U6: the format must stay compatible across releases.
#[test]
fn the_format_matches_the_documentation() {
    let mut beacon = message("").sequence(2);
    beacon.kind = FrameKind::Beacon;
    beacon.age = Duration::from_micros(5);
    let packets = packed(&[message("hi"), message("é\0").sequence(2), beacon]);
    let expected = "p11;@BwcHBwcHBwcHBwcHBwcHBw1,1,0;1:a3:t/x=2:hi=4~w6kA^2,5;!0:";
    assert_eq!(packets, [expected]);
}

#[test]
fn notifications_cannot_be_mistaken_for_packets() {
    for kind in [
        NotificationKind::Lease,
        NotificationKind::Members,
        NotificationKind::Assignment,
        NotificationKind::Log,
    ] {
        assert!(!kind.payload("").starts_with(MARK));
    }
}

/// B5: sizes are measured in bytes, not characters, and packets never exceed the server's limit.
#[test]
fn the_size_limit_is_exact() {
    for character in ["x", "é", "\u{1F980}", "\u{0}"] {
        let sizes = 5_000 / character.len()..8_005 / character.len();
        let whole = |count: &usize| fits(Charset::Utf8, &message(character.repeat(*count))).is_ok();
        let most = sizes.clone().take_while(whole).last().unwrap();
        let packets = packed(&[message(character.repeat(most))]);
        assert_eq!(packets.len(), 1);
        assert!(packets[0].len() <= MAX_BYTES);
        assert!(
            packets[0].len() > MAX_BYTES - 64,
            "{character:?}: the packet should be nearly full"
        );
        let error = fits(Charset::Utf8, &message(character.repeat(most + 1))).unwrap_err();
        assert_eq!(error.given, (most + 1) * character.len());
        assert!(error.allowed < error.given, "{error}");
    }
}

#[test]
fn equal_payloads_produce_distinct_packets() {
    let mut packer = Packer::new(Charset::Utf8);
    packer.whole(&message("x"));
    let first = packer.take();
    packer.whole(&message("x"));
    assert_ne!(first, packer.take());
}

#[test]
fn many_small_messages_share_a_packet() {
    let frames: Vec<_> = (1..=79).map(|n| message("x".repeat(95)).sequence(n)).collect();
    assert_eq!(packed(&frames).len(), 1);
}

#[test]
fn payloads_of_unwanted_topics_are_skipped_without_being_decoded() {
    let head = "@BwcHBwcHBwcHBwcHBwcHBw1,1,0;1:a";
    let packet = format!("p11;{head}1:u=1~!#1,2;1~!&5,9;{head}3:t/x=2:hi");
    let mut reader = PacketReader::new(packet.into()).unwrap();
    let mut next = || reader.next(|topic| topic.name() == "t/x");
    assert_eq!(next(), Ok(Some(Item::Whole(message("hi")))));
    assert_eq!(next(), Ok(None));
}

#[test]
fn each_malformed_field_has_a_specific_error() {
    let start = "p11;@BwcHBwcHBwcHBwcHBwcHBw";
    let error = |text: &str| read(text).unwrap_err();
    assert_eq!(error(""), PacketError::NotAPacket { found: None });
    assert_eq!(error("x"), PacketError::NotAPacket { found: Some('x') });
    assert_eq!(error("p2"), PacketError::UnknownVersion { found: Some('2') });
    assert_eq!(error("p1"), PacketError::Truncated { field: "number" });
    assert_eq!(error("p11;=1:x"), PacketError::NoStream);
    assert_eq!(error("p11;^1,0;=1:x"), PacketError::NoStream);
    assert_eq!(error("p11;?"), PacketError::UnknownItem { found: b'?', at: 4 });
    assert_eq!(
        error(&format!("{start}0,1,0;1:a1:t")),
        PacketError::OutOfRange { field: "stream", given: 0, from: 1, to: u64::MAX }
    );
    assert_eq!(
        error(&format!("{start}1,1,0;0:1:t")),
        PacketError::OutOfRange { field: "origin", given: 0, from: 1, to: 512 }
    );
    assert_eq!(
        error(&format!("{start}1,1,0;1:a1:t=9:x")),
        PacketError::Truncated { field: "payload" }
    );
    assert_eq!(
        error(&format!("{start}1,1,0;1:a1:t=1~!")),
        PacketError::NotReadable { field: "payload" }
    );
    assert_eq!(
        error(&format!("{start}1,1,0;1:a1:t#3,2;1:x")),
        PacketError::OutOfRange { field: "fragment", given: 3, from: 1, to: 2 }
    );
}

prop_compose! {
    fn frames()(
        topic in "\\PC{1,60}",
        origin in "[a-c\u{0}é]{1,3}",
        instance in 0..3_u8,
        (stream, sequence) in (1..3_u64, prop_oneof![1..5_u64, 1..=u64::MAX]),
        age in prop_oneof![Just(0), any::<u64>()],
        beacon in any::<bool>(),
        payload in prop_oneof![
            "\\PC{0,300}".prop_map(String::into_bytes),
            prop::collection::vec(any::<u8>(), 0..2_000),
        ],
    ) -> Frame {
        let instance = Instance::from_bytes([instance; 16]);
        let mut frame =
            Frame::new(Topic::named(topic), MemberId::from(origin), instance, payload.into());
        (frame.stream, frame.sequence) = (stream, sequence);
        frame.age = Duration::from_micros(age);
        frame.kind = if beacon { FrameKind::Beacon } else { FrameKind::Message };
        frame
    }
}

fn charsets() -> impl Strategy<Value = Charset> {
    prop_oneof![Just(Charset::Utf8), Just(Charset::Ascii)]
}

proptest! {
    /// B4, B7, B10: frames round-trip unchanged and in order, and every packet is a valid NOTIFY
    /// payload.
    #[test]
    fn frames_round_trip(
        charset in charsets(),
        frames in prop::collection::vec(frames(), 1..30),
    ) {
        let mut packer = Packer::new(charset);
        for frame in &frames {
            packer.whole(frame);
        }
        let mut seen = Vec::new();
        for packet in packer.take() {
            prop_assert!(packet.len() <= MAX_BYTES);
            prop_assert!(charset == Charset::Utf8 || packet.is_ascii());
            prop_assert!(!packet.contains('\0'));
            seen.extend(read(&packet).unwrap());
        }
        let expected: Vec<_> = frames.into_iter().map(Item::Whole).collect();
        prop_assert_eq!(seen, expected);
    }

    /// B5, B7: fragments reassemble into the original message without affecting the next one.
    #[test]
    fn fragments_round_trip(
        charset in charsets(),
        character in prop_oneof![Just("x"), Just("é"), Just("\u{1F980}"), Just("\u{0}")],
        count in 1..20_000_usize,
    ) {
        let frame = message(character.repeat(count));
        let mut packer = Packer::new(charset);
        packer.whole(&message("before"));
        packer.fragments(&frame.clone().sequence(2));
        packer.whole(&message("after").sequence(3));
        let packets = packer.take();
        let decoded: Vec<_> = packets.iter().flat_map(|packet| read(packet).unwrap()).collect();
        let mut whole = Vec::new();
        for decoded in &decoded[1..decoded.len() - 1] {
            let Item::Fragment(Fragment { frame: piece, .. }) = decoded else { panic!("{decoded:?}") };
            prop_assert_eq!(piece.sequence, 2);
            whole.extend_from_slice(&piece.payload);
        }
        prop_assert!(packets.iter().all(|packet| packet.len() <= MAX_BYTES));
        prop_assert_eq!(&whole[..], &frame.payload[..]);
        prop_assert_eq!(decoded.last(), Some(&Item::Whole(message("after").sequence(3))));
    }

    #[test]
    fn references_round_trip(row in 0..=i64::MAX, bytes in any::<u64>()) {
        let mut packer = Packer::new(Charset::Utf8);
        packer.reference(&message("").sequence(4), Reference { row, bytes });
        packer.whole(&message("after").sequence(5));
        let decoded = read(&packer.take()[0]).unwrap();
        let reference = Item::Reference {
            reference: Reference { row, bytes },
            frame: message("").sequence(4),
        };
        prop_assert_eq!(&decoded[0], &reference);
        prop_assert_eq!(&decoded[1], &Item::Whole(message("after").sequence(5)));
    }

    #[test]
    fn arbitrary_text_never_panics(text in "(p1[0-9]{1,3};)?\\PC{0,200}") {
        drop(read(&text));
    }

    #[test]
    fn a_corrupted_packet_never_panics(
        frames in prop::collection::vec(frames(), 1..4),
        at in any::<prop::sample::Index>(),
        to in any::<char>(),
    ) {
        let packet: Vec<char> = packed(&frames)[0].chars().collect();
        let at = at.index(packet.len());
        let changed: String = [&packet[..at], &[to], &packet[at + 1..]].concat().iter().collect();
        drop(read(&changed));
        let truncated: String = packet[..at].iter().collect();
        drop(read(&truncated));
    }
}
