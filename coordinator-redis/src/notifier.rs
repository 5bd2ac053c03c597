//! Dispatches pub/sub notifications from the scripts to waiting tasks. Notifications can be lost in
//! a failover, so every waiter also has a timer.
//!
//! There is one channel per group, one per group and kind of lease (D6), and one per process for wait queue
//! wakeups. The first byte of a payload identifies the notification type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, NotificationWaiter, StoreError, Waiters};
use coordinator_core::{ErrorKind, Key, Keyspace};
use tokio::sync::watch;

use crate::client::{
    Confirmation, EventReceiver, ListenEvent, Listener, SubscriptionControl, has_failed,
};
use crate::names::{Tag, group_channel_of, lease_channel, watching_channel};

/// The value a ticket notification carries when it is the waiter's turn.
pub(crate) const TURN: u64 = 1;

/// Idle channels are only unsubscribed once the total number of channels reaches this limit.
const MANY_CHANNELS: usize = 64;

/// A notification's channel and subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NotificationTopic {
    channel: Bytes,
    subject: Bytes,
}

impl NotificationTopic {
    /// Fires when a lease's holder may have changed, and carries the token.
    pub(crate) fn lock(tag: &Tag, key: &Key) -> Self {
        Self::of_group(tag, b'l', key.as_str())
    }

    /// Fires when a group's members or reports change.
    pub(crate) fn members(tag: &Tag) -> Self {
        Self::of_group(tag, b'm', "")
    }

    /// Fires when a keyspace's assignment changes, and carries the new epoch.
    pub(crate) fn assignment(tag: &Tag, keyspace: &Keyspace) -> Self {
        Self::of_group(tag, b'a', keyspace.as_str())
    }

    /// Wakes a queued waiter, and carries [`TURN`] if it is that waiter's turn.
    pub(crate) fn ticket(own_channel: Bytes, ticket: &str) -> Self {
        Self { channel: own_channel, subject: subject(b'w', ticket.as_bytes()) }
    }

    fn watching_channel(&self) -> Option<Bytes> {
        group_channel_of(&self.channel).map(|group| watching_channel(&group))
    }

    fn lease_channel(&self) -> Option<Bytes> {
        Some(lease_channel(&self.channel, self.subject.strip_prefix(b"l")?))
    }

    fn of_group(tag: &Tag, kind: u8, name: &str) -> Self {
        Self { channel: tag.channel(), subject: subject(kind, name.as_bytes()) }
    }
}

fn subject(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

/// Splits a payload into its subject and optional value.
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
    /// Send commands while holding the `state` lock, so that their order matches the state changes.
    control: SubscriptionControl,
    own_channel: Bytes,
    next_ticket: AtomicU64,
    reconnects: watch::Receiver<u64>,
}

#[derive(Debug, Default)]
struct NotifierState {
    waiters: Waiters<NotificationTopic>,
    /// Active and pending subscriptions.
    channels: BTreeMap<Bytes, Confirmation>,
}

impl Notifier {
    /// Spawns the task that dispatches notifications from `listener`.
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

    /// Returns a counter that is incremented on every reconnect.
    pub(crate) fn reconnects(&self) -> watch::Receiver<u64> {
        self.reconnects.clone()
    }

    /// Wakes every waiter, so that it rereads the store.
    pub(crate) fn notify_all(&self) {
        self.state.lock().waiters.notify_all();
    }

    /// Returns this process's private notification channel.
    pub(crate) fn own_channel(&self) -> Bytes {
        self.own_channel.clone()
    }

    /// Returns a ticket number that is unique within this backend.
    pub(crate) fn next_ticket(&self) -> u64 {
        self.next_ticket.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a waiter that receives future notifications for `topic`. For a lease, that only covers
    /// the ones that are sent to the whole group. Cancel safe.
    pub(crate) async fn listen(
        &self,
        topic: NotificationTopic,
    ) -> Result<NotificationWaiter, StoreError> {
        self.listen_on(topic, None).await
    }

    /// Like [`listen`](Self::listen), but receives every change to the lease.
    pub(crate) async fn watch_lease(
        &self,
        topic: NotificationTopic,
    ) -> Result<NotificationWaiter, StoreError> {
        let channel = topic.lease_channel();
        self.listen_on(topic, channel).await
    }

    async fn listen_on(
        &self,
        topic: NotificationTopic,
        lease_channel: Option<Bytes>,
    ) -> Result<NotificationWaiter, StoreError> {
        let required_channel = topic.channel.clone();
        let optional_channels = [topic.watching_channel(), lease_channel];
        let (waiter, required, optional) = {
            let mut state = self.state.lock();
            let waiter = state.waiters.add(topic);
            let mut subscribe = |channel| self.subscribe(&mut state, channel);
            (
                waiter,
                subscribe(required_channel),
                optional_channels.map(|channel| channel.map(&mut subscribe)),
            )
        };
        required.await?;
        for confirmation in optional.into_iter().flatten() {
            // If the ACL only allows the group's channel, we count as an older version.
            if let Err(error) = confirmation.await
                && error.kind() != ErrorKind::Rejected
            {
                return Err(error);
            }
        }
        Ok(waiter)
    }

    /// Subscribes to a channel, reusing an active or pending subscription.
    fn subscribe(&self, state: &mut NotifierState, channel: Bytes) -> Confirmation {
        if let Some(confirmation) = state.channels.get(&channel)
            && !has_failed(confirmation)
        {
            return confirmation.clone();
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
    /// Removes and returns the idle channels once [`MANY_CHANNELS`] is reached.
    fn take_unused(&mut self, own_channel: &Bytes) -> Vec<Bytes> {
        if self.channels.len() < MANY_CHANNELS {
            return Vec::new();
        }
        let used: BTreeSet<Bytes> = self
            .waiters
            .topics()
            .flat_map(|topic| {
                [Some(topic.channel.clone()), topic.watching_channel(), topic.lease_channel()]
            })
            .flatten()
            .chain([own_channel.clone()])
            .collect();
        self.channels
            .extract_if(.., |channel, _| !used.contains(channel))
            .map(|(channel, _)| channel)
            .collect()
    }
}

/// Dispatches events to waiters until the notifier is dropped.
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
                    let channel = group_channel_of(&channel).unwrap_or(channel);
                    let topic = NotificationTopic { channel, subject };
                    state.waiters.notify(&topic, number);
                }
            }
            ListenEvent::Connected => {
                state.waiters.notify_all();
                reconnected.send_modify(|count| *count += 1);
            }
            ListenEvent::Allowed(_) => state.waiters.notify_all(),
            // Waiters fall back to their timers, and all of them are woken on reconnect.
            ListenEvent::Disconnected(_) | ListenEvent::SlotMoved(_) => {}
            // Remove the channel, so that the next waiter resubscribes and gets the error.
            ListenEvent::Denied { channel, why } => {
                state.channels.remove(&channel);
                let channel = String::from_utf8_lossy(&channel);
                tracing::warn!(
                    %channel,
                    why = &*why,
                    "Redis denied a subscription; falling back to polling"
                );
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
    fn notification_payloads_are_parsed() {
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
    fn idle_channels_are_unsubscribed_at_the_limit() {
        let mut state = NotifierState::default();
        let own_channel = Bytes::from_static(b"own");
        let used = NotificationTopic { channel: Bytes::from_static(b"1"), subject: Bytes::new() };
        let waiter = state.waiters.add(used);
        let confirmed = async { Ok(()) }.boxed().shared();
        state.channels.insert(own_channel.clone(), confirmed.clone());
        for number in 0..MANY_CHANNELS - 1 {
            assert_eq!(state.take_unused(&own_channel), Vec::<Bytes>::new());
            state.channels.insert(number.to_string().into(), confirmed.clone());
        }
        assert_eq!(state.take_unused(&own_channel).len(), MANY_CHANNELS - 2);
        assert_eq!(state.channels.len(), 2);
        drop(waiter);
    }

    /// A lock holder subscribes, but may release the lock before the server confirms.
    #[tokio::test(start_paused = true)]
    async fn a_canceled_subscription_is_reused_unless_it_failed() {
        let (client, mut connections) = FakeClient::new();
        let listener = client.listen(PubSubMode::Plain.fixed()).await.unwrap();
        let mut server = connections.recv().await.unwrap();
        let notifier = Notifier::start(listener, "own".into());
        let listen = || notifier.listen(NotificationTopic::ticket("c".into(), ""));
        for reply in [Err(StoreError::unavailable("cut")), Ok(())] {
            assert!(listen().now_or_never().is_none());
            server.respond("+c", reply).await;
        }
        assert!(listen().now_or_never().is_some_and(|waiter| waiter.is_ok()));
    }
}
