//! The queue of one subscriber.

use std::collections::BTreeSet;

use coordinator_core::relay::{FrameBatch, SubscriberBuffer};
use coordinator_core::{BadFrame, FeedEvent};
use tokio::sync::Notify;

use crate::Mutex;

/// The messages and events that wait for one subscriber, who listens on some channels (`C`).
#[derive(Debug)]
pub struct SubscriberQueue<C> {
    pub(crate) channels: BTreeSet<C>,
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
    pub fn push(&self, batch: &FrameBatch) {
        self.state.lock().buffer.push(batch);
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
