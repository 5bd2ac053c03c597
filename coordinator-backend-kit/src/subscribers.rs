//! Fans frames out to the subscribers in this process (U7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::relay::{PendingId, PendingStream, SubscriberBuffer};
use coordinator_core::{BadFrame, Bytes, FeedEvent, Frame, Instance, Topic};
use tokio::sync::Notify;

use crate::{Listeners, Mutex};

/// Identifies a stream by its instance, topic and stream number.
pub type StreamId = (Instance, Topic, u64);

/// A message whose payload was sent by reference and still has to be fetched.
#[derive(Debug, Clone)]
pub struct PendingPayload<C, R> {
    channel: C,
    stream: StreamId,
    id: PendingId,
    /// The payload's location.
    pub reference: R,
}

/// All subscriber queues, indexed by channel (`C`).
#[derive(Debug)]
pub struct Subscribers<C> {
    queues: Listeners<C, SubscriberQueue<C>>,
    /// Streams that are blocked on a payload fetch (U7).
    pending: BTreeMap<StreamId, PendingStream>,
    last_id: u64,
}

/// A shared handle to [`Subscribers`].
pub type SharedSubscribers<C> = Arc<Mutex<Subscribers<C>>>;

impl<C> Default for Subscribers<C> {
    fn default() -> Self {
        Self { queues: Listeners::default(), pending: BTreeMap::new(), last_id: 0 }
    }
}

impl<C: Ord + Clone> Subscribers<C> {
    /// Registers a subscriber. Dropping the queue unregisters it.
    pub fn add(&mut self, queue: &Arc<SubscriberQueue<C>>) {
        self.queues.add(&queue.channels, queue);
    }

    /// Iterates over all subscribers, without duplicates.
    pub fn all(&self) -> impl Iterator<Item = Arc<SubscriberQueue<C>>> {
        self.queues
            .all()
            .filter(|(channel, queue)| queue.channels.first() == Some(*channel))
            .map(|(_, queue)| queue)
    }

    /// Iterates over a channel's subscribers.
    pub fn of(&self, channel: &C) -> impl Iterator<Item = Arc<SubscriberQueue<C>>> {
        self.queues.of(channel)
    }

    /// Returns whether a channel has any subscribers.
    pub fn has(&self, channel: &C) -> bool {
        self.of(channel).next().is_some()
    }

    /// Delivers frames to a channel's subscribers.
    pub fn deliver(&self, channel: &C, frames: Vec<Frame>) {
        // A node has one feed per topic, so frames rarely need to be cloned.
        let mut queues = self.of(channel);
        let Some(first) = queues.next() else {
            return;
        };
        if frames.is_empty() {
            return;
        }
        for queue in queues {
            queue.push(frames.clone());
        }
        first.push(frames);
    }

    /// Notifies all subscribers of a disconnect or reconnect. Pending payload fetches are
    /// abandoned, and their messages are reported as a gap.
    pub fn set_connected(&mut self, connected: bool) {
        self.pending.clear();
        for queue in self.all() {
            queue.set_connected(connected);
        }
    }

    /// Notifies a channel's subscribers that the subscription was lost or restored.
    pub fn set_subscribed(&self, channel: &C, subscribed: bool) {
        for queue in self.of(channel) {
            queue.set_subscribed(channel, subscribed);
        }
    }

    /// Returns the frame if it can be delivered now, or queues it if its stream is blocked on a
    /// payload fetch.
    pub fn unless_pending(&mut self, frame: Frame) -> Option<Frame> {
        // This is a hot path, so skip the lookup when no streams are blocked.
        if !self.pending.is_empty()
            && let Some(pending) = self.pending.get_mut(&stream_of(&frame))
        {
            pending.push(frame);
            return None;
        }
        Some(frame)
    }

    /// Blocks the frame's stream until its payload is fetched. Returns `None` if too many frames
    /// are already queued. Deliver all earlier frames before calling this.
    pub fn await_payload<R>(
        &mut self,
        channel: &C,
        frame: Frame,
        reference: R,
    ) -> Option<PendingPayload<C, R>> {
        self.last_id += 1;
        let id = PendingId(self.last_id);
        let stream = stream_of(&frame);
        let pending = self.pending.entry(stream.clone()).or_default();
        if !pending.wait(id, frame) {
            return None;
        }
        Some(PendingPayload { channel: channel.clone(), stream, id, reference })
    }

    /// Delivers a fetched message and the frames queued behind it. If `payload` is `None`, the
    /// message is reported as missing.
    pub fn fetched<R>(&mut self, message: &PendingPayload<C, R>, payload: Option<Bytes>) {
        let Some(pending) = self.pending.get_mut(&message.stream) else {
            return;
        };
        let ready = pending.settle(message.id, payload);
        if pending.is_empty() {
            self.pending.remove(&message.stream);
        }
        self.deliver(&message.channel, ready);
    }
}

/// Buffers messages and events for one subscriber to a set of channels (`C`).
#[derive(Debug)]
pub struct SubscriberQueue<C> {
    channels: BTreeSet<C>,
    state: Mutex<QueueState<C>>,
    changed: Notify,
}

#[derive(Debug)]
struct QueueState<C> {
    buffer: SubscriberBuffer,
    is_down: bool,
    /// Channels whose subscription was lost while the connection stayed up.
    unsubscribed: BTreeSet<C>,
}

impl<C> QueueState<C> {
    fn is_connected(&self) -> bool {
        !self.is_down && self.unsubscribed.is_empty()
    }
}

impl<C: Ord + Clone> SubscriberQueue<C> {
    /// Creates an empty queue for the given channels.
    pub fn new(channels: BTreeSet<C>) -> Self {
        Self {
            channels,
            state: Mutex::new(QueueState {
                buffer: SubscriberBuffer::default(),
                is_down: false,
                unsubscribed: BTreeSet::new(),
            }),
            changed: Notify::new(),
        }
    }

    /// Queues as many frames as the buffer has room for.
    pub fn push(&self, frames: Vec<Frame>) {
        self.state.lock().buffer.push_frames(frames);
        self.changed.notify_one();
    }

    /// Reports a packet that could not be decoded.
    pub fn malformed(&self, bad: BadFrame) {
        self.state.lock().buffer.malformed(bad);
        self.changed.notify_one();
    }

    /// Records a disconnect or reconnect.
    pub fn set_connected(&self, connected: bool) {
        self.change(|state| state.is_down = !connected);
    }

    /// Records that a channel's subscription was lost or restored. The subscriber is considered
    /// connected only while all its channels are subscribed.
    pub fn set_subscribed(&self, channel: &C, subscribed: bool) {
        self.change(|state| {
            if subscribed {
                state.unsubscribed.remove(channel);
            } else {
                state.unsubscribed.insert(channel.clone());
            }
        });
    }

    /// Updates the state, and queues an event if the connection status changed.
    fn change(&self, change: impl FnOnce(&mut QueueState<C>)) {
        let mut state = self.state.lock();
        let was_connected = state.is_connected();
        change(&mut state);
        if state.is_connected() != was_connected {
            state.buffer.set_connected(!was_connected);
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Removes and returns the next event, if any.
    pub fn pop(&self) -> Option<FeedEvent> {
        self.state.lock().buffer.pop()
    }

    /// Waits for an event, returning immediately if one has arrived since the last call. This
    /// method is cancel safe.
    pub async fn arrived(&self) {
        self.changed.notified().await;
    }
}

fn stream_of(frame: &Frame) -> StreamId {
    (frame.instance, frame.topic.clone(), frame.stream)
}

/// Returns the timeout for transferring a payload over an open connection: 1 s, plus 1 s per 2 MiB.
/// `max_bytes` is the bus's payload limit.
pub fn payload_timeout(bytes: u64, max_bytes: usize) -> Duration {
    const BYTES_PER_SECOND: u64 = 2 * 1024 * 1024;
    // The size comes from the reference and can't be trusted.
    let bytes = bytes.min(max_bytes as u64);
    Duration::from_secs(1 + bytes / BYTES_PER_SECOND)
}
