//! The queue of one subscription, with a limit on its size.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::{FeedEvent, Frame, Gap, GapCause, Instance, Topic};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Identifies one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedId(pub(crate) u64);

/// The frames and events that wait for one subscriber.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    pub(crate) topics: BTreeSet<Topic>,
    limits: Limits,
    state: Mutex<QueueState>,
    pub(crate) changed: Notify,
}

/// The largest size of a queue. When it is reached, new frames are dropped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) frames: usize,
    pub(crate) bytes: usize,
}

#[derive(Debug, Default)]
struct QueueState {
    /// Items that can be read now.
    ready: VecDeque<Item>,
    /// Delayed frames, by their time of arrival.
    in_transit: BTreeMap<(Instant, u64), FrameSlice>,
    arrivals: u64,
    /// The last time of arrival for each publisher. Later frames arrive no earlier, so that delays
    /// do not reorder a stream.
    last_arrival: BTreeMap<Instance, Instant>,
    frames: usize,
    bytes: usize,
    /// How many frames were dropped since the last reported gap.
    missed: u64,
    disconnected: bool,
    closed: bool,
}

#[derive(Debug)]
enum Item {
    Frames(FrameSlice),
    Event(FeedEvent),
}

/// Frames of one `publish`. The subscribers share the batch, and each has a range of it.
#[derive(Debug, Clone)]
pub(crate) struct FrameSlice {
    frames: Arc<[Frame]>,
    /// The range of the batch that is still to be read.
    from: usize,
    to: usize,
    /// Whether the subscriber gets every frame in the range. If not, its topics decide.
    unfiltered: bool,
    count: usize,
    bytes: usize,
}

impl FrameSlice {
    /// All frames of a batch whose topics the subscriber wants without exception.
    pub(crate) fn all(frames: Arc<[Frame]>, bytes: usize) -> Self {
        Self {
            from: 0,
            to: frames.len(),
            unfiltered: true,
            count: frames.len(),
            bytes,
            frames,
        }
    }

    /// The frames of a batch that have one of these topics.
    pub(crate) fn matching(frames: Arc<[Frame]>, topics: &BTreeSet<Topic>) -> Self {
        let wanted = || frames.iter().filter(|frame| topics.contains(&frame.topic));
        let (count, bytes) = (wanted().count(), wanted().map(payload_bytes).sum());
        Self {
            unfiltered: false,
            count,
            ..Self::all(frames, bytes)
        }
    }

    /// One frame of a batch.
    pub(crate) fn single(frames: Arc<[Frame]>, index: usize) -> Self {
        Self {
            from: index,
            to: index + 1,
            unfiltered: true,
            count: 1,
            bytes: frames.get(index).map_or(0, payload_bytes),
            frames,
        }
    }

    /// Takes the next frame for this subscriber.
    pub(crate) fn next(&mut self, topics: &BTreeSet<Topic>) -> Option<Frame> {
        while self.from < self.to {
            let frame = self.frames.get(self.from)?;
            self.from += 1;
            if self.unfiltered || topics.contains(&frame.topic) {
                return Some(frame.clone());
            }
        }
        None
    }

    /// Keeps the first `count` frames for this subscriber, and drops the rest.
    fn truncate(&mut self, count: usize, topics: &BTreeSet<Topic>) {
        let mut rest = self.clone();
        let kept = std::iter::from_fn(|| rest.next(topics)).take(count);
        self.bytes = kept.map(|frame| payload_bytes(&frame)).sum();
        self.to = rest.from;
        self.count = count;
    }
}

/// The size of a frame, as the byte limit of a queue counts it.
pub(crate) fn payload_bytes(frame: &Frame) -> usize {
    frame.payload.len()
}

/// When a delayed slice arrives.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) at: Instant,
    /// Whether it may overtake earlier frames of the same publisher.
    pub(crate) may_overtake: bool,
}

impl FeedQueue {
    pub(crate) fn new(topics: BTreeSet<Topic>, limits: Limits) -> Self {
        Self {
            topics,
            limits,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Adds frames that arrive at once. Only for a bus without faults, where no earlier frame can
    /// be delayed.
    pub(crate) fn push(&self, slice: FrameSlice) {
        let mut state = self.state.lock();
        if state.disconnected {
            return;
        }
        if let Some(slice) = state.trim_to_limits(slice, self) {
            state.ready.push_back(Item::Frames(slice));
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Adds frames that arrive later.
    pub(crate) fn push_delayed(&self, slice: FrameSlice, arrival: Arrival) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.deliver_due(now);
        if state.disconnected {
            return;
        }
        let Some(publisher) = slice.frames.get(slice.from).map(|frame| frame.instance) else {
            return;
        };
        let Some(slice) = state.trim_to_limits(slice, self) else {
            return;
        };
        let at = state.arrival_time(publisher, arrival, now);
        if at <= now {
            state.ready.push_back(Item::Frames(slice));
        } else {
            state.arrivals += 1;
            let order = state.arrivals;
            state.in_transit.insert((at, order), slice);
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Notes that the connection was made or broken. A break loses all delayed frames.
    pub(crate) fn set_connected(&self, connected: bool) {
        let mut state = self.state.lock();
        state.deliver_due(Instant::now());
        if state.disconnected != connected {
            return;
        }
        state.disconnected = !connected;
        if connected {
            state.ready.push_back(Item::Event(FeedEvent::Connected));
        } else {
            state.disconnect();
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Ends the feed.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_one();
    }

    pub(crate) fn next(&self) -> NextItem {
        let mut state = self.state.lock();
        if state.closed {
            return NextItem::Closed;
        }
        state.deliver_due(Instant::now());
        match state.ready.pop_front() {
            Some(Item::Frames(slice)) => {
                state.frames -= slice.count;
                state.bytes -= slice.bytes;
                NextItem::Frames(slice)
            }
            Some(Item::Event(event)) => NextItem::Event(event),
            None => match state.take_gap() {
                Some(gap) => NextItem::Event(gap),
                None => NextItem::Wait(state.in_transit.keys().next().map(|(at, _)| *at)),
            },
        }
    }
}

impl QueueState {
    /// Cuts a slice down to the free room, and counts its size. Dropped frames are reported as a
    /// gap.
    fn trim_to_limits(&mut self, mut slice: FrameSlice, queue: &FeedQueue) -> Option<FrameSlice> {
        let Limits { frames, bytes } = queue.limits;
        let room = frames.saturating_sub(self.frames);
        if self.bytes >= bytes || room == 0 {
            self.missed += slice.count as u64;
            return None;
        }
        if slice.count > room {
            self.push_gap();
            self.missed = (slice.count - room) as u64;
            slice.truncate(room, &queue.topics);
        } else if slice.count > 0 {
            self.push_gap();
        }
        self.frames += slice.count;
        self.bytes += slice.bytes;
        (slice.count > 0).then_some(slice)
    }

    fn push_gap(&mut self) {
        if let Some(gap) = self.take_gap() {
            self.ready.push_back(Item::Event(gap));
        }
    }

    fn take_gap(&mut self) -> Option<FeedEvent> {
        let missed = std::mem::take(&mut self.missed);
        (missed > 0).then(|| {
            let mut gap = Gap::new(GapCause::Slow);
            gap.missing = Some(missed);
            FeedEvent::Gap(gap)
        })
    }

    /// The time of arrival of a publisher's frames: not before the frames that it sent earlier.
    fn arrival_time(&mut self, publisher: Instance, arrival: Arrival, now: Instant) -> Instant {
        if arrival.may_overtake {
            return arrival.at;
        }
        self.last_arrival.retain(|_, last| *last > now);
        let last = self.last_arrival.entry(publisher).or_insert(arrival.at);
        *last = arrival.at.max(*last);
        *last
    }

    /// Moves delayed items that have arrived to the readable ones.
    fn deliver_due(&mut self, now: Instant) {
        while let Some(first) = self.in_transit.first_entry()
            && first.key().0 <= now
        {
            self.ready.push_back(Item::Frames(first.remove()));
        }
    }

    fn disconnect(&mut self) {
        for slice in std::mem::take(&mut self.in_transit).into_values() {
            self.frames -= slice.count;
            self.bytes -= slice.bytes;
        }
        self.last_arrival.clear();
        // An unread `Connected` at the end of the queue is removed instead of adding a
        // `Disconnected`. So the queue stays bounded, however often the link breaks.
        if matches!(self.ready.back(), Some(Item::Event(FeedEvent::Connected))) {
            self.ready.pop_back();
        } else {
            self.push_gap();
            self.ready.push_back(Item::Event(FeedEvent::Disconnected));
        }
    }
}

/// The next item of a queue.
pub(crate) enum NextItem {
    Frames(FrameSlice),
    Event(FeedEvent),
    /// The queue is empty. The next delayed item arrives at this time, if there is one.
    Wait(Option<Instant>),
    Closed,
}
