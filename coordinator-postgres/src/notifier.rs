//! Dispatches the notifications of the listening session to those who wait for them in this
//! process: it wakes waiters, and delivers the frames of packets to the feeds of their topics.
//!
//! A schema uses one channel for all notifications; the first byte of a payload tells the kind.

mod partial;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use coordinator_backend_kit::{
    Mutex, NotificationWaiter, PendingPayload, SharedSubscribers, SubscriberQueue, Subscribers,
    Waiters,
};
use coordinator_core::{BadFrame, Bytes, Frame, Topic};
use tokio::sync::watch;

use crate::packet::{Item, PacketError, PacketReader, Reference};
use crate::session::Session;
use partial::PartialMessages;

/// The kind of a notification. The payload is its byte, followed by the subject's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NotificationKind {
    /// A lease may be free, or the process to watch may have changed. Subject: the id of the lease's
    /// key, of a waiter, or of a liveness lock.
    Lease,
    /// Members or reports of a group changed. Subject: the id of the group.
    Members,
    /// An assignment changed. Subject: the id of group and keyspace.
    Assignment,
    /// Rows were added to the durable log. Subject: the id of the topic.
    Log,
}

impl NotificationKind {
    const fn byte(self) -> char {
        match self {
            Self::Lease => 'l',
            Self::Members => 'm',
            Self::Assignment => 'a',
            Self::Log => 'd',
        }
    }

    fn from_byte(byte: char) -> Option<Self> {
        [Self::Lease, Self::Members, Self::Assignment, Self::Log]
            .into_iter()
            .find(|kind| kind.byte() == byte)
    }

    /// The payload of a notification of this kind.
    pub(crate) fn payload(self, subject: &str) -> String {
        format!("{}{subject}", self.byte())
    }
}

/// A message whose payload must be fetched.
pub(crate) type PendingFetch = PendingPayload<Topic, Reference>;

/// Starts to fetch the payload of a reference, which it later passes to [`Subscribers::fetched`].
/// It is called while the subscribers are locked, and must not block.
pub(crate) type Fetch = Box<dyn Fn(SharedSubscribers<Topic>, PendingFetch) + Send + Sync>;

/// Dispatches notifications to waiters, and frames to feeds.
#[derive(Default)]
pub(crate) struct Notifier {
    waiters: Mutex<Waiters<(NotificationKind, String)>>,
    log_notifications: AtomicU64,
    /// Other channels that we listen on, with the number of their subscribers.
    channels: Mutex<BTreeMap<String, usize>>,
    subscribers: SharedSubscribers<Topic>,
    /// Whether the session listens. It changes only while `subscribers` is locked, so that no feed
    /// misses a change, and no frame of a new session overtakes `Connected`.
    is_connected: watch::Sender<bool>,
    /// Locked after `subscribers`.
    partials: Mutex<PartialMessages>,
    fetch: OnceLock<Fetch>,
}

impl Notifier {
    /// How many notifications of the log have arrived so far, for all topics.
    pub(crate) fn log_notifications(&self) -> u64 {
        self.log_notifications.load(Ordering::Relaxed)
    }

    /// Returns a waiter for notifications that arrive from now on.
    pub(crate) fn listen(&self, kind: NotificationKind, subject: &str) -> NotificationWaiter {
        self.waiters.lock().add((kind, subject.to_owned()))
    }

    /// Sets how payloads are fetched. Call it once, before the first feed is added.
    pub(crate) fn set_fetch(&self, fetch: Fetch) {
        self.fetch.get_or_init(|| fetch);
    }

    /// Waits until the session listens. Cancel safe.
    pub(crate) async fn until_connected(&self) {
        let mut is_connected = self.is_connected.subscribe();
        // `self` owns the sender, so this cannot fail.
        drop(is_connected.wait_for(|is_connected| *is_connected).await);
    }

    /// Adds a feed for these topics. Returns `None` if the session does not listen, because the
    /// feed would miss messages.
    pub(crate) fn add_feed(&self, topics: BTreeSet<Topic>) -> Option<Arc<SubscriberQueue<Topic>>> {
        let queue = Arc::new(SubscriberQueue::new(topics));
        let mut subscribers = self.subscribers.lock();
        subscribers.add(&queue);
        self.is_connected.borrow().then_some(queue)
    }

    /// The other channels to listen on.
    pub(crate) fn channels(&self) -> Vec<String> {
        self.channels.lock().keys().cloned().collect()
    }

    /// Adds a subscriber of another channel.
    pub(crate) fn add_channel(&self, channel: &str) {
        *self.channels.lock().entry(channel.to_owned()).or_default() += 1;
    }

    /// Removes a subscriber of another channel.
    pub(crate) fn remove_channel(&self, channel: &str) {
        let mut channels = self.channels.lock();
        if let Some(count) = channels.get_mut(channel) {
            *count -= 1;
            if *count == 0 {
                channels.remove(channel);
            }
        }
    }

    /// Receives the notifications of a new session, before it listens on any channel.
    pub(crate) fn receive_from(self: &Arc<Self>, session: &Session, own_channel: String) {
        let notifier = self.clone();
        session.on_notification(Box::new(move |news| {
            if news.channel() == own_channel {
                notifier.received(news.payload());
            } else {
                notifier.received_on_channel(news.channel(), news.payload());
            }
        }));
    }

    /// The session listens now. Notifications may have been missed, so every waiter is woken.
    pub(crate) fn connected(&self) {
        self.waiters.lock().notify_all();
        self.set_connected(true);
    }

    /// The session has ended. Feeds report that, and subscribers get a gap when it is back. Waiters
    /// sleep on until [`connected`](Self::connected).
    pub(crate) fn disconnected(&self) {
        self.set_connected(false);
    }

    fn set_connected(&self, is_connected: bool) {
        let mut subscribers = self.subscribers.lock();
        // Incomplete messages will not be completed after a cut (U6).
        self.partials.lock().clear();
        self.is_connected.send_replace(is_connected);
        subscribers.set_connected(is_connected);
    }

    /// Handles a notification on the schema's channel.
    fn received(&self, payload: &str) {
        let mut chars = payload.chars();
        let Some(kind) = chars.next().and_then(NotificationKind::from_byte) else {
            return self.received_packet(Bytes::copy_from_slice(payload.as_bytes()));
        };
        if kind == NotificationKind::Log {
            self.log_notifications.fetch_add(1, Ordering::Relaxed);
        }
        let topic = (kind, chars.as_str().to_owned());
        self.waiters.lock().notify(&topic, None);
    }

    fn received_on_channel(&self, channel: &str, payload: &str) {
        let topic = Topic::channel_named(channel);
        let frame = Frame::of_channel(topic.clone(), Bytes::copy_from_slice(payload.as_bytes()));
        self.if_connected(|subscribers| subscribers.deliver(&topic, vec![frame]));
    }

    /// Parses a packet once for all feeds. The frames before an error are delivered.
    fn received_packet(&self, packet: Bytes) {
        self.if_connected(|subscribers| {
            let mut ready = Vec::new();
            let read = self.read_packet(packet, subscribers, &mut ready);
            deliver(subscribers, &mut ready);
            if let Err(error) = read {
                let error = error.to_string();
                tracing::warn!(error, "a packet cannot be read");
                for feed in subscribers.all() {
                    feed.malformed(BadFrame::new(error.clone()));
                }
            }
        });
    }

    /// The server may send before the feeds were told of the new session. Those messages are
    /// dropped: the feeds are not live yet.
    fn if_connected(&self, deliver: impl FnOnce(&mut Subscribers<Topic>)) {
        let mut subscribers = self.subscribers.lock();
        if *self.is_connected.borrow() {
            deliver(&mut subscribers);
        }
    }

    /// Delivers consecutive frames of one topic together. The last ones are left in `ready`.
    fn read_packet(
        &self,
        packet: Bytes,
        subscribers: &mut Subscribers<Topic>,
        ready: &mut Vec<Frame>,
    ) -> Result<(), PacketError> {
        let mut reader = PacketReader::new(packet)?;
        while let Some(item) = reader.next(|topic| subscribers.has(topic))? {
            let whole = match item {
                Item::Whole(frame) => Some(frame),
                Item::Fragment(fragment) => self.partials.lock().add(fragment),
                Item::Reference(reference, frame) => {
                    deliver(subscribers, ready);
                    let pending = subscribers.await_payload(&frame.topic.clone(), frame, reference);
                    if let (Some(pending), Some(fetch)) = (pending, self.fetch.get()) {
                        fetch(self.subscribers.clone(), pending);
                    }
                    None
                }
            };
            if let Some(frame) = whole.and_then(|frame| subscribers.unless_pending(frame)) {
                if ready.last().is_some_and(|last| last.topic != frame.topic) {
                    deliver(subscribers, ready);
                }
                ready.push(frame);
            }
        }
        Ok(())
    }
}

/// Takes frames of one topic, and delivers them to its feeds.
fn deliver(subscribers: &Subscribers<Topic>, frames: &mut Vec<Frame>) {
    if let Some(topic) = frames.first().map(|frame| frame.topic.clone()) {
        subscribers.deliver(&topic, std::mem::take(frames));
    }
}
