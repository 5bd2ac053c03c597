//! The bounded queue behind each subscription.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{FeedEvent, Frame, Gap, GapCause, Instance};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// A drained queue shrinks to this capacity.
const IDLE_CAPACITY: usize = 4_096;

/// Buffers frames and events for one subscriber.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    limits: Limits,
    state: Mutex<QueueState>,
    changed: Notify,
}

/// Queue size limits. New frames are dropped once either is reached.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) frames: usize,
    /// Total payload size. The batch that crosses this limit is still accepted in full.
    pub(crate) bytes: usize,
}

#[derive(Debug, Default)]
struct QueueState {
    /// Events that can be read now.
    ready: VecDeque<FeedEvent>,
    /// Delayed frames, ordered by arrival time and then by send order.
    in_transit: BTreeMap<(Instant, u64), Frame>,
    sent: u64,
    /// The latest arrival time for each publisher with delayed frames. Prevents delays from
    /// reordering a stream.
    last_arrival: BTreeMap<Instance, Instant>,
    /// The number and total size of queued frames, including those in transit.
    frames: usize,
    bytes: usize,
    /// How many frames were dropped since the last reported gap.
    missed: u64,
    disconnected: bool,
    closed: bool,
}

impl FeedQueue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, state: Mutex::default(), changed: Notify::new() }
    }

    /// Queues a batch of frames with their delays. Frames that don't fit are reported as a gap. If
    /// `may_overtake` is set, frames from the same publisher may be reordered.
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
            // Let the next delayed frame wake the reader. Otherwise, the reader would see the gap
            // ahead of earlier frames.
            return;
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Records a disconnect or reconnect. Disconnecting drops all frames in transit.
    pub(crate) fn set_connected(&self, connected: bool) {
        let mut state = self.state.lock();
        state.deliver_due(Instant::now());
        let was_connected = !state.disconnected;
        if connected == was_connected {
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

    pub(crate) fn is_connected(&self) -> bool {
        !self.state.lock().disconnected
    }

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
    /// Postpones `arrival` if necessary to keep the publisher's frames in order.
    fn keep_order(&mut self, publisher: Instance, arrival: Instant, now: Instant) -> Instant {
        let arrival = self.last_arrival.get(&publisher).map_or(arrival, |last| arrival.max(*last));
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
            self.release_capacity(frame);
        }
        Some(event)
    }

    /// Moves frames whose delay has elapsed to the ready queue.
    fn deliver_due(&mut self, now: Instant) {
        while let Some(first) = self.in_transit.first_entry() {
            let (arrival, _) = *first.key();
            if arrival > now {
                break;
            }
            let frame = first.remove();
            self.push_frame(frame);
        }
        self.last_arrival.retain(|_, last| *last > now);
    }

    fn disconnect(&mut self) {
        for frame in std::mem::take(&mut self.in_transit).values() {
            self.release_capacity(frame);
        }
        self.last_arrival.clear();
        // Cancel out an unread `Connected` instead of adding a `Disconnected`, so a flapping link
        // can't grow the queue.
        if self.ready.back() == Some(&FeedEvent::Connected) {
            self.ready.pop_back();
        } else {
            self.push_gap();
            self.ready.push_back(FeedEvent::Disconnected);
        }
    }

    fn release_capacity(&mut self, frame: &Frame) {
        self.frames -= 1;
        self.bytes -= frame.payload.len();
    }

    fn push_frame(&mut self, frame: Frame) {
        self.ready.push_back(FeedEvent::Frame { frame, cursor: None });
    }

    fn push_gap(&mut self) {
        if let Some(gap) = self.take_gap() {
            self.ready.push_back(gap);
        }
    }

    fn take_gap(&mut self) -> Option<FeedEvent> {
        let missed = std::mem::take(&mut self.missed);
        if missed == 0 {
            return None;
        }
        let mut gap = Gap::new(GapCause::Slow);
        gap.missing = Some(missed);
        Some(FeedEvent::Gap(gap))
    }
}
