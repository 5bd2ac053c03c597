//! Assigns sequence numbers to an instance's messages and schedules beacons.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::bus::{Frame, FrameKind};
use crate::names::MemberId;
use crate::numbers::Instance;
use crate::time::Moment;
use crate::topic::Topic;

/// The maximum number of streams per instance. The least recently used are evicted first (U1).
pub const MAX_PUBLISHED_STREAMS: usize = 4_096;

/// The delay between a stream's last message and its first beacon. A second beacon follows at
/// [`SECOND_BEACON`] (U3).
const FIRST_BEACON: Duration = Duration::from_millis(500);
const SECOND_BEACON: Duration = Duration::from_secs(5);

/// How long a stream can be idle before it is closed with a final beacon. Receivers eventually
/// evict idle streams (U3), so if the stream resumed later, they would wrongly report its earlier
/// messages as missing.
const RETIRE_AFTER: Duration = Duration::from_mins(5);

/// Assigns per-topic sequence numbers to an instance's messages (U1, U3).
#[derive(Debug, Clone)]
pub struct Publisher {
    origin: MemberId,
    instance: Instance,
    streams: BTreeMap<Topic, Stream>,
    /// The pending timers. Each stream has exactly one.
    timers: BTreeSet<(Moment, Topic)>,
    /// Final beacons for closed streams, with their due times.
    final_beacons: VecDeque<(Moment, Frame)>,
    /// The next stream number, which is higher than that of any closed stream.
    next_number: u64,
    max_streams: usize,
}

#[derive(Debug, Clone, Copy)]
struct Stream {
    number: u64,
    /// The sequence number of the latest message.
    last: u64,
    began_at: Moment,
    published_at: Moment,
    wake_at: Moment,
    stage: Stage,
}

/// The action to take when a stream's timer fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// An extra, unscheduled beacon.
    Reminder,
    FirstBeacon,
    SecondBeacon,
    Retire,
}

impl Stage {
    fn after_publish(self) -> Duration {
        match self {
            Self::Reminder => Duration::ZERO,
            Self::FirstBeacon => FIRST_BEACON,
            Self::SecondBeacon => SECOND_BEACON,
            Self::Retire => RETIRE_AFTER,
        }
    }
}

impl Publisher {
    /// Creates a publisher with no streams.
    pub fn new(origin: MemberId, instance: Instance) -> Self {
        Self {
            origin,
            instance,
            streams: BTreeMap::new(),
            timers: BTreeSet::new(),
            final_beacons: VecDeque::new(),
            next_number: 1,
            max_streams: MAX_PUBLISHED_STREAMS,
        }
    }

    /// Creates the next frame in the topic's stream. The driver must send frames in the order they
    /// were created.
    #[must_use]
    pub fn stamp(&mut self, now: Moment, topic: &Topic, payload: Bytes) -> Frame {
        if !self.streams.contains_key(topic) {
            self.begin(now, topic);
        }
        let number = self.next_number;
        let stream = self.streams.entry(topic.clone()).or_insert(Stream {
            number,
            last: 0,
            began_at: now,
            published_at: now,
            wake_at: now + FIRST_BEACON,
            stage: Stage::FirstBeacon,
        });
        stream.last += 1;
        stream.published_at = now;
        if stream.stage != Stage::FirstBeacon {
            Self::reschedule(&mut self.timers, topic, stream, now + FIRST_BEACON);
            stream.stage = Stage::FirstBeacon;
        }
        let stream = *stream;
        Frame { kind: FrameKind::Message, payload, ..self.beacon(now, topic.clone(), stream) }
    }

    /// Reclaims the sequence number of a message that was definitely not sent, so that receivers
    /// don't report a false gap. Does nothing if a later message has already been assigned a
    /// sequence number.
    pub fn take_back(&mut self, frame: &Frame) {
        let Some(stream) = self.streams.get_mut(&frame.topic) else {
            return;
        };
        let is_last = stream.number == frame.stream && stream.last == frame.sequence;
        if frame.kind != FrameKind::Message || !is_last {
            return;
        }
        stream.last -= 1;
        // An empty stream has no sequence number for a beacon to repeat.
        if stream.last == 0 {
            self.timers.remove(&(stream.wake_at, frame.topic.clone()));
            self.streams.remove(&frame.topic);
        }
    }

    /// Returns when [`Self::beacons`] must next be called.
    pub fn deadline(&self) -> Option<Moment> {
        let wake_at = self.timers.first().map(|(wake_at, _)| *wake_at);
        let final_beacon = self.final_beacons.front().map(|(due, _)| *due);
        wake_at.into_iter().chain(final_beacon).min()
    }

    /// Returns the beacons that are due. If sending them fails, pass them to [`Self::remind`].
    #[must_use]
    pub fn beacons(&mut self, now: Moment) -> Vec<Frame> {
        let mut due = Vec::new();
        while let Some((_, frame)) = self.final_beacons.pop_front_if(|(at, _)| *at <= now) {
            due.push(frame);
        }
        while let Some((wake_at, topic)) = self.timers.first().cloned()
            && wake_at <= now
        {
            due.extend(self.fire_timer(now, &topic));
        }
        due
    }

    /// Schedules a beacon at `at` for each frame's stream. Call this for messages with an unknown
    /// outcome and for unsent beacons, since receivers may not have the latest sequence number.
    pub fn remind(&mut self, at: Moment, frames: &[Frame]) {
        for frame in frames {
            match self.streams.get_mut(&frame.topic) {
                Some(stream) if stream.number == frame.stream => {
                    Self::reschedule(&mut self.timers, &frame.topic, stream, at);
                    stream.stage = Stage::Reminder;
                }
                // The stream has since been closed, and its final beacon covers this message.
                Some(_) | None if frame.kind == FrameKind::Message => {}
                Some(_) | None => self.queue_final_beacon(at, frame.clone()),
            }
        }
    }

    /// Closes all streams at shutdown, and returns final beacons for the recently used ones.
    #[must_use]
    pub fn retire(&mut self, now: Moment) -> Vec<Frame> {
        let streams = std::mem::take(&mut self.streams);
        self.timers.clear();
        let mut beacons: Vec<_> = self.final_beacons.drain(..).map(|(_, frame)| frame).collect();
        for (topic, stream) in streams {
            self.next_number = self.next_number.max(stream.number + 1);
            if stream.stage != Stage::Retire {
                beacons.push(self.beacon(now, topic, stream));
            }
        }
        beacons
    }

    /// Returns the number of open streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    fn begin(&mut self, now: Moment, topic: &Topic) {
        if self.streams.len() >= self.max_streams {
            self.evict(now);
        }
        self.timers.insert((now + FIRST_BEACON, topic.clone()));
    }

    /// Evicts the least recently used 1/8 of the streams. Batching amortizes the scan, even if
    /// every message has a new topic.
    fn evict(&mut self, now: Moment) {
        let mut oldest: Vec<_> = self.streams.iter().collect();
        oldest.sort_by_key(|(_, stream)| stream.published_at);
        oldest.truncate((self.max_streams / 8).max(1));
        let topics: Vec<_> = oldest.into_iter().map(|(topic, _)| topic.clone()).collect();
        for topic in topics {
            if let Some(final_beacon) = self.end(now, &topic) {
                self.queue_final_beacon(now, final_beacon);
            }
        }
    }

    /// Closes a stream and returns its final beacon, which lets receivers detect whether the
    /// stream's last messages were lost.
    fn end(&mut self, now: Moment, topic: &Topic) -> Option<Frame> {
        let stream = self.streams.remove(topic)?;
        self.timers.remove(&(stream.wake_at, topic.clone()));
        self.next_number = self.next_number.max(stream.number + 1);
        Some(self.beacon(now, topic.clone(), stream))
    }

    fn queue_final_beacon(&mut self, at: Moment, frame: Frame) {
        if self.final_beacons.len() >= self.max_streams {
            self.final_beacons.pop_front();
        }
        self.final_beacons.push_back((at, frame));
    }

    /// Handles a stream's timer and returns a beacon if one is due.
    fn fire_timer(&mut self, now: Moment, topic: &Topic) -> Option<Frame> {
        let stream = self.streams.get_mut(topic)?;
        // Publishing doesn't reschedule the timer, so it may have fired early.
        let due = (stream.published_at + stream.stage.after_publish()).max(stream.wake_at);
        if due > now {
            Self::reschedule(&mut self.timers, topic, stream, due);
            return None;
        }
        stream.stage = match stream.stage {
            Stage::Reminder if now < stream.published_at + FIRST_BEACON => Stage::FirstBeacon,
            Stage::Reminder | Stage::FirstBeacon => Stage::SecondBeacon,
            Stage::SecondBeacon => Stage::Retire,
            Stage::Retire => return self.end(now, topic),
        };
        let next = stream.published_at + stream.stage.after_publish();
        // Space out the two beacons so that a single fault doesn't drop both.
        Self::reschedule(&mut self.timers, topic, stream, next.max(now + FIRST_BEACON));
        let stream = *stream;
        Some(self.beacon(now, topic.clone(), stream))
    }

    fn reschedule(
        timers: &mut BTreeSet<(Moment, Topic)>,
        topic: &Topic,
        stream: &mut Stream,
        wake_at: Moment,
    ) {
        timers.remove(&(stream.wake_at, topic.clone()));
        stream.wake_at = wake_at;
        timers.insert((wake_at, topic.clone()));
    }

    fn beacon(&self, now: Moment, topic: Topic, stream: Stream) -> Frame {
        Frame {
            topic,
            origin: self.origin.clone(),
            instance: self.instance,
            stream: stream.number,
            sequence: stream.last,
            age: now.since(stream.began_at),
            kind: FrameKind::Beacon,
            payload: Bytes::new(),
        }
    }

    /// Asserts the invariants.
    #[cfg(test)]
    pub(super) fn check(&self) {
        let timers: BTreeSet<_> =
            self.streams.iter().map(|(topic, stream)| (stream.wake_at, topic.clone())).collect();
        assert_eq!(self.timers, timers, "each stream should have one timer");
        assert!(self.streams.len() <= self.max_streams);
        assert!(self.final_beacons.len() <= self.max_streams);
    }

    #[cfg(test)]
    pub(super) fn with_max_streams(mut self, max_streams: usize) -> Self {
        self.max_streams = max_streams;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Topic = Topic::new("prices");

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    fn publisher() -> Publisher {
        Publisher::new(MemberId::from("a"), Instance::from_bytes([1; 16]))
    }

    fn publish(publisher: &mut Publisher, now: Moment, topic: &Topic) -> (u64, u64) {
        let frame = publisher.stamp(now, topic, Bytes::new());
        publisher.check();
        (frame.stream, frame.sequence)
    }

    fn beacons(publisher: &mut Publisher, now: Moment) -> Vec<(String, u64, u64)> {
        let frames = publisher.beacons(now);
        publisher.check();
        assert!(frames.iter().all(|frame| frame.kind == FrameKind::Beacon));
        frames
            .into_iter()
            .map(|frame| (frame.topic.to_string(), frame.stream, frame.sequence))
            .collect()
    }

    fn beacon(topic: &str, stream: u64, sequence: u64) -> Vec<(String, u64, u64)> {
        vec![(topic.to_owned(), stream, sequence)]
    }

    /// U1.
    #[test]
    fn each_topic_has_its_own_sequence() {
        let mut publisher = publisher();
        let other = Topic::new("orders");
        assert_eq!(publish(&mut publisher, at(0), &TOPIC), (1, 1));
        assert_eq!(publish(&mut publisher, at(0), &other), (1, 1));
        assert_eq!(publish(&mut publisher, at(0), &TOPIC), (1, 2));
    }

    /// U1, B13.
    #[test]
    fn only_the_latest_sequence_number_can_be_reclaimed() {
        let mut publisher = publisher();
        let first = publisher.stamp(at(0), &TOPIC, Bytes::new());
        publisher.take_back(&first);
        publisher.check();
        assert_eq!((publisher.streams(), publisher.deadline()), (0, None));
        let first = publisher.stamp(at(1), &TOPIC, Bytes::new());
        assert_eq!(first.sequence, 1);
        let second = publisher.stamp(at(2), &TOPIC, Bytes::new());
        publisher.take_back(&first);
        publisher.take_back(&second);
        publisher.take_back(&second);
        assert_eq!(beacons(&mut publisher, at(502)), beacon("prices", 1, 1));
        assert_eq!(publish(&mut publisher, at(503), &TOPIC), (1, 2));
    }

    /// U4.
    #[test]
    fn a_frame_carries_the_age_of_its_stream() {
        let mut publisher = publisher();
        assert_eq!(publisher.stamp(at(5), &TOPIC, Bytes::new()).age, Duration::ZERO);
        let age = publisher.stamp(at(25), &TOPIC, Bytes::new()).age;
        assert_eq!(age, Duration::from_millis(20));
    }

    /// U3.
    #[test]
    fn beacons_follow_half_a_second_and_five_seconds_after_the_last_publish() {
        let mut publisher = publisher();
        assert_eq!(publisher.deadline(), None);
        publish(&mut publisher, at(0), &TOPIC);
        publish(&mut publisher, at(400), &TOPIC);
        assert_eq!(publisher.deadline(), Some(at(500)));
        assert_eq!(beacons(&mut publisher, at(500)), []);
        assert_eq!(publisher.deadline(), Some(at(900)));
        assert_eq!(beacons(&mut publisher, at(900)), beacon("prices", 1, 2));
        assert_eq!(publisher.deadline(), Some(at(5_400)));
        assert_eq!(beacons(&mut publisher, at(5_400)), beacon("prices", 1, 2));
        assert_eq!(publisher.deadline(), Some(at(300_400)));
    }

    #[test]
    fn publishing_restarts_the_beacon_schedule() {
        let mut publisher = publisher();
        publish(&mut publisher, at(0), &TOPIC);
        assert_eq!(beacons(&mut publisher, at(500)).len(), 1);
        publish(&mut publisher, at(1_000), &TOPIC);
        assert_eq!(publisher.deadline(), Some(at(1_500)));
        assert_eq!(beacons(&mut publisher, at(1_500)), beacon("prices", 1, 2));
    }

    /// U1, U3: receivers evict idle streams, so a publisher never resumes one.
    #[test]
    fn an_idle_stream_ends_with_a_beacon_and_a_later_one_has_the_next_number() {
        let mut publisher = publisher();
        publish(&mut publisher, at(0), &TOPIC);
        assert_eq!(beacons(&mut publisher, at(500)).len(), 1);
        assert_eq!(beacons(&mut publisher, at(5_000)).len(), 1);
        assert_eq!(beacons(&mut publisher, at(300_000)), beacon("prices", 1, 1));
        assert_eq!(publisher.streams(), 0);
        assert_eq!(publisher.deadline(), None);
        assert_eq!(publish(&mut publisher, at(300_001), &TOPIC), (2, 1));
    }

    /// U1.
    #[test]
    fn the_least_recently_used_stream_is_evicted_with_a_final_beacon() {
        let mut publisher = publisher().with_max_streams(2);
        let (second, third) = (Topic::new("second"), Topic::new("third"));
        publish(&mut publisher, at(0), &TOPIC);
        publish(&mut publisher, at(1), &second);
        publish(&mut publisher, at(2), &TOPIC);
        assert_eq!(publish(&mut publisher, at(3), &third), (2, 1));
        assert_eq!(publisher.deadline(), Some(at(3)));
        assert_eq!(beacons(&mut publisher, at(3)), beacon("second", 1, 1));
        assert_eq!(publish(&mut publisher, at(4), &TOPIC), (1, 3));
        assert_eq!(publish(&mut publisher, at(5), &second), (3, 1));
    }

    /// U3.
    #[test]
    fn an_unsent_beacon_is_rescheduled() {
        let mut publisher = publisher();
        publish(&mut publisher, at(0), &TOPIC);
        let unsent = publisher.beacons(at(500));
        publisher.remind(at(1_500), &unsent);
        assert_eq!(publisher.deadline(), Some(at(1_500)));
        assert_eq!(beacons(&mut publisher, at(1_499)), []);
        assert_eq!(beacons(&mut publisher, at(1_500)), beacon("prices", 1, 1));
        assert_eq!(publisher.deadline(), Some(at(5_000)));
    }

    #[test]
    fn an_unsent_final_beacon_is_rescheduled() {
        let mut publisher = publisher().with_max_streams(1);
        publish(&mut publisher, at(0), &TOPIC);
        publish(&mut publisher, at(1), &Topic::new("other"));
        let unsent = publisher.beacons(at(1));
        publisher.remind(at(100), &unsent);
        assert_eq!(publisher.deadline(), Some(at(100)));
        assert_eq!(beacons(&mut publisher, at(100)), beacon("prices", 1, 1));
    }

    /// U3: shutdown is the last chance to send beacons.
    #[test]
    fn retiring_returns_beacons_for_recently_used_streams() {
        let mut publisher = publisher();
        let other = Topic::new("other");
        publish(&mut publisher, at(0), &TOPIC);
        assert_eq!(beacons(&mut publisher, at(500)).len(), 1);
        assert_eq!(beacons(&mut publisher, at(5_000)).len(), 1);
        publish(&mut publisher, at(5_001), &other);
        let last = publisher.retire(at(5_002));
        publisher.check();
        assert_eq!(last.len(), 1);
        assert_eq!((&last[0].topic, last[0].sequence), (&other, 1));
        assert_eq!(publish(&mut publisher, at(5_003), &TOPIC), (2, 1));
    }

    /// U2: a message with an unknown outcome is followed by a beacon.
    #[test]
    fn an_indeterminate_message_triggers_an_early_beacon() {
        let mut publisher = publisher();
        let frame = publisher.stamp(at(0), &TOPIC, Bytes::new());
        publisher.remind(at(5), &[frame]);
        assert_eq!(publisher.deadline(), Some(at(5)));
        assert_eq!(beacons(&mut publisher, at(5)), beacon("prices", 1, 1));
        // The two beacons that follow every message are still sent.
        assert_eq!(beacons(&mut publisher, at(505)), beacon("prices", 1, 1));
        assert_eq!(publisher.deadline(), Some(at(5_000)));
    }
}
