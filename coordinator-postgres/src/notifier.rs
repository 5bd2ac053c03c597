//! Dispatches the notifications of the listening session to those who wait for them in this
//! process.
//!
//! A schema uses one channel for all notifications; the first byte of a payload tells the kind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, NotificationWaiter, Waiters};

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

/// Events of the listening session, for the bus.
#[derive(Debug, Clone)]
pub(crate) enum ListenerEvent {
    /// A payload of no [`NotificationKind`]: a packet of frames.
    Packet(Bytes),
    /// A notification on another channel of the server.
    ChannelMessage { channel: String, payload: Bytes },
    /// The session listens, for the first time or again.
    Connected,
    /// The session has ended: messages sent from now on are missed.
    Disconnected,
}

/// Receives the events for the bus. Must not block, and must not call the notifier.
pub(crate) type EventHandler = Arc<dyn Fn(ListenerEvent) + Send + Sync>;

/// The bus's handler, and whether it knows that the session listens: the server may send before
/// that.
#[derive(Default)]
struct BusListener {
    is_connected: bool,
    handler: Option<EventHandler>,
}

/// Dispatches notifications to waiters, and packets to the bus.
#[derive(Default)]
pub(crate) struct Notifier {
    waiters: Mutex<Waiters<(NotificationKind, String)>>,
    /// Other channels that we listen on, with the number of their subscribers.
    channels: Mutex<BTreeMap<String, usize>>,
    bus: Mutex<BusListener>,
    log_notifications: AtomicU64,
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

    /// Sets the bus's handler. If the session listens already, the handler is told at once.
    pub(crate) fn set_event_handler(&self, handler: EventHandler) {
        let mut bus = self.bus.lock();
        if bus.is_connected {
            handler(ListenerEvent::Connected);
        }
        bus.handler = Some(handler);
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

    /// Handles a notification on another channel.
    pub(crate) fn received_on_channel(&self, channel: &str, payload: &str) {
        self.deliver(ListenerEvent::ChannelMessage {
            channel: channel.to_owned(),
            payload: Bytes::copy_from_slice(payload.as_bytes()),
        });
    }

    /// Handles a notification on the schema's channel.
    pub(crate) fn received(&self, payload: &str) {
        let mut chars = payload.chars();
        match chars.next().and_then(NotificationKind::from_byte) {
            Some(kind) => {
                if kind == NotificationKind::Log {
                    self.log_notifications.fetch_add(1, Ordering::Relaxed);
                }
                let topic = (kind, chars.as_str().to_owned());
                self.waiters.lock().notify(&topic, None);
            }
            None => self.deliver(ListenerEvent::Packet(Bytes::copy_from_slice(
                payload.as_bytes(),
            ))),
        }
    }

    /// The session listens now. Notifications may have been missed, so every waiter is woken.
    pub(crate) fn connected(&self) {
        self.waiters.lock().notify_all();
        self.set_connected(true, ListenerEvent::Connected);
    }

    /// The session has ended. The bus reports that to its feeds, and subscribers get a gap when it
    /// is back. Waiters sleep on until [`connected`](Self::connected).
    pub(crate) fn disconnected(&self) {
        self.set_connected(false, ListenerEvent::Disconnected);
    }

    /// Drops messages that arrive before the bus was told of the session: its feeds are not live
    /// yet.
    fn deliver(&self, message: ListenerEvent) {
        let bus = self.bus.lock();
        if let Some(handler) = bus.handler.as_ref().filter(|_| bus.is_connected) {
            handler(message);
        }
    }

    /// Calls the handler under the lock, so that no packet of a new session overtakes `Connected`.
    fn set_connected(&self, is_connected: bool, event: ListenerEvent) {
        let mut bus = self.bus.lock();
        bus.is_connected = is_connected;
        if let Some(handler) = &bus.handler {
            handler(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_notification_before_the_wait_ends_it_and_one_of_another_topic_does_not() {
        let notifier = Notifier::default();
        let mut mine = notifier.listen(NotificationKind::Lease, "x");
        let mut other = notifier.listen(NotificationKind::Lease, "y");
        notifier.received(&NotificationKind::Lease.payload("x"));
        mine.notified().await;
        assert!(mine.notified().now_or_never().is_none());
        assert!(other.notified().now_or_never().is_none());
        notifier.connected();
        other.notified().await;
    }

    #[test]
    fn the_bus_hears_of_the_session_before_its_first_packet() {
        let notifier = Notifier::default();
        let received = Arc::new(Mutex::new(Vec::new()));
        let notes = received.clone();
        notifier.set_event_handler(Arc::new(move |event| {
            notes.lock().push(format!("{event:?}"));
        }));
        notifier.received("pre");
        notifier.connected();
        notifier.received("p1");
        notifier.disconnected();
        notifier.received("post");
        assert_eq!(
            *received.lock(),
            ["Connected", "Packet(b\"p1\")", "Disconnected"]
        );
    }
}
