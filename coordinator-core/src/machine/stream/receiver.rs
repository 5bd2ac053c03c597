//! Detects gaps in the sequence numbers of incoming frames.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bus::{Frame, FrameKind, Gap, GapCause};
use crate::numbers::Instance;
use crate::time::Moment;
use crate::trust::RATE;

/// The maximum number of streams a receiver tracks. The least recently active are evicted first
/// (U3).
pub const MAX_RECEIVED_STREAMS: usize = 10_000;

/// How long a stream can be idle before it is evicted (U3).
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The assumed maximum delivery delay. Used only to decide whether a stream may have been evicted.
const MAX_DELAY: Duration = Duration::from_mins(1);

/// The interval at which idle streams are removed.
const SWEEP_EVERY: Duration = Duration::from_mins(1);

/// What to do with a received frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// Deliver the message, which is the next in its stream.
    Deliver,
    /// Report the gap, then deliver the message.
    DeliverAfter(Gap),
    /// Report the gap that a beacon revealed.
    Missing(Gap),
    /// Ignore the frame. It is a redundant beacon, a duplicate, or a late message already reported
    /// as lost. Late messages are dropped to preserve ordering (U2).
    Nothing,
}

/// Detects missing frames for one topic of a feed (U2 to U4).
#[derive(Debug, Clone)]
pub struct Receiver {
    /// When the feed became live. We expect to receive every frame sent after this time.
    live_since: Moment,
    streams: BTreeMap<StreamId, KnownStream>,
    /// The time of the most recent activity on any evicted stream.
    last_evicted_activity: Option<Moment>,
    sweep_at: Moment,
    max_streams: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StreamId {
    instance: Instance,
    number: u64,
}

impl StreamId {
    fn of(frame: &Frame) -> Self {
        Self { instance: frame.instance, number: frame.stream }
    }
}

#[derive(Debug, Clone, Copy)]
struct KnownStream {
    last_sequence: u64,
    received_at: Moment,
    /// The cause to report for the next gap, based on the feed's latest interruption.
    gap_cause: GapCause,
}

impl Receiver {
    /// Creates a receiver for a feed that became live at `now`.
    pub fn new(now: Moment) -> Self {
        Self {
            live_since: now,
            streams: BTreeMap::new(),
            last_evicted_activity: None,
            sweep_at: now + SWEEP_EVERY,
            max_streams: MAX_RECEIVED_STREAMS,
        }
    }

    /// Checks a frame that has no cursor, and returns what to do with it.
    #[must_use]
    pub fn accept(&mut self, now: Moment, frame: &Frame) -> Receipt {
        // Messages on native channels have no sequence numbers (U22).
        if frame.stream == 0 {
            return Receipt::Deliver;
        }
        let id = StreamId::of(frame);
        let (missing, cause) = match self.streams.get_mut(&id) {
            Some(stream) => match Self::advance(stream, now, frame) {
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

    /// Handles a reconnect. The caller must report the returned gap immediately, because entire
    /// streams may have been missed. Losses in a known stream are reported when its next frame
    /// arrives.
    #[must_use]
    pub fn connected(&mut self, now: Moment) -> Gap {
        self.live_since = now;
        self.dropped(Gap::new(GapCause::Disconnected))
    }

    /// Handles a gap reported by the feed. The caller must report the returned gap immediately. The
    /// gap's size is cleared to avoid double counting, because each stream's losses are reported
    /// when its next frame arrives.
    #[must_use]
    pub fn dropped(&mut self, gap: Gap) -> Gap {
        for stream in self.streams.values_mut() {
            stream.gap_cause = gap.cause;
        }
        Gap { missing: None, ..gap }
    }

    /// Returns the number of tracked streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Advances a known stream to `frame`. Returns how many frames are missing before it and why,
    /// or `None` if the frame isn't new.
    fn advance(
        stream: &mut KnownStream,
        now: Moment,
        frame: &Frame,
    ) -> Option<(Option<u64>, GapCause)> {
        stream.received_at = now;
        let unseen = frame.sequence.checked_sub(stream.last_sequence).filter(|n| *n > 0);
        // Even a redundant beacon proves that no messages were lost during the interruption.
        let cause = std::mem::replace(&mut stream.gap_cause, GapCause::Lost);
        let unseen = unseen?;
        stream.last_sequence = frame.sequence;
        Some((Some(unseen - sequences_consumed(frame)), cause))
    }

    /// Starts tracking a stream and returns how many earlier frames are missing, if known.
    fn begin(&mut self, now: Moment, frame: &Frame) -> Option<u64> {
        if self.streams.len() >= self.max_streams {
            self.evict_oldest();
        }
        let stream = KnownStream {
            last_sequence: frame.sequence,
            received_at: now,
            gap_cause: GapCause::Lost,
        };
        self.streams.insert(StreamId::of(frame), stream);
        let missing = frame.sequence.saturating_sub(sequences_consumed(frame));

        // Bound the stream's start time, allowing for clock drift and delivery delay.
        let drift = frame.age.saturating_mul(2) / RATE;
        let earliest = now - frame.age - drift - MAX_DELAY;
        let latest = now - frame.age.saturating_sub(drift);
        let may_have_been_evicted =
            self.last_evicted_activity.is_some_and(|received_at| earliest <= received_at);
        if missing > 0 && may_have_been_evicted {
            return None;
        }
        // When in doubt, assume that the stream started after we subscribed. Messages sent just
        // before we subscribed may then be reported as missing, but a loss is never hidden.
        if latest < self.live_since {
            return Some(0);
        }
        Some(missing)
    }

    /// Evicts the least recently active 1/8 of the streams. Batching amortizes the scan, even if
    /// every frame starts a new stream.
    fn evict_oldest(&mut self) {
        let mut oldest: Vec<_> =
            self.streams.iter().map(|(id, stream)| (stream.received_at, *id)).collect();
        oldest.sort_unstable();
        oldest.truncate((self.max_streams / 8).max(1));
        for (_, id) in oldest {
            self.forget(id);
        }
    }

    fn sweep(&mut self, now: Moment) {
        self.sweep_at = now + SWEEP_EVERY;
        let idle: Vec<_> = self
            .streams
            .iter()
            .filter(|(_, stream)| now.since(stream.received_at) >= IDLE_TIMEOUT)
            .map(|(id, _)| *id)
            .collect();
        for id in idle {
            self.forget(id);
        }
    }

    fn forget(&mut self, id: StreamId) {
        let received_at = self.streams.remove(&id).map(|stream| stream.received_at);
        self.last_evicted_activity = self.last_evicted_activity.max(received_at);
    }

    #[cfg(test)]
    pub(super) fn with_max_streams(mut self, max_streams: usize) -> Self {
        self.max_streams = max_streams;
        self
    }
}

/// Returns how many sequence numbers the frame consumes.
fn sequences_consumed(frame: &Frame) -> u64 {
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

    /// Builds a message with no delivery delay for a stream that started at `began`.
    fn message(began: u64, now: u64, sequence: u64) -> Frame {
        let instance = Instance::from_bytes([1; 16]);
        let frame = Frame::new(Topic::new("t"), MemberId::from("a"), instance, Bytes::new());
        Frame { age: at(now).since(at(began)), sequence, ..frame }
    }

    fn beacon(began: u64, now: u64, sequence: u64) -> Frame {
        Frame { kind: FrameKind::Beacon, ..message(began, now, sequence) }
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

    /// Creates a receiver whose feed became live at 10 s.
    fn receiver() -> Receiver {
        Receiver::new(at(10))
    }

    /// Asserts that the frame is delivered without a gap.
    fn receive(receiver: &mut Receiver, now: Moment, frame: &Frame) {
        assert_eq!(receiver.accept(now, frame), Receipt::Deliver);
    }

    #[test]
    fn messages_are_delivered_in_order_and_gaps_are_reported() {
        let mut receiver = receiver();
        let mut accept = |sequence| receiver.accept(at(20), &message(20, 20, sequence));
        assert_eq!(accept(1), Receipt::Deliver);
        assert_eq!(accept(2), Receipt::Deliver);
        assert_eq!(accept(5), Receipt::DeliverAfter(lost(2)));
        assert_eq!(accept(6), Receipt::Deliver);
    }

    /// U2.
    #[test]
    fn duplicate_and_late_messages_are_dropped() {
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
        assert_eq!(receiver.accept(at(21), &beacon(20, 21, 1)), Receipt::Nothing);
        assert_eq!(receiver.accept(at(25), &beacon(20, 25, 4)), Receipt::Missing(lost(3)));
        assert_eq!(receiver.accept(at(26), &beacon(20, 26, 4)), Receipt::Nothing);
        assert_eq!(receiver.accept(at(27), &message(20, 27, 5)), Receipt::Deliver);
    }

    /// U4.
    #[test]
    fn messages_sent_before_subscribing_are_not_a_gap() {
        let mut receiver = receiver();
        assert_eq!(receiver.accept(at(20), &message(9, 20, 7)), Receipt::Deliver);
        assert_eq!(receiver.accept(at(20), &message(9, 20, 9)), Receipt::DeliverAfter(lost(1)));
        let mut fresh = self::receiver();
        assert_eq!(fresh.accept(at(20), &beacon(9, 20, 7)), Receipt::Nothing);
        assert_eq!(fresh.accept(at(20), &message(9, 20, 8)), Receipt::Deliver);
    }

    /// U4.
    #[test]
    fn a_stream_that_began_while_we_were_live_must_start_at_one() {
        assert_eq!(receiver().accept(at(20), &message(10, 20, 3)), Receipt::DeliverAfter(lost(2)));
        assert_eq!(receiver().accept(at(20), &beacon(15, 20, 3)), Receipt::Missing(lost(3)));
    }

    /// A-RATE: message loss is still detected if a fast clock overstates the stream's age.
    #[test]
    fn clock_drift_never_hides_a_loss() {
        let frame = message(10, 10, 3);
        let frame = Frame { age: Duration::from_millis(10_010), ..frame };
        assert_eq!(receiver().accept(at(20), &frame), Receipt::DeliverAfter(lost(2)));
    }

    /// U4.
    #[test]
    fn a_reconnect_reports_an_unsized_gap_then_exact_gaps_for_known_streams() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(20), &of_stream(2, message(20, 20, 1)));
        assert_eq!(receiver.connected(at(30)), Gap::new(GapCause::Disconnected));
        assert_eq!(
            receiver.accept(at(31), &message(20, 31, 4)),
            Receipt::DeliverAfter(missing(2, GapCause::Disconnected))
        );
        // A later loss is no longer attributed to the disconnect.
        assert_eq!(receiver.accept(at(31), &message(20, 31, 6)), Receipt::DeliverAfter(lost(1)));
        // The other stream didn't lose any messages during the disconnect.
        assert_eq!(receiver.accept(at(31), &of_stream(2, beacon(20, 31, 1))), Receipt::Nothing);
        // A stream that began during the disconnect is covered by the gap of unknown size. A stream
        // that began later must start at sequence number 1.
        assert_eq!(receiver.accept(at(40), &of_stream(3, message(25, 40, 5))), Receipt::Deliver);
        assert_eq!(
            receiver.accept(at(40), &of_stream(4, message(31, 40, 5))),
            Receipt::DeliverAfter(lost(4))
        );
    }

    /// U8: missing messages are counted only once.
    #[test]
    fn frames_dropped_by_the_feed_are_counted_once() {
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

    /// U3: after evicting a stream, the receiver can't tell how many of its messages were lost.
    #[test]
    fn an_evicted_stream_resumes_with_a_gap_of_unknown_size() {
        let mut receiver = receiver().with_max_streams(2);
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(21), &of_stream(2, message(21, 21, 1)));
        receive(&mut receiver, at(22), &of_stream(3, message(22, 22, 1)));
        assert_eq!(receiver.streams(), 2);
        assert_eq!(
            receiver.accept(at(23), &message(20, 23, 2)),
            Receipt::DeliverAfter(missing(None, GapCause::Lost))
        );
        // If a stream is too new to have been evicted, the gap size is exact.
        assert_eq!(
            receiver.accept(at(99), &of_stream(4, message(98, 99, 3))),
            Receipt::DeliverAfter(lost(2))
        );
        assert_eq!(receiver.streams(), 2);
    }

    /// U3: a delayed frame makes its stream look newer than it is.
    #[test]
    fn a_late_frame_from_an_evicted_stream_is_not_counted_from_one() {
        let mut receiver = receiver().with_max_streams(1);
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(21), &of_stream(2, message(21, 21, 1)));
        // The frame is sent at 22 s and takes 50 s to arrive.
        assert_eq!(
            receiver.accept(at(72), &message(20, 22, 2)),
            Receipt::DeliverAfter(missing(None, GapCause::Lost))
        );
    }

    /// U3.
    #[test]
    fn a_stream_idle_for_ten_minutes_is_evicted() {
        let mut receiver = receiver();
        receive(&mut receiver, at(20), &message(20, 20, 1));
        receive(&mut receiver, at(619), &of_stream(2, message(619, 619, 1)));
        assert_eq!(receiver.streams(), 2);
        receive(&mut receiver, at(680), &of_stream(2, message(619, 680, 2)));
        assert_eq!(receiver.streams(), 1);
    }

    #[test]
    fn extreme_values_do_not_overflow() {
        let mut receiver = receiver();
        let frame = message(20, 20, u64::MAX);
        let first = receiver.accept(at(20), &frame);
        assert_eq!(first, Receipt::DeliverAfter(lost(u64::MAX - 1)));
        assert_eq!(receiver.accept(at(20), &frame), Receipt::Nothing);
        // A frame from a buggy publisher.
        let ancient = Frame { age: Duration::MAX, ..message(20, 20, 2) };
        let ancient = of_stream(3, ancient);
        assert_eq!(receiver.accept(at(20), &ancient), Receipt::Deliver);
        let zero = of_stream(2, message(20, 20, 0));
        assert_eq!(receiver.accept(at(20), &zero), Receipt::Deliver);
    }
}
