//! Checks NO-SILENT-LOSS with random histories: a publisher, a channel that loses, repeats and
//! reorders frames, a receiver that joins late and is disconnected, and a plain model that adds up
//! the reports.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::{Publisher, Receipt, Receiver};
use crate::bus::{Frame, FrameKind, Gap, GapCause};
use crate::names::MemberId;
use crate::numbers::Instance;
use crate::time::Moment;
use crate::topic::Topic;

const TOPICS: [Topic; 4] = [
    Topic::new("a"),
    Topic::new("b"),
    Topic::new("c"),
    Topic::new("d"),
];

/// The key of a stream in the model.
type Id = (Topic, u64);

#[derive(Debug, Clone, Copy)]
enum Step {
    Publish(usize, Fate),
    Pass(Duration, Fate),
    Arrive(prop::sample::Index),
    Cut,
    Connect,
}

/// Streams that were silent for this long may be forgotten.
const FORGOTTEN: Duration = Duration::from_mins(10);

const LATEST: Duration = Duration::from_mins(1);

/// The way in which the channel handles a frame.
#[derive(Debug, Clone, Copy)]
enum Fate {
    Arrives,
    Lost,
    Doubled,
    Late,
}

fn fates() -> impl Strategy<Value = Fate> {
    prop_oneof![
        6 => Just(Fate::Arrives),
        2 => Just(Fate::Lost),
        1 => Just(Fate::Doubled),
        1 => Just(Fate::Late),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let pass = prop_oneof![1_u64..2_000, 1_u64..400_000].prop_map(Duration::from_millis);
    let step = prop_oneof![
        12 => (0..TOPICS.len(), fates()).prop_map(|(topic, fate)| Step::Publish(topic, fate)),
        4 => (pass, fates()).prop_map(|(span, fate)| Step::Pass(span, fate)),
        2 => any::<prop::sample::Index>().prop_map(Step::Arrive),
        1 => Just(Step::Cut),
        2 => Just(Step::Connect),
    ];
    prop::collection::vec(step, 1..120)
}

struct World {
    now: Moment,
    publisher: Publisher,
    receivers: BTreeMap<Topic, Receiver>,
    /// Frames under way, with the time at which they were sent.
    late: Vec<(Moment, Frame)>,
    cut: bool,
    live_since: Moment,
    /// When each stream began, and its last number, according to the publisher.
    sent: BTreeMap<Id, (Moment, u64)>,
    /// The last number of each stream that was delivered, or covered by a gap.
    position: BTreeMap<Id, u64>,
    /// When the last frame of each stream arrived.
    heard: BTreeMap<Id, Moment>,
    exact: bool,
}

impl World {
    fn new(max_published: usize, max_received: usize) -> Self {
        let publisher = Publisher::new(MemberId::from("a"), Instance::from_bytes([1; 16]));
        let receiver = |topic: &Topic| {
            let receiver = Receiver::new(Moment::ZERO).with_max_streams(max_received);
            (topic.clone(), receiver)
        };
        Self {
            now: Moment::ZERO,
            publisher: publisher.with_max_streams(max_published),
            receivers: TOPICS.iter().map(receiver).collect(),
            late: Vec::new(),
            cut: false,
            live_since: Moment::ZERO,
            sent: BTreeMap::new(),
            position: BTreeMap::new(),
            heard: BTreeMap::new(),
            exact: max_received > 1_000,
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Publish(topic, fate) => {
                let frame = self.publisher.stamp(self.now, &TOPICS[topic], Bytes::new());
                let began = self.now;
                let stream = (frame.topic.clone(), frame.stream);
                let sent = self.sent.entry(stream).or_insert((began, 0));
                sent.1 += 1;
                assert_eq!(frame.sequence, sent.1, "U1: counts from 1, without holes");
                self.carry(frame, fate);
            }
            Step::Pass(span, fate) => {
                let until = self.now + span;
                while let Some(due) = self.publisher.deadline().filter(|due| *due <= until) {
                    self.now = self.now.max(due);
                    for beacon in self.publisher.beacons(self.now) {
                        self.carry(beacon, fate);
                    }
                }
                self.now = until;
                // A frame that takes longer than this is lost.
                self.late.retain(|(sent, _)| until.since(*sent) < LATEST);
            }
            Step::Arrive(_) if self.late.is_empty() => {}
            Step::Arrive(which) => {
                let (_, frame) = self.late.remove(which.index(self.late.len()));
                self.arrive(&frame);
            }
            Step::Cut => self.cut = true,
            Step::Connect => self.connect(),
        }
        self.publisher.check();
    }

    fn connect(&mut self) {
        self.cut = false;
        self.live_since = self.now;
        for receiver in self.receivers.values_mut() {
            let gap = receiver.connected(self.now);
            assert_eq!(gap, Gap::new(GapCause::Disconnected));
        }
    }

    fn carry(&mut self, frame: Frame, fate: Fate) {
        match fate {
            Fate::Lost => {}
            Fate::Arrives => self.arrive(&frame),
            Fate::Late => self.late.push((self.now, frame)),
            Fate::Doubled => {
                self.arrive(&frame);
                self.late.push((self.now, frame));
            }
        }
    }

    fn arrive(&mut self, frame: &Frame) {
        if self.cut {
            return;
        }
        let Some(receiver) = self.receivers.get_mut(&frame.topic) else {
            panic!("a frame of an unknown topic");
        };
        let receipt = receiver.accept(self.now, frame);
        let id = (frame.topic.clone(), frame.stream);
        let heard = self.heard.insert(id.clone(), self.now);
        let silent = heard.map_or(Duration::ZERO, |heard| self.now.since(heard));
        if silent >= FORGOTTEN && self.sent[&id].0 < self.live_since {
            // The stream may have been forgotten. Then its loss is covered by the gap of unknown
            // size that was reported after the disconnect.
            self.position.insert(id, frame.sequence);
            return;
        }
        match receipt {
            Receipt::Deliver => self.given(frame, None),
            Receipt::DeliverAfter(gap) | Receipt::Missing(gap) => self.given(frame, Some(gap)),
            Receipt::Nothing => self.ignored(frame),
        }
    }

    /// Handles a delivered message, a gap, or both. They account exactly for all numbers up to the
    /// frame.
    fn given(&mut self, frame: &Frame, gap: Option<Gap>) {
        let id = (frame.topic.clone(), frame.stream);
        let began = self.sent[&id].0;
        let itself = u64::from(frame.kind == FrameKind::Message);
        let missing = gap.map_or(Some(0), |gap| gap.missing);
        let known = self.position.get(&id).copied();
        if !self.exact && known >= Some(frame.sequence) {
            // The channel repeated the frame, and the receiver had forgotten the stream: it counts
            // on from here, and reports as missing what it counts twice.
            self.position.insert(id, frame.sequence);
            return;
        }
        match (known, missing) {
            (Some(position), Some(missing)) => assert_eq!(
                position + missing + itself,
                frame.sequence,
                "the gap before {frame:?} has the wrong size"
            ),
            (None, Some(0)) => assert!(
                frame.sequence == itself || began < self.live_since,
                "silent loss before {frame:?}, a stream that began while live"
            ),
            // At worst, messages that were sent just before the feed was live are reported as
            // missing.
            (None, Some(missing)) => assert_eq!(missing + itself, frame.sequence),
            (_, None) => assert!(
                !self.exact || self.now.since(began) + 2 * LATEST >= FORGOTTEN,
                "an unknown size where nothing of that age was forgotten: {frame:?}"
            ),
        }
        let before = self.position.insert(id, frame.sequence);
        assert!(before < Some(frame.sequence), "delivered twice: {frame:?}");
    }

    /// Only frames that were delivered or reported before may be ignored.
    fn ignored(&mut self, frame: &Frame) {
        let id = (frame.topic.clone(), frame.stream);
        let began = self.sent[&id].0;
        let itself = u64::from(frame.kind == FrameKind::Message);
        if let Some(position) = self.position.get(&id) {
            assert!(frame.sequence <= *position, "ignored: {frame:?}");
        } else {
            assert!(itself == 0 && began < self.live_since, "ignored: {frame:?}");
            self.position.insert(id, frame.sequence);
        }
    }

    /// The channel has no more faults. Within the time of two beacons, everything is accounted for.
    fn settle(&mut self) {
        if self.cut {
            self.connect();
        }
        for topic in &TOPICS {
            self.step(Step::Publish(
                TOPICS.iter().position(|other| other == topic).unwrap_or(0),
                Fate::Lost,
            ));
        }
        self.step(Step::Pass(Duration::from_millis(500), Fate::Arrives));
        let now = self.publisher.clone();
        for ((topic, stream), (_, last)) in &self.sent {
            let mut probe = now.clone();
            let next = probe.stamp(self.now, topic, Bytes::new());
            if next.stream == *stream {
                let told = self.position.get(&(topic.clone(), *stream));
                assert_eq!(told, Some(last), "{topic} {stream} has a silent end");
            }
        }
    }
}

fn run(steps: Vec<Step>, max_published: usize, max_received: usize) {
    let mut world = World::new(max_published, max_received);
    for step in steps {
        world.step(step);
    }
    world.settle();
}

proptest! {
    // All machines test the same histories, so that everyone sees a failure. Another seed tests
    // others.
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(1_500)
    })]

    /// U1 to U4: every message is delivered once and in order, or covered by a gap of the right
    /// size.
    #[test]
    fn nothing_is_lost_in_silence(steps in steps()) {
        run(steps, 4_096, 10_000);
    }

    /// U1: the same if streams are evicted and restart.
    #[test]
    fn nothing_is_lost_in_silence_by_a_publisher_that_keeps_few_streams(steps in steps()) {
        run(steps, 4, 10_000);
    }

    /// U3: the same if the receiver forgets streams. Then the size of a gap may be unknown, but
    /// never wrong.
    #[test]
    fn nothing_is_lost_in_silence_by_a_receiver_that_keeps_one_stream_a_topic(steps in steps()) {
        run(steps, 4, 1);
    }
}
