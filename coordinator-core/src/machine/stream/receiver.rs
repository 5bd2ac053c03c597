//! Counts the frames that arrive, and reports gaps.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bus::{Frame, FrameKind, Gap, GapCause};
use crate::numbers::Instance;
use crate::time::Moment;
use crate::trust::RATE;

/// The most streams that a receiver keeps. Beyond that, those that were silent for longest are
/// forgotten (rule U3).
pub const MAX_RECEIVED_STREAMS: usize = 10_000;

/// A stream that was silent for this long is forgotten (rule U3).
const IDLE: Duration = Duration::from_mins(10);

/// The longest time that a frame is assumed to take. It matters only for whether a stream may be a
/// forgotten one.
const SLOWEST: Duration = Duration::from_mins(1);

/// The interval at which idle streams are removed.
const SWEEP_EVERY: Duration = Duration::from_mins(1);

/// The way to handle a frame that arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// The next message of its stream: deliver it.
    Deliver,
    /// Report the gap, then deliver the message.
    DeliverAfter(Gap),
    /// A beacon shows a gap: report it.
    Missing(Gap),
    /// Nothing new: a beacon with a known number, a repeated message, or a late one whose loss was
    /// reported. Late messages are dropped to keep the order (U2).
    Nothing,
}

/// Finds missing frames in one feed of one topic (rules U2 to U4).
#[derive(Debug, Clone)]
pub struct Receiver {
    /// All frames that were sent since then are expected to arrive.
    live_since: Moment,
    streams: BTreeMap<(Instance, u64), KnownStream>,
    /// The latest time at which a stream was heard that is forgotten now.
    forgotten: Option<Moment>,
    sweep_at: Moment,
    max_streams: usize,
}

#[derive(Debug, Clone, Copy)]
struct KnownStream {
    last: u64,
    heard: Moment,
    /// The cause of the next gap: the last interruption of the feed since this stream was heard.
    since: GapCause,
}

impl Receiver {
    /// A receiver for a feed that is live from now on.
    pub fn new(now: Moment) -> Self {
        Self {
            live_since: now,
            streams: BTreeMap::new(),
            forgotten: None,
            sweep_at: now + SWEEP_EVERY,
            max_streams: MAX_RECEIVED_STREAMS,
        }
    }

    /// Counts a frame that has no cursor, and returns what to do with it.
    #[must_use]
    pub fn accept(&mut self, now: Moment, frame: &Frame) -> Receipt {
        // A message from a channel of the store, where messages have no numbers (U22).
        if frame.stream == 0 {
            return Receipt::Deliver;
        }
        let stream = (frame.instance, frame.stream);
        let (missing, cause) = match self.streams.get_mut(&stream) {
            Some(known) => match Self::count(known, now, frame) {
                Some(found) => found,
                None => return Receipt::Nothing,
            },
            None => (self.begin(now, frame), GapCause::Lost),
        };
        if now >= self.sweep_at {
            self.sweep(now);
        }
        let gap = (missing != Some(0)).then(|| gap(frame, missing, cause));
        match (frame.kind, gap) {
            (FrameKind::Message, None) => Receipt::Deliver,
            (FrameKind::Message, Some(gap)) => Receipt::DeliverAfter(gap),
            (FrameKind::Beacon, None) => Receipt::Nothing,
            (FrameKind::Beacon, Some(gap)) => Receipt::Missing(gap),
        }
    }

    /// The feed is live again after a disconnect. Report the returned gap now, because whole
    /// streams may have begun and ended meanwhile. The missing frames of known streams are reported
    /// with their next frame.
    #[must_use]
    pub fn connected(&mut self, now: Moment) -> Gap {
        self.live_since = now;
        self.dropped(Gap::new(GapCause::Disconnected))
    }

    /// The feed reports missing frames. Report the returned gap now. It has no size: the missing
    /// frames are counted per stream with the next frame, and must not be counted twice.
    #[must_use]
    pub fn dropped(&mut self, gap: Gap) -> Gap {
        for known in self.streams.values_mut() {
            known.since = gap.cause;
        }
        Gap {
            missing: None,
            ..gap
        }
    }

    /// The number of streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// How many frames of a known stream are missing before this one. `None` if the frame is not
    /// new.
    fn count(
        known: &mut KnownStream,
        now: Moment,
        frame: &Frame,
    ) -> Option<(Option<u64>, GapCause)> {
        known.heard = now;
        let unseen = frame.sequence.checked_sub(known.last).filter(|n| *n > 0);
        // A beacon with a known number still shows that nothing was lost in a disconnect.
        let cause = std::mem::replace(&mut known.since, GapCause::Lost);
        let unseen = unseen?;
        known.last = frame.sequence;
        Some((Some(unseen - own_number(frame)), cause))
    }

    /// How many frames of an unknown stream are missing before this one.
    fn begin(&mut self, now: Moment, frame: &Frame) -> Option<u64> {
        if self.streams.len() >= self.max_streams {
            self.forget_some();
        }
        let known = KnownStream {
            last: frame.sequence,
            heard: now,
            since: GapCause::Lost,
        };
        self.streams.insert((frame.instance, frame.stream), known);
        let missing = frame.sequence.saturating_sub(own_number(frame));
        // Clocks drift, and the frame took some time to arrive.
        let drift = frame.age.saturating_mul(2) / RATE;
        let earliest = now - frame.age - drift - SLOWEST;
        let latest = now - frame.age.saturating_sub(drift);
        if missing > 0 && self.forgotten.is_some_and(|heard| earliest <= heard) {
            return None;
        }
        // In doubt the stream counts as young. At worst, messages that were sent just before the
        // feed was live are reported as missing. A loss is never ignored.
        if latest < self.live_since {
            return Some(0);
        }
        Some(missing)
    }

    /// Forgets the streams that were silent for longest, an eighth of all at once, so that the
    /// search costs little per frame even if every frame is of a new stream.
    fn forget_some(&mut self) {
        let streams = self.streams.iter();
        let mut silent: Vec<_> = streams.map(|(id, known)| (known.heard, *id)).collect();
        silent.sort_unstable();
        silent.truncate((self.max_streams / 8).max(1));
        for (_, stream) in silent {
            self.forget(stream);
        }
    }

    fn sweep(&mut self, now: Moment) {
        self.sweep_at = now + SWEEP_EVERY;
        let streams = self.streams.iter();
        let idle = streams.filter(|(_, known)| now.since(known.heard) >= IDLE);
        for stream in idle.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.forget(stream);
        }
    }

    fn forget(&mut self, stream: (Instance, u64)) {
        let heard = self.streams.remove(&stream).map(|known| known.heard);
        self.forgotten = self.forgotten.max(heard);
    }

    #[cfg(test)]
    pub(super) fn with_max_streams(mut self, max_streams: usize) -> Self {
        self.max_streams = max_streams;
        self
    }
}

/// A message has a number of its own, and a beacon repeats the last one.
fn own_number(frame: &Frame) -> u64 {
    match frame.kind {
        FrameKind::Message => 1,
        FrameKind::Beacon => 0,
    }
}

fn gap(frame: &Frame, missing: Option<u64>, cause: GapCause) -> Gap {
    Gap {
        topic: Some(frame.topic.clone()),
        origin: Some(frame.origin.clone()),
        missing,
        ..Gap::new(cause)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::names::MemberId;
    use crate::topic::Topic;

    fn at(secs: u64) -> Moment {
        Moment::ZERO + Duration::from_secs(secs)
    }

    /// A message of a stream that began at `began`. It arrives when it is sent.
    fn message(began: u64, now: u64, sequence: u64) -> Frame {
        let instance = Instance::from_bytes([1; 16]);
        let frame = Frame::new(Topic::new("t"), MemberId::from("a"), instance, Bytes::new());
        Frame {
            age: at(now).since(at(began)),
            sequence,
            ..frame
        }
    }

    fn beacon(began: u64, now: u64, sequence: u64) -> Frame {
        Frame {
            kind: FrameKind::Beacon,
            ..message(began, now, sequence)
        }
    }

    fn of_stream(stream: u64, frame: Frame) -> Frame {
        Frame { stream, ..frame }
    }

    fn missing(count: impl Into<Option<u64>>, cause: GapCause) -> Gap {
        gap(&message(0, 0, 1), count.into(), cause)
    }

    fn lost(count: u64) -> Gap {
        missing(count, GapCause::Lost)
    }

    /// A receiver whose feed is live since second 10.
    fn receiver() -> Receiver {
        Receiver::new(at(10))
    }

    /// Passes on a message that is to be delivered.
    fn receive(receiver: &mut Receiver, now: Moment, frame: &Frame) {
        assert_eq!(receiver.accept(now, frame), Receipt::Deliver);
    }

    #[test]
    fn messages_in_order_are_delivered_and_one_that_is_missing_is_reported() {
        let mut receiver = receiver();
        let mut accept = |sequence| receiver.accept(at(20), &message(20, 20, sequence));
        assert_eq!(accept(1), Receipt::Deliver);
        assert_eq!(accept(2), Receipt::Deliver);
        assert_eq!(accept(5), Receipt::DeliverAfter(lost(2)));
        assert_eq!(accept(6), Receipt::Deliver);
    }

    /// U2.
    #[test]
    fn a_message_that_comes_twice_or_late_is_dropped() {
        let mut receiver = receiver();
        let mut accept = |sequence| receiver.accept(at(20), &message(20, 20, sequence));
        assert_eq!(accept(1), Receipt::Deliver);
        assert_eq!(accept(1), Receipt::Nothing);
        assert_eq!(accept(3), Receipt::DeliverAfter(lost(1)));
        assert_eq!(accept(2), Receipt::Nothing);
    }

    /// U3.
    #[test]
    fn a_beacon_shows_a_lost_tail_once() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        assert_eq!(
            receiver.accept(at(21), &beacon(20, 21, 1)),
            Receipt::Nothing
        );
        assert_eq!(
            receiver.accept(at(25), &beacon(20, 25, 4)),
            Receipt::Missing(lost(3))
        );
        assert_eq!(
            receiver.accept(at(26), &beacon(20, 26, 4)),
            Receipt::Nothing
        );
        assert_eq!(
            receiver.accept(at(27), &message(20, 27, 5)),
            Receipt::Deliver
        );
    }

    /// U4.
    #[test]
    fn what_a_stream_sent_before_we_were_live_is_not_missed() {
        let mut receiver = receiver();
        assert_eq!(
            receiver.accept(at(20), &message(9, 20, 7)),
            Receipt::Deliver
        );
        assert_eq!(
            receiver.accept(at(20), &message(9, 20, 9)),
            Receipt::DeliverAfter(lost(1))
        );
        let mut fresh = self::receiver();
        assert_eq!(fresh.accept(at(20), &beacon(9, 20, 7)), Receipt::Nothing);
        assert_eq!(fresh.accept(at(20), &message(9, 20, 8)), Receipt::Deliver);
    }

    /// U4.
    #[test]
    fn a_stream_that_began_while_we_were_live_must_start_at_one() {
        assert_eq!(
            receiver().accept(at(20), &message(10, 20, 3)),
            Receipt::DeliverAfter(lost(2))
        );
        assert_eq!(
            receiver().accept(at(20), &beacon(15, 20, 3)),
            Receipt::Missing(lost(3))
        );
    }

    /// A-RATE: an age measured by a fast clock does not hide loss.
    #[test]
    fn drift_of_the_clocks_never_makes_loss_look_like_the_past() {
        let frame = message(10, 10, 3);
        let frame = Frame {
            age: Duration::from_millis(10_010),
            ..frame
        };
        assert_eq!(
            receiver().accept(at(20), &frame),
            Receipt::DeliverAfter(lost(2))
        );
    }

    /// U4.
    #[test]
    fn after_a_cut_each_known_stream_tells_what_it_lost_and_one_gap_stands_for_the_rest() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(20), &of_stream(2, message(20, 20, 1)));
        assert_eq!(receiver.connected(at(30)), Gap::new(GapCause::Disconnected));
        assert_eq!(
            receiver.accept(at(31), &message(20, 31, 4)),
            Receipt::DeliverAfter(missing(2, GapCause::Disconnected))
        );
        // The next loss of the stream has another cause.
        assert_eq!(
            receiver.accept(at(31), &message(20, 31, 6)),
            Receipt::DeliverAfter(lost(1))
        );
        // The other stream lost nothing in the disconnect.
        assert_eq!(
            receiver.accept(at(31), &of_stream(2, beacon(20, 31, 1))),
            Receipt::Nothing
        );
        // A stream that began during the disconnect is covered by the gap of unknown size. One that
        // began later must start at 1.
        assert_eq!(
            receiver.accept(at(40), &of_stream(3, message(25, 40, 5))),
            Receipt::Deliver
        );
        assert_eq!(
            receiver.accept(at(40), &of_stream(4, message(31, 40, 5))),
            Receipt::DeliverAfter(lost(4))
        );
    }

    /// U8: the number of missing messages is reported once, not twice.
    #[test]
    fn what_the_feed_itself_dropped_is_counted_by_the_sequences() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        let mut dropped = Gap::new(GapCause::Slow);
        dropped.missing = Some(3);
        assert_eq!(receiver.dropped(dropped), Gap::new(GapCause::Slow));
        assert_eq!(
            receiver.accept(at(20), &message(20, 20, 5)),
            Receipt::DeliverAfter(missing(3, GapCause::Slow))
        );
    }

    /// U3: the number of streams is bounded. The return of a forgotten stream is reported neither
    /// as a loss of a certain size nor as no loss.
    #[test]
    fn a_stream_that_was_forgotten_comes_back_with_a_gap_of_unknown_size() {
        let mut receiver = receiver().with_max_streams(2);
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(21), &of_stream(2, message(21, 21, 1)));
        receive(&mut receiver, at(22), &of_stream(3, message(22, 22, 1)));
        assert_eq!(receiver.streams(), 2);
        assert_eq!(
            receiver.accept(at(23), &message(20, 23, 2)),
            Receipt::DeliverAfter(missing(None, GapCause::Lost))
        );
        // A stream that cannot have been forgotten is counted exactly.
        assert_eq!(
            receiver.accept(at(99), &of_stream(4, message(98, 99, 3))),
            Receipt::DeliverAfter(lost(2))
        );
        assert_eq!(receiver.streams(), 2);
    }

    /// U3: a delayed frame makes its stream look younger than the forgotten ones.
    #[test]
    fn a_late_frame_of_a_forgotten_stream_is_not_counted_from_one() {
        let mut receiver = receiver().with_max_streams(1);
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(21), &of_stream(2, message(21, 21, 1)));
        // Sent at 22, it takes 50 seconds to arrive.
        assert_eq!(
            receiver.accept(at(72), &message(20, 22, 2)),
            Receipt::DeliverAfter(missing(None, GapCause::Lost))
        );
    }

    /// U3.
    #[test]
    fn a_stream_silent_for_ten_minutes_is_forgotten() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(619), &of_stream(2, message(619, 619, 1)));
        assert_eq!(receiver.streams(), 2);
        receive(&mut receiver, at(680), &of_stream(2, message(619, 680, 2)));
        assert_eq!(receiver.streams(), 1);
    }

    #[test]
    fn numbers_at_the_very_end_do_not_overflow() {
        let mut receiver = receiver();
        let frame = message(20, 20, u64::MAX);
        let first = receiver.accept(at(20), &frame);
        assert_eq!(first, Receipt::DeliverAfter(lost(u64::MAX - 1)));
        assert_eq!(receiver.accept(at(20), &frame), Receipt::Nothing);
        // A frame of a broken publisher.
        let ancient = Frame {
            age: Duration::MAX,
            ..message(20, 20, 2)
        };
        let ancient = of_stream(3, ancient);
        assert_eq!(receiver.accept(at(20), &ancient), Receipt::Deliver);
        let zero = of_stream(2, message(20, 20, 0));
        assert_eq!(receiver.accept(at(20), &zero), Receipt::Deliver);
    }
}
