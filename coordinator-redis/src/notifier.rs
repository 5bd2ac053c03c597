//! Notifications from the store's scripts, delivered by pub/sub to the tasks of this process that
//! wait for them. They are only hints: a fail-over can swallow a message, so every waiter has a
//! timer of its own.
//!
//! Each group has one channel. Each process has one as well, for its places in wait queues. The
//! first byte of a payload tells the kind of its subject.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, NotificationWaiter, StoreError, Waiters};
use coordinator_core::{Key, Keyspace};
use tokio::sync::watch;

use crate::client::{
    Confirmation, EventReceiver, ListenEvent, Listener, SubscriptionControl, has_failed,
};
use crate::names::Tag;

/// The number of a ticket's notification when it is that waiter's turn.
pub(crate) const TURN: u64 = 1;

/// With this many channels, those without waiters are unsubscribed.
const MANY_CHANNELS: usize = 64;

/// The subject of a notification, and the channel on which it is sent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NotificationTopic {
    channel: Bytes,
    subject: Bytes,
}

impl NotificationTopic {
    /// The holder of a key may have changed. The number is the token of the grant in question.
    pub(crate) fn lock(tag: &Tag, key: &Key) -> Self {
        Self::of_group(tag, b'l', key.as_str())
    }

    /// The members of a group, or their reports, have changed.
    pub(crate) fn members(tag: &Tag) -> Self {
        Self::of_group(tag, b'm', "")
    }

    /// The document of a keyspace has changed. The number is its epoch.
    pub(crate) fn assignment(tag: &Tag, keyspace: &Keyspace) -> Self {
        Self::of_group(tag, b'a', keyspace.as_str())
    }

    /// A waiter in a queue is woken. The number is [`TURN`] if it is the waiter's turn.
    pub(crate) fn ticket(own_channel: Bytes, ticket: &str) -> Self {
        Self {
            channel: own_channel,
            subject: subject(b'w', ticket.as_bytes()),
        }
    }

    fn of_group(tag: &Tag, kind: u8, name: &str) -> Self {
        Self {
            channel: tag.channel(),
            subject: subject(kind, name.as_bytes()),
        }
    }
}

fn subject(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

/// Splits a payload into its subject and its number.
fn parse(payload: &[u8]) -> Option<(Bytes, Option<u64>)> {
    let (kind, rest) = payload.split_first()?;
    match kind {
        b'm' => Some((subject(b'm', b""), None)),
        b'w' => Some((subject(b'w', rest), Some(TURN))),
        b'v' => Some((subject(b'w', rest), None)),
        b'l' | b'a' => {
            let space = rest.iter().position(|byte| *byte == b' ')?;
            let number = std::str::from_utf8(rest.get(..space)?).ok()?;
            Some((subject(*kind, rest.get(space + 1..)?), number.parse().ok()))
        }
        _ => None,
    }
}

/// Delivers notifications by topic.
#[derive(Debug)]
pub(crate) struct Notifier {
    state: Arc<Mutex<NotifierState>>,
    /// Commands are queued under the lock of `state`, so that they keep the order of its changes.
    control: SubscriptionControl,
    own_channel: Bytes,
    next_ticket: AtomicU64,
    reconnects: watch::Receiver<u64>,
}

#[derive(Debug, Default)]
struct NotifierState {
    waiters: Waiters<NotificationTopic>,
    /// The requested channels.
    channels: BTreeMap<Bytes, Confirmation>,
}

impl Notifier {
    /// Receives notifications over this connection. `own_channel` is the channel of this process.
    pub(crate) fn start(listener: Listener, own_channel: Bytes) -> Self {
        let state = Arc::<Mutex<NotifierState>>::default();
        let (reconnected, reconnects) = watch::channel(0);
        tokio::spawn(receive(listener.events, state.clone(), reconnected));
        Self {
            state,
            control: listener.control,
            own_channel,
            next_ticket: AtomicU64::new(0),
            reconnects,
        }
    }

    /// Changes whenever the connection is re-established.
    pub(crate) fn reconnects(&self) -> watch::Receiver<u64> {
        self.reconnects.clone()
    }

    /// The channel on which scripts notify this process alone.
    pub(crate) fn own_channel(&self) -> Bytes {
        self.own_channel.clone()
    }

    /// A number that is unique among this process's places in wait queues.
    pub(crate) fn next_ticket(&self) -> u64 {
        self.next_ticket.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a waiter for a topic; it receives all notifications from now on. Cancel safe.
    pub(crate) async fn listen(
        &self,
        topic: NotificationTopic,
    ) -> Result<NotificationWaiter, StoreError> {
        let channel = topic.channel.clone();
        let (waiter, confirmation) = {
            let mut state = self.state.lock();
            let waiter = state.waiters.add(topic);
            (waiter, self.subscribe(&mut state, channel))
        };
        confirmation.await?;
        Ok(waiter)
    }

    /// Subscribes to a channel, unless that is done or under way.
    fn subscribe(&self, state: &mut NotifierState, channel: Bytes) -> Confirmation {
        if let Some(known) = state.channels.get(&channel)
            && !has_failed(known)
        {
            return known.clone();
        }
        let confirmation = self.control.subscribe(channel.clone());
        state.channels.insert(channel, confirmation.clone());
        for unused in state.take_unused(&self.own_channel) {
            drop(self.control.unsubscribe(unused));
        }
        confirmation
    }
}

impl NotifierState {
    /// Once there are many channels, returns those without waiters, to be unsubscribed.
    fn take_unused(&mut self, own_channel: &Bytes) -> Vec<Bytes> {
        if self.channels.len() < MANY_CHANNELS {
            return Vec::new();
        }
        let channels = self.waiters.topics().map(|topic| &topic.channel);
        let used: BTreeSet<&Bytes> = channels.chain([own_channel]).collect();
        let is_unused = |channel: &Bytes, _: &mut Confirmation| !used.contains(channel);
        let unused = self.channels.extract_if(.., is_unused);
        unused.map(|(channel, _)| channel).collect()
    }
}

/// Wakes the waiters, until the notifier is dropped and its listener ends.
async fn receive(
    mut events: EventReceiver,
    state: Arc<Mutex<NotifierState>>,
    reconnected: watch::Sender<u64>,
) {
    while let Some(event) = events.next().await {
        let mut state = state.lock();
        match event {
            ListenEvent::Message { channel, payload } => {
                if let Some((subject, number)) = parse(&payload) {
                    let topic = NotificationTopic { channel, subject };
                    state.waiters.notify(&topic, number);
                }
            }
            ListenEvent::Connected => {
                state.waiters.notify_all();
                reconnected.send_modify(|count| *count += 1);
            }
            ListenEvent::Allowed(_) => state.waiters.notify_all(),
            // The waiters have timers, and all are woken when the connection is back.
            ListenEvent::Disconnected(_) | ListenEvent::SlotMoved(_) => {}
            // The next waiter for this channel subscribes again, and gets the reason as an error.
            ListenEvent::Denied { channel, why } => {
                state.channels.remove(&channel);
                let channel = String::from_utf8_lossy(&channel);
                tracing::warn!(%channel, why = &*why, "a subscription was denied: polling for changes");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::client::tests::fake::FakeClient;
    use crate::client::{Client as _, PubSubMode};

    #[test]
    fn a_payload_names_what_it_is_about() {
        let of = |text: &str| parse(text.as_bytes());
        let subject = |text: &'static str| Bytes::from_static(text.as_bytes());
        assert_eq!(of("m"), Some((subject("m"), None)));
        assert_eq!(of("l17 a b"), Some((subject("la b"), Some(17))));
        assert_eq!(of("a5 "), Some((subject("a"), Some(5))));
        assert_eq!(of("wx/1/2"), Some((subject("wx/1/2"), Some(TURN))));
        assert_eq!(of("vx/1/2"), Some((subject("wx/1/2"), None)));
        assert_eq!(of("l17"), None);
        assert_eq!(of(""), None);
        assert_eq!(of("?"), None);
    }

    #[test]
    fn channels_are_given_up_once_there_are_many_that_nobody_listens_to() {
        let mut state = NotifierState::default();
        let own_channel = Bytes::from_static(b"own");
        let used = NotificationTopic {
            channel: Bytes::from_static(b"1"),
            subject: Bytes::new(),
        };
        let waiter = state.waiters.add(used);
        let confirmed = async { Ok(()) }.boxed().shared();
        state
            .channels
            .insert(own_channel.clone(), confirmed.clone());
        for number in 0..MANY_CHANNELS - 1 {
            assert_eq!(state.take_unused(&own_channel), Vec::<Bytes>::new());
            state
                .channels
                .insert(number.to_string().into(), confirmed.clone());
        }
        assert_eq!(state.take_unused(&own_channel).len(), MANY_CHANNELS - 2);
        assert_eq!(state.channels.len(), 2);
        drop(waiter);
    }

    /// The holder of a lock listens, and may release it before the server has answered.
    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_gives_up_has_subscribed_for_the_next_unless_that_failed() {
        let (client, mut connections) = FakeClient::new();
        let listener = client.listen(PubSubMode::Plain.fixed()).await.unwrap();
        let mut server = connections.recv().await.unwrap();
        let notifier = Notifier::start(listener, "own".into());
        let listen = || notifier.listen(NotificationTopic::ticket("c".into(), ""));
        for answer in [Err(StoreError::unavailable("cut")), Ok(())] {
            assert!(listen().now_or_never().is_none());
            server.answer("+c", answer).await;
        }
        assert!(listen().now_or_never().is_some_and(|waiter| waiter.is_ok()));
    }
}
