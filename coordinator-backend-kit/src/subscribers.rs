//! Distributes frames to the queues of the subscribers of a process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::relay::{PendingId, PendingStream, SubscriberBuffer};
use coordinator_core::{BadFrame, Bytes, FeedEvent, Frame, Instance, Topic};
use tokio::sync::Notify;

use crate::{Listeners, Mutex};

/// The instance, topic and number of a stream.
pub type StreamId = (Instance, Topic, u64);

/// A message whose payload travels by reference, and must be fetched.
#[derive(Debug, Clone)]
pub struct PendingPayload<C, R> {
    channel: C,
    stream: StreamId,
    id: PendingId,
    /// Where the payload is.
    pub reference: R,
}

/// The queues of all subscribers, by the channels (`C`) that they listen on.
#[derive(Debug)]
pub struct Subscribers<C> {
    queues: Listeners<C, SubscriberQueue<C>>,
    /// Streams that wait for the payload of a message (U7).
    pending: BTreeMap<StreamId, PendingStream>,
    last_id: u64,
}

/// The subscribers, as the parts of a bus share them.
pub type SharedSubscribers<C> = Arc<Mutex<Subscribers<C>>>;

impl<C> Default for Subscribers<C> {
    fn default() -> Self {
        Self {
            queues: Listeners::default(),
            pending: BTreeMap::new(),
            last_id: 0,
        }
    }
}

impl<C: Ord + Clone> Subscribers<C> {
    /// Adds a subscriber, until it is dropped.
    pub fn add(&mut self, queue: &Arc<SubscriberQueue<C>>) {
        self.queues.add(&queue.channels, queue);
    }

    /// All subscribers. One that listens on several channels comes once.
    pub fn all(&self) -> impl Iterator<Item = Arc<SubscriberQueue<C>>> {
        let queues = self.queues.all();
        let once = queues.filter(|(channel, queue)| queue.channels.first() == Some(*channel));
        once.map(|(_, queue)| queue)
    }

    /// The subscribers of a channel.
    pub fn of(&self, channel: &C) -> impl Iterator<Item = Arc<SubscriberQueue<C>>> {
        self.queues.of(channel)
    }

    /// Whether anybody listens on a channel.
    pub fn has(&self, channel: &C) -> bool {
        self.of(channel).next().is_some()
    }

    /// Passes frames to the subscribers of a channel.
    pub fn deliver(&self, channel: &C, frames: Vec<Frame>) {
        // A node has one feed for a topic, so the frames are rarely copied.
        let mut queues = self.of(channel);
        let Some(first) = queues.next().filter(|_| !frames.is_empty()) else {
            return;
        };
        queues.for_each(|queue| queue.push(frames.clone()));
        first.push(frames);
    }

    /// Tells all subscribers that the connection was re-established, or has ended. Payloads that are
    /// being fetched are given up: their messages are reported as a gap.
    pub fn set_connected(&mut self, connected: bool) {
        self.pending.clear();
        for queue in self.all() {
            queue.set_connected(connected);
        }
    }

    /// Tells the subscribers of a channel that it is subscribed again, or no longer.
    pub fn set_subscribed(&self, channel: &C, subscribed: bool) {
        for queue in self.of(channel) {
            queue.set_subscribed(channel, subscribed);
        }
    }

    /// Returns the frame if it can be delivered now. If its stream waits for a payload, the frame
    /// waits as well.
    pub fn unless_pending(&mut self, frame: Frame) -> Option<Frame> {
        // Skip the lookup in the usual case, because this path is hot.
        if !self.pending.is_empty()
            && let Some(pending) = self.pending.get_mut(&stream_of(&frame))
        {
            pending.push(frame);
            return None;
        }
        Some(frame)
    }

    /// Lets the stream of this frame wait for its payload. Returns `None` if too many frames wait
    /// already. Frames that precede it must have been delivered.
    pub fn await_payload<R>(
        &mut self,
        channel: &C,
        frame: Frame,
        reference: R,
    ) -> Option<PendingPayload<C, R>> {
        self.last_id += 1;
        let (id, stream) = (PendingId(self.last_id), stream_of(&frame));
        let pending = self.pending.entry(stream.clone()).or_default();
        pending.wait(id, frame).then(|| PendingPayload {
            channel: channel.clone(),
            stream,
            id,
            reference,
        })
    }

    /// Delivers a message with its payload, and the frames that waited for it. Without a payload,
    /// the message is reported as missing.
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

/// The messages and events that wait for one subscriber, who listens on some channels (`C`).
#[derive(Debug)]
pub struct SubscriberQueue<C> {
    channels: BTreeSet<C>,
    state: Mutex<QueueState<C>>,
    changed: Notify,
}

#[derive(Debug)]
struct QueueState<C> {
    buffer: SubscriberBuffer,
    /// The connection is lost.
    is_down: bool,
    /// The channels that are not subscribed although there is a connection.
    unsubscribed: BTreeSet<C>,
}

impl<C> QueueState<C> {
    fn is_connected(&self) -> bool {
        !self.is_down && self.unsubscribed.is_empty()
    }
}

impl<C: Ord + Clone> SubscriberQueue<C> {
    /// An empty queue, for these channels.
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

    /// Adds frames, as far as there is room.
    pub fn push(&self, frames: Vec<Frame>) {
        self.state.lock().buffer.push_frames(frames);
        self.changed.notify_one();
    }

    /// Adds the report of a packet that cannot be read.
    pub fn malformed(&self, bad: BadFrame) {
        self.state.lock().buffer.malformed(bad);
        self.changed.notify_one();
    }

    /// The connection was re-established, or has ended.
    pub fn set_connected(&self, connected: bool) {
        self.change(|state| state.is_down = !connected);
    }

    /// One of the channels is subscribed again, or no longer. The subscriber counts as connected if
    /// all are.
    pub fn set_subscribed(&self, channel: &C, subscribed: bool) {
        self.change(|state| {
            if subscribed {
                state.unsubscribed.remove(channel);
            } else {
                state.unsubscribed.insert(channel.clone());
            }
        });
    }

    /// Changes the state, and tells the subscriber if that has connected or disconnected it.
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

    /// The next event, if there is one.
    pub fn pop(&self) -> Option<FeedEvent> {
        self.state.lock().buffer.pop()
    }

    /// Waits for an event. Cancel safe: an event since the last wait ends the next one at once.
    pub async fn arrived(&self) {
        self.changed.notified().await;
    }
}

fn stream_of(frame: &Frame) -> StreamId {
    (frame.instance, frame.topic.clone(), frame.stream)
}

/// How long the transfer of a payload may take on an open connection (U7): one second, plus one for
/// each 2 MiB. `max_bytes` is the size limit of the bus.
pub fn payload_timeout(bytes: u64, max_bytes: usize) -> Duration {
    const BYTES_PER_SECOND: u64 = 2 * 1024 * 1024;
    // The size is what the reference states, and may be wrong.
    let bytes = bytes.min(max_bytes as u64);
    Duration::from_secs(1 + bytes / BYTES_PER_SECOND)
}
