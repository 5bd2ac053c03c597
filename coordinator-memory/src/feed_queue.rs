//! The queue of one subscription, with a limit on its size.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{FeedEvent, Frame, Gap, GapCause, Instance};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// A queue that was read to its end keeps room for this many events, and frees the rest.
const IDLE_CAPACITY: usize = 4_096;

/// The frames and events that wait for one subscriber.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    limits: Limits,
    state: Mutex<QueueState>,
    changed: Notify,
}

/// The largest size of a queue. When it is reached, new frames are dropped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) frames: usize,
    /// The payload bytes. The batch that reaches this limit is still accepted as a whole.
    pub(crate) bytes: usize,
}

#[derive(Debug, Default)]
struct QueueState {
    /// Events that can be read now.
    ready: VecDeque<FeedEvent>,
    /// Delayed frames, by their time of arrival, and then in the order of sending.
    in_transit: BTreeMap<(Instant, u64), Frame>,
    sent: u64,
    /// The last time of arrival for each publisher with delayed frames. Later frames arrive no
    /// earlier, so that delays do not reorder a stream.
    last_arrival: BTreeMap<Instance, Instant>,
    /// The size of all frames, ready or in transit.
    frames: usize,
    bytes: usize,
    /// How many frames were dropped since the last reported gap.
    missed: u64,
    disconnected: bool,
    closed: bool,
}

impl FeedQueue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Adds the frames of one batch, each with its delay. Frames that do not fit are reported as a
    /// gap. With `may_overtake`, a frame may arrive before earlier ones of the same publisher.
    pub(crate) fn push(&self, batch: &[(&Frame, Duration)], may_overtake: bool) {
        let mut state = self.state.lock();
        if state.disconnected || batch.is_empty() {
            return;
        }
        let now = Instant::now();
        state.deliver_due(now);
        let room = if state.bytes < self.limits.bytes {
            self.limits.frames.saturating_sub(state.frames)
        } else {
            0
        };
        for (frame, delay) in batch.iter().take(room) {
            let mut arrival = now + *delay;
            if !may_overtake {
                arrival = state.keep_order(frame.instance, arrival, now);
            }
            state.add((*frame).clone(), arrival, now);
        }
        state.missed += batch.len().saturating_sub(room) as u64;
        if room == 0 && !state.in_transit.is_empty() {
            // The next arrival wakes the reader. If it woke now, it would read the gap first.
            return;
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
            state.ready.push_back(FeedEvent::Connected);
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

    /// Waits for the next event. Returns `None` if the feed has ended. Cancel safe.
    pub(crate) async fn next(&self) -> Option<FeedEvent> {
        loop {
            let next_arrival = {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }
                if let Some(event) = state.pop() {
                    return Some(event);
                }
                state.in_transit.keys().next().map(|(arrival, _)| *arrival)
            };
            match next_arrival {
                None => self.changed.notified().await,
                Some(arrival) => tokio::select! {
                    biased;
                    () = self.changed.notified() => {}
                    () = sleep_until(arrival) => {}
                },
            }
        }
    }
}

impl QueueState {
    /// The time of arrival of a publisher's frame: not before the frames that it sent earlier.
    fn keep_order(&mut self, publisher: Instance, arrival: Instant, now: Instant) -> Instant {
        let last = self.last_arrival.get(&publisher);
        let arrival = last.map_or(arrival, |last| arrival.max(*last));
        if arrival > now {
            self.last_arrival.insert(publisher, arrival);
        }
        arrival
    }

    fn add(&mut self, frame: Frame, arrival: Instant, now: Instant) {
        self.push_gap();
        self.frames += 1;
        self.bytes += frame.payload.len();
        if arrival <= now {
            self.push_frame(frame);
        } else {
            self.sent += 1;
            self.in_transit.insert((arrival, self.sent), frame);
        }
    }

    fn pop(&mut self) -> Option<FeedEvent> {
        if self.ready.is_empty() {
            self.ready.shrink_to(IDLE_CAPACITY);
            self.deliver_due(Instant::now());
        }
        let event = self.ready.pop_front().or_else(|| self.take_gap())?;
        if let FeedEvent::Frame { frame, .. } = &event {
            self.free_room_of(frame);
        }
        Some(event)
    }

    /// Makes the delayed frames that have arrived readable.
    fn deliver_due(&mut self, now: Instant) {
        while let Some(first) = self.in_transit.first_entry()
            && first.key().0 <= now
        {
            let frame = first.remove();
            self.push_frame(frame);
        }
        self.last_arrival.retain(|_, last| *last > now);
    }

    fn disconnect(&mut self) {
        for frame in std::mem::take(&mut self.in_transit).values() {
            self.free_room_of(frame);
        }
        self.last_arrival.clear();
        // An unread `Connected` at the end of the queue is removed instead of adding a
        // `Disconnected`. So the queue stays bounded, however often the link breaks.
        if self.ready.back() == Some(&FeedEvent::Connected) {
            self.ready.pop_back();
        } else {
            self.push_gap();
            self.ready.push_back(FeedEvent::Disconnected);
        }
    }

    fn free_room_of(&mut self, frame: &Frame) {
        self.frames -= 1;
        self.bytes -= frame.payload.len();
    }

    fn push_frame(&mut self, frame: Frame) {
        let cursor = None;
        self.ready.push_back(FeedEvent::Frame { frame, cursor });
    }

    fn push_gap(&mut self) {
        if let Some(gap) = self.take_gap() {
            self.ready.push_back(gap);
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
}
