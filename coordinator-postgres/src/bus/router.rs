//! Routes frames from the listening session to the feeds. Each packet is parsed once, and each
//! frame is delivered to the subscribers of its topic.

mod partial;

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_backend_kit::{
    Mutex, PendingPayload, SharedSubscribers, StreamId, SubscriberQueue, Subscribers,
};
use coordinator_core::{BadFrame, Bytes, Frame, FrameKind, MemberId, Topic};
use tokio::sync::watch;

use super::packet::{Item, PacketError, PacketReader, Reference, StreamHead};
use crate::notifier::ListenerEvent;
pub(super) use partial::MAX_FRAGMENTED;
use partial::PartialMessages;

/// A message whose payload must be fetched.
pub(super) type PendingFetch = PendingPayload<Topic, Reference>;

/// Fetches the payload of a reference, and passes it to [`Subscribers::fetched`]. Must not block.
pub(super) type Fetch = Box<dyn Fn(SharedSubscribers<Topic>, PendingFetch) + Send + Sync>;

/// Routes frames to feeds.
pub(super) struct Router {
    subscribers: SharedSubscribers<Topic>,
    /// Locked after `subscribers`.
    partials: Mutex<PartialMessages>,
    connected: watch::Sender<bool>,
    fetch: Fetch,
}

impl Router {
    pub(super) fn new(fetch: Fetch) -> Arc<Self> {
        Arc::new(Self {
            subscribers: Arc::default(),
            partials: Mutex::default(),
            connected: watch::Sender::new(false),
            fetch,
        })
    }

    /// Handles an event of the listening session.
    pub(super) fn handle(&self, event: ListenerEvent) {
        match event {
            ListenerEvent::Packet(packet) => self.packet(packet),
            ListenerEvent::ChannelMessage { channel, payload } => {
                let topic = Topic::channel_named(channel.as_str());
                let frame = Frame::of_channel(topic.clone(), payload);
                self.subscribers.lock().deliver(&topic, vec![frame]);
            }
            ListenerEvent::Connected => self.set_connected(true),
            ListenerEvent::Disconnected => self.set_connected(false),
        }
    }

    /// Subscribes to whether the session is connected.
    pub(super) fn connected(&self) -> watch::Receiver<bool> {
        self.connected.subscribe()
    }

    /// Adds a feed for these topics. Returns `None` if the session is not connected, because the
    /// feed would miss messages.
    pub(super) fn add(&self, topics: BTreeSet<Topic>) -> Option<Arc<SubscriberQueue<Topic>>> {
        let queue = Arc::new(SubscriberQueue::new(topics));
        let mut subscribers = self.subscribers.lock();
        subscribers.add(&queue);
        // Read under the lock that `set_connected` also holds, so that no change is missed.
        self.connected.borrow().then_some(queue)
    }

    fn set_connected(&self, connected: bool) {
        let mut subscribers = self.subscribers.lock();
        // Incomplete messages will not be completed after a cut (U6).
        self.partials.lock().clear();
        self.connected.send_replace(connected);
        subscribers.set_connected(connected);
    }

    fn packet(&self, packet: Bytes) {
        let mut subscribers = self.subscribers.lock();
        let mut delivery = Delivery {
            subscribers: &mut subscribers,
            partials: &mut self.partials.lock(),
            current: None,
            pending: Vec::new(),
        };
        let read = delivery.packet(packet);
        delivery.flush();
        let pending = delivery.pending;
        if let Err(error) = read {
            let error = error.to_string();
            tracing::warn!(error, "a packet cannot be read");
            for feed in subscribers.all() {
                feed.malformed(BadFrame::new(error.clone()));
            }
        }
        drop(subscribers);
        for request in pending {
            (self.fetch)(self.subscribers.clone(), request);
        }
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Router")
            .field("connected", &*self.connected.borrow())
            .finish_non_exhaustive()
    }
}

/// The stream whose items are being read, if it has subscribers.
struct CurrentStream {
    topic: Topic,
    origin: MemberId,
    head: StreamHead,
    frames: Vec<Frame>,
}

impl CurrentStream {
    fn id(&self) -> StreamId {
        (self.head.instance, self.topic.clone(), self.head.stream)
    }

    fn frame(&self, reader: &PacketReader, kind: FrameKind, payload: Bytes) -> Frame {
        let (topic, origin) = (self.topic.clone(), self.origin.clone());
        let mut frame = Frame::new(topic, origin, self.head.instance, payload);
        frame.stream = self.head.stream;
        frame.sequence = reader.sequence;
        frame.age = reader.age;
        frame.kind = kind;
        frame
    }
}

/// Delivers the frames of one packet.
struct Delivery<'a> {
    subscribers: &'a mut Subscribers<Topic>,
    partials: &'a mut PartialMessages,
    current: Option<CurrentStream>,
    pending: Vec<PendingFetch>,
}

impl Delivery<'_> {
    /// Reads a packet, up to the first error. The frames of its last stream wait for a flush.
    fn packet(&mut self, packet: Bytes) -> Result<(), PacketError> {
        let mut reader = PacketReader::new(packet)?;
        while let Some(item) = reader.next()? {
            if let Item::Stream(head) = item {
                self.flush();
                self.current = self.current_stream(head);
            } else {
                self.item(&reader, item)?;
            }
        }
        Ok(())
    }

    fn current_stream(&self, head: StreamHead) -> Option<CurrentStream> {
        let topic = Topic::named(head.topic.as_str());
        self.subscribers.has(&topic).then(|| CurrentStream {
            topic,
            origin: MemberId::new(head.origin.as_str()),
            head,
            frames: Vec::new(),
        })
    }

    fn flush(&mut self) {
        if let Some(current) = self.current.take() {
            self.subscribers.deliver(&current.topic, current.frames);
        }
    }

    fn item(&mut self, reader: &PacketReader, item: Item) -> Result<(), PacketError> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let frame = match item {
            Item::Stream(_) => return Ok(()),
            Item::Message(blob) => current.frame(reader, FrameKind::Message, reader.bytes(&blob)?),
            Item::Beacon(blob) => current.frame(reader, FrameKind::Beacon, reader.bytes(&blob)?),
            Item::Fragment { index, count, blob } => {
                let fragment = partial::Fragment {
                    sequence: reader.sequence,
                    index,
                    count,
                    bytes: reader.bytes(&blob)?,
                };
                match self.partials.add(&current.id(), fragment) {
                    Some(whole) => current.frame(reader, FrameKind::Message, whole),
                    None => return Ok(()),
                }
            }
            Item::Reference(reference) => {
                let frames = std::mem::take(&mut current.frames);
                self.subscribers.deliver(&current.topic, frames);
                let frame = current.frame(reader, FrameKind::Message, Bytes::new());
                let topic = &current.topic;
                let pending = self.subscribers.await_payload(topic, frame, reference);
                self.pending.extend(pending);
                return Ok(());
            }
        };
        let ready = self.subscribers.unless_pending(frame);
        current.frames.extend(ready);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
