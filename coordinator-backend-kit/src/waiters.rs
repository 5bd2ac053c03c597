//! Routes store notifications to waiting tasks.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// The minimum number of topics before unused ones are pruned.
const MIN_TOPICS_TO_PRUNE: usize = 64;

/// Wakes tasks that are waiting for a notification on a topic.
///
/// To avoid missing a change, call [`add`](Self::add) first, then read from the store, and wait
/// only if nothing has changed yet.
#[derive(Debug)]
pub struct Waiters<T> {
    /// Each channel holds the number that was sent with the topic's latest notification.
    by_topic: BTreeMap<T, watch::Sender<Option<u64>>>,
    /// The topic count that triggers pruning.
    prune_at: usize,
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self { by_topic: BTreeMap::new(), prune_at: MIN_TOPICS_TO_PRUNE }
    }
}

impl<T: Ord> Waiters<T> {
    /// Returns a waiter for future notifications on `topic`.
    pub fn add(&mut self, topic: T) -> NotificationWaiter {
        if self.by_topic.len() >= self.prune_at {
            self.prune();
            self.prune_at = (self.by_topic.len() * 2).max(MIN_TOPICS_TO_PRUNE);
        }
        let receiver = self.by_topic.entry(topic).or_default().subscribe();
        NotificationWaiter { receiver }
    }

    fn prune(&mut self) {
        self.by_topic.retain(|_, sender| sender.receiver_count() > 0);
    }

    /// Iterates over the topics that have waiters.
    pub fn topics(&mut self) -> impl Iterator<Item = &T> {
        self.prune();
        self.by_topic.keys()
    }

    /// Wakes a topic's waiters. The backend defines what `number` means.
    pub fn notify(&self, topic: &T, number: Option<u64>) {
        if let Some(sender) = self.by_topic.get(topic) {
            sender.send_replace(number);
        }
    }

    /// Wakes all waiters. Call this when notifications may have been missed.
    pub fn notify_all(&self) {
        for sender in self.by_topic.values() {
            sender.send_replace(None);
        }
    }
}

/// Waits for notifications on one topic.
#[derive(Debug)]
pub struct NotificationWaiter {
    receiver: watch::Receiver<Option<u64>>,
}

impl NotificationWaiter {
    /// Waits for a notification that this waiter hasn't seen yet, and returns its number. `None`
    /// means that notifications may have been missed. This method is cancel safe.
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
    async fn early_notifications_are_kept_and_only_wake_their_topic() {
        let mut waiters = Waiters::default();
        let (mut here, mut there) = (waiters.add("a"), waiters.add("b"));
        waiters.notify(&"a", Some(1));
        assert_eq!(here.notified().await, Some(1));
        assert!(!there.receiver.has_changed().unwrap());
        waiters.notify_all();
        assert_eq!((here.notified().await, there.notified().await), (None, None));
    }
}
