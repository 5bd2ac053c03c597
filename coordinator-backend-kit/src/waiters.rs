//! The tasks of a process that wait for notifications from the store.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// With fewer topics, those without waiters are kept.
const MIN_TOPICS_TO_PRUNE: usize = 64;

/// Wakes those who wait for a notification, by topic.
///
/// To miss no change, first call [`add`](Self::add), then read from the store, and wait only if the
/// answer shows no change yet.
#[derive(Debug)]
pub struct Waiters<T> {
    /// Each channel holds the number of the last notification.
    by_topic: BTreeMap<T, watch::Sender<Option<u64>>>,
    /// At this many topics, those without waiters are removed.
    prune_at: usize,
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self {
            by_topic: BTreeMap::new(),
            prune_at: MIN_TOPICS_TO_PRUNE,
        }
    }
}

impl<T: Ord> Waiters<T> {
    /// Returns a waiter for the notifications of a topic that arrive from now on.
    pub fn add(&mut self, topic: T) -> NotificationWaiter {
        if self.by_topic.len() >= self.prune_at {
            self.prune();
            self.prune_at = (self.by_topic.len() * 2).max(MIN_TOPICS_TO_PRUNE);
        }
        let receiver = self.by_topic.entry(topic).or_default().subscribe();
        NotificationWaiter { receiver }
    }

    fn prune(&mut self) {
        self.by_topic
            .retain(|_, sender| sender.receiver_count() > 0);
    }

    /// The topics that somebody waits for.
    pub fn topics(&mut self) -> impl Iterator<Item = &T> {
        self.prune();
        self.by_topic.keys()
    }

    /// Wakes the waiters of a topic. The meaning of the number is the backend's.
    pub fn notify(&self, topic: &T, number: Option<u64>) {
        if let Some(sender) = self.by_topic.get(topic) {
            sender.send_replace(number);
        }
    }

    /// Wakes all waiters, because notifications may have been missed.
    pub fn notify_all(&self) {
        for sender in self.by_topic.values() {
            sender.send_replace(None);
        }
    }
}

/// Waits for the notifications of one topic.
#[derive(Debug)]
pub struct NotificationWaiter {
    receiver: watch::Receiver<Option<u64>>,
}

impl NotificationWaiter {
    /// Returns when there was a notification since the last call, or since the waiter was created,
    /// with its number. Without a number, notifications may have been missed. Cancel safe.
    pub async fn notified(&mut self) -> Option<u64> {
        if self.receiver.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        *self.receiver.borrow_and_update()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_notification_before_the_wait_ends_it_and_one_of_another_topic_does_not() {
        let mut waiters = Waiters::default();
        let (mut here, mut there) = (waiters.add("a"), waiters.add("b"));
        waiters.notify(&"a", Some(1));
        assert_eq!(here.notified().await, Some(1));
        assert!(!there.receiver.has_changed().unwrap());
        waiters.notify_all();
        assert_eq!(
            (here.notified().await, there.notified().await),
            (None, None)
        );
    }
}
