//! Dispatches notifications from the listening session. It wakes waiters and delivers bus frames to
//! the feeds subscribed to their topics.
//!
//! Each schema uses a single channel, and the first byte of a payload identifies its kind.
//!
//! Committing a NOTIFY takes a server-wide lock, so the backend keeps its notifications out of
//! application transactions. The commit also fails if the server's queue is full, so lease, member
//! and assignment notifications are skipped once the queue is 90% full. They are only hints, and
//! waiters also poll.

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

/// The kind of notification. A payload consists of the kind's byte followed by a subject ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NotificationKind {
    /// A lease may be free, or the watch ring changed. The subject is a lease, waiter or liveness
    /// lock.
    Lease,
    /// A group's members or reports changed. The subject is the group.
    Members,
    /// An assignment changed. The subject is the keyspace.
    Assignment,
    /// Rows were added to the durable log. The subject is the topic.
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

    /// Builds a notification payload.
    pub(crate) fn payload(self, subject: &str) -> String {
        format!("{}{subject}", self.byte())
    }
}

/// A message whose payload must be fetched.
pub(crate) type PendingFetch = PendingPayload<Topic, Reference>;

/// Starts fetching a referenced payload, and later passes it to [`Subscribers::fetched`]. This
/// callback runs with the subscribers locked, so it must not block.
pub(crate) type Fetch = Box<dyn Fn(SharedSubscribers<Topic>, PendingFetch) + Send + Sync>;

/// Dispatches notifications to waiters, and frames to feeds.
#[derive(Default)]
pub(crate) struct Notifier {
    waiters: Mutex<Waiters<(NotificationKind, String)>>,
    notifications: AtomicU64,
    log_notifications: AtomicU64,
    /// Raw channels and their subscriber counts.
    channels: Mutex<BTreeMap<String, usize>>,
    subscribers: SharedSubscribers<Topic>,
    /// Whether the session is listening. Only changed while `subscribers` is locked, so that every
    /// feed sees the change and gets `Connected` before the new session's frames.
    is_connected: watch::Sender<bool>,
    /// Partially received messages. Always lock `subscribers` before this.
    partials: Mutex<PartialMessages>,
    fetch: OnceLock<Fetch>,
}

impl Notifier {
    /// Returns the total number of notifications received.
    pub(crate) fn notifications(&self) -> u64 {
        self.notifications.load(Ordering::Relaxed)
    }

    /// Returns the total number of log notifications received.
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

    /// Waits until the session is listening. This method is cancel safe.
    pub(crate) async fn until_connected(&self) {
        let mut is_connected = self.is_connected.subscribe();
        // `self` owns the sender, so this cannot fail.
        drop(is_connected.wait_for(|is_connected| *is_connected).await);
    }

    /// Adds a feed for `topics`. Returns `None` while disconnected, because the feed would miss
    /// messages.
    pub(crate) fn add_feed(&self, topics: BTreeSet<Topic>) -> Option<Arc<SubscriberQueue<Topic>>> {
        let queue = Arc::new(SubscriberQueue::new(topics));
        let mut subscribers = self.subscribers.lock();
        subscribers.add(&queue);
        self.is_connected.borrow().then_some(queue)
    }

    /// Returns the raw channels that have subscribers.
    pub(crate) fn channels(&self) -> Vec<String> {
        self.channels.lock().keys().cloned().collect()
    }

    /// Registers a subscriber to a raw channel.
    pub(crate) fn add_channel(&self, channel: &str) {
        *self.channels.lock().entry(channel.to_owned()).or_default() += 1;
    }

    /// Unregisters a subscriber from a raw channel.
    pub(crate) fn remove_channel(&self, channel: &str) {
        let mut channels = self.channels.lock();
        if let Some(count) = channels.get_mut(channel) {
            *count -= 1;
            if *count == 0 {
                channels.remove(channel);
            }
        }
    }

    /// Installs the notification handler on a new session. Call this before `LISTEN`.
    pub(crate) fn receive_from(self: &Arc<Self>, session: &Session, own_channel: String) {
        let notifier = self.clone();
        session.on_notification(Box::new(move |notification| {
            notifier.notifications.fetch_add(1, Ordering::Relaxed);
            if notification.channel() == own_channel {
                notifier.received(notification.payload());
            } else {
                notifier.received_on_channel(notification.channel(), notification.payload());
            }
        }));
    }

    /// Marks the session as listening, and wakes all waiters in case they missed a notification.
    pub(crate) fn connected(&self) {
        self.waiters.lock().notify_all();
        self.set_connected(true);
    }

    /// Marks the session as disconnected. Feeds report this, and subscribers see a gap after the
    /// reconnect. Waiters aren't woken until [`connected`](Self::connected).
    pub(crate) fn disconnected(&self) {
        self.set_connected(false);
    }

    fn set_connected(&self, is_connected: bool) {
        let mut subscribers = self.subscribers.lock();
        // Partial messages can't be completed after a disconnect (U6).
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
        let key = (kind, chars.as_str().to_owned());
        self.waiters.lock().notify(&key, None);
    }

    fn received_on_channel(&self, channel: &str, payload: &str) {
        let topic = Topic::channel_named(channel);
        let frame = Frame::of_channel(topic.clone(), Bytes::copy_from_slice(payload.as_bytes()));
        self.if_connected(|subscribers| subscribers.deliver(&topic, vec![frame]));
    }

    /// Parses a packet once for all feeds. Frames that precede a parse error are still delivered.
    fn received_packet(&self, packet: Bytes) {
        self.if_connected(|subscribers| {
            let mut ready = Vec::new();
            let result = self.read_packet(packet, subscribers, &mut ready);
            deliver(subscribers, &mut ready);
            if let Err(error) = result {
                let error = error.to_string();
                tracing::warn!(error, "received a malformed bus packet");
                for feed in subscribers.all() {
                    feed.malformed(BadFrame::new(error.clone()));
                }
            }
        });
    }

    /// Calls `deliver` only while connected. Messages can arrive on a new session before the feeds
    /// are live, and those are dropped.
    fn if_connected(&self, deliver: impl FnOnce(&mut Subscribers<Topic>)) {
        let mut subscribers = self.subscribers.lock();
        if *self.is_connected.borrow() {
            deliver(&mut subscribers);
        }
    }

    /// Delivers consecutive frames with the same topic as a batch, leaving the final batch in
    /// `ready`.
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
                Item::Reference { reference, frame } => {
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

/// Drains `frames`, which must share a topic, into that topic's feeds.
fn deliver(subscribers: &Subscribers<Topic>, frames: &mut Vec<Frame>) {
    if let Some(topic) = frames.first().map(|frame| frame.topic.clone()) {
        subscribers.deliver(&topic, std::mem::take(frames));
    }
}
