//! Checks NO-SILENT-LOSS against random histories. The channel drops, duplicates and reorders
//! frames, the receiver joins late and gets disconnected, and a simple model accounts for every
//! message.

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

const TOPICS: [Topic; 4] = [Topic::new("a"), Topic::new("b"), Topic::new("c"), Topic::new("d")];

/// Identifies a stream in the model.
type Id = (Topic, u64);

#[derive(Debug, Clone, Copy)]
enum Step {
    Publish(usize, Fate),
    Pass(Duration, Fate),
    Arrive(prop::sample::Index),
    Disconnect,
    Connect,
}

/// A receiver may evict streams that have been idle this long.
const EVICT_AFTER: Duration = Duration::from_mins(10);

const MAX_DELAY: Duration = Duration::from_mins(1);

/// What the channel does with a frame.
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
        4 => (pass, fates()).prop_map(|(duration, fate)| Step::Pass(duration, fate)),
        2 => any::<prop::sample::Index>().prop_map(Step::Arrive),
        1 => Just(Step::Disconnect),
        2 => Just(Step::Connect),
    ];
    prop::collection::vec(step, 1..120)
}

struct World {
    now: Moment,
    publisher: Publisher,
    receivers: BTreeMap<Topic, Receiver>,
    /// In-flight frames and their send times.
    late: Vec<(Moment, Frame)>,
    disconnected: bool,
    live_since: Moment,
    /// Each stream's start time and latest sequence number, according to the publisher.
    sent: BTreeMap<Id, (Moment, u64)>,
    /// The highest sequence number in each stream that was delivered or reported as missing.
    position: BTreeMap<Id, u64>,
    /// When the last frame of each stream arrived.
    received_at: BTreeMap<Id, Moment>,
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
            disconnected: false,
            live_since: Moment::ZERO,
            sent: BTreeMap::new(),
            position: BTreeMap::new(),
            received_at: BTreeMap::new(),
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
                assert_eq!(
                    frame.sequence, sent.1,
                    "U1: sequence numbers must be consecutive from 1"
                );
                self.carry(frame, fate);
            }
            Step::Pass(duration, fate) => {
                let until = self.now + duration;
                while let Some(due) = self.publisher.deadline().filter(|due| *due <= until) {
                    self.now = self.now.max(due);
                    for beacon in self.publisher.beacons(self.now) {
                        self.carry(beacon, fate);
                    }
                }
                self.now = until;
                // Drop frames that have exceeded the maximum delay.
                self.late.retain(|(sent, _)| until.since(*sent) < MAX_DELAY);
            }
            Step::Arrive(_) if self.late.is_empty() => {}
            Step::Arrive(which) => {
                let (_, frame) = self.late.remove(which.index(self.late.len()));
                self.arrive(&frame);
            }
            Step::Disconnect => self.disconnected = true,
            Step::Connect => self.connect(),
        }
        self.publisher.check();
    }

    fn connect(&mut self) {
        self.disconnected = false;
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
        if self.disconnected {
            return;
        }
        let Some(receiver) = self.receivers.get_mut(&frame.topic) else {
            panic!("received a frame for an unknown topic");
        };
        let receipt = receiver.accept(self.now, frame);
        let id = (frame.topic.clone(), frame.stream);
        let received_at = self.received_at.insert(id.clone(), self.now);
        let silent = received_at.map_or(Duration::ZERO, |received_at| self.now.since(received_at));
        if silent >= EVICT_AFTER && self.sent[&id].0 < self.live_since {
            // The receiver may have evicted the stream. Any loss is covered by the gap of unknown
            // size that is reported after the disconnect.
            self.position.insert(id, frame.sequence);
            return;
        }
        match receipt {
            Receipt::Deliver => self.delivered(frame, None),
            Receipt::DeliverAfter(gap) | Receipt::Missing(gap) => self.delivered(frame, Some(gap)),
            Receipt::Nothing => self.ignored(frame),
        }
    }

    /// Checks that a delivered message and its gap account for every sequence number up to the
    /// frame.
    fn delivered(&mut self, frame: &Frame, gap: Option<Gap>) {
        let id = (frame.topic.clone(), frame.stream);
        let began = self.sent[&id].0;
        let itself = u64::from(frame.kind == FrameKind::Message);
        let missing = gap.map_or(Some(0), |gap| gap.missing);
        let known = self.position.get(&id).copied();
        if !self.exact && known >= Some(frame.sequence) {
            // This is a duplicate from a stream that the receiver has evicted. The receiver resumes
            // from this frame, and may report messages as missing even though they were already
            // delivered.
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
                "silent loss before {frame:?}, in a stream that started after subscribing"
            ),
            // At worst, messages that were sent just before the feed was live are reported as
            // missing.
            (None, Some(missing)) => assert_eq!(missing + itself, frame.sequence),
            (_, None) => assert!(
                !self.exact || self.now.since(began) + 2 * MAX_DELAY >= EVICT_AFTER,
                "the gap size is unknown, but the stream is too new to have been evicted: \
                 {frame:?}"
            ),
        }
        let before = self.position.insert(id, frame.sequence);
        assert!(before < Some(frame.sequence), "delivered twice: {frame:?}");
    }

    /// Checks that an ignored frame was already delivered or reported.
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

    /// Stops injecting faults and checks that beacons account for every message.
    fn settle(&mut self) {
        if self.disconnected {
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
                let reported = self.position.get(&(topic.clone(), *stream));
                assert_eq!(reported, Some(last), "the tail of {topic} {stream} was lost silently");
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
    // A fixed seed makes failures reproducible on every machine. Change it to explore other
    // histories.
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(1_500)
    })]

    /// U1 to U4: every message is delivered once and in order, or covered by a gap of the right
    /// size.
    #[test]
    fn no_loss_is_silent(steps in steps()) {
        run(steps, 4_096, 10_000);
    }

    /// U1: no message is silently lost when the publisher evicts and restarts streams.
    #[test]
    fn no_loss_is_silent_when_the_publisher_evicts_streams(steps in steps()) {
        run(steps, 4, 10_000);
    }

    /// U3: no message is silently lost when the receiver evicts streams. A gap's size may then be
    /// unknown, but is never wrong.
    #[test]
    fn no_loss_is_silent_when_the_receiver_evicts_streams(steps in steps()) {
        run(steps, 4, 1);
    }
}
