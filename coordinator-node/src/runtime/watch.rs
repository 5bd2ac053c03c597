//! A minimal version of tokio's `watch` channel that wakes waiters in FIFO order.
//!
//! Tokio wakes them in a random order that tests can't seed, which would break the memory backend's
//! promise of deterministic runs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use tokio::sync::Notify;

/// The sending half of the channel.
#[derive(Debug, Default)]
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// The receiving half of the channel.
#[derive(Debug)]
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen_version: u64,
}

/// The sender was dropped, so the value can no longer change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closed;

/// A read lock on the current value. Don't hold it across an await.
pub(crate) type Ref<'a, T> = RwLockReadGuard<'a, T>;

#[derive(Debug, Default)]
struct Shared<T> {
    value: RwLock<T>,
    version: AtomicU64,
    closed: AtomicBool,
    changed: Notify,
}

/// Creates a channel, with the initial value marked as seen.
pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Shared<T> {
    fn read(&self) -> Ref<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the version differs from `seen_version`, and returns it.
    async fn next_version(&self, seen_version: u64) -> Result<u64, Closed> {
        loop {
            // Register before reading the version, so a concurrent change isn't missed.
            let changed = self.changed.notified();
            // Read this first too, or a value sent just before the channel closes could be missed.
            let is_closed = self.closed.load(Ordering::Acquire);
            let version = self.version.load(Ordering::Acquire);
            if version != seen_version {
                return Ok(version);
            }
            if is_closed {
                return Err(Closed);
            }
            changed.await;
        }
    }
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            changed: Notify::new(),
        }))
    }

    /// Returns a receiver that has seen the current value.
    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { seen_version: self.0.version.load(Ordering::Acquire), shared: self.0.clone() }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.0.read()
    }

    pub(crate) fn send_replace(&self, value: T) -> T {
        let mut former = value;
        self.send_modify(|current| std::mem::swap(current, &mut former));
        former
    }

    pub(crate) fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            change(value);
            true
        });
    }

    /// Replaces the value, waking receivers only if it changed.
    pub(crate) fn send_if_different(&self, value: T)
    where
        T: PartialEq,
    {
        self.send_if_modified(|current| std::mem::replace(current, value) != *current);
    }

    /// Modifies the value in place, waking receivers only if `change` returns `true`.
    pub(crate) fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        {
            let mut value = self.0.value.write().unwrap_or_else(PoisonError::into_inner);
            if !change(&mut value) {
                return false;
            }
            self.0.version.fetch_add(1, Ordering::AcqRel);
        }
        self.0.changed.notify_waiters();
        true
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Release);
        self.0.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.shared.read()
    }

    /// Returns the value, and marks it as seen.
    pub(crate) fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.read();
        // Read the version under the lock, so it matches the returned value.
        self.seen_version = self.shared.version.load(Ordering::Acquire);
        value
    }

    /// Marks the current value as unseen.
    pub(crate) fn mark_changed(&mut self) {
        self.seen_version = self.seen_version.wrapping_sub(1);
    }

    /// Waits for an unseen value and marks it as seen. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<(), Closed> {
        self.seen_version = self.shared.next_version(self.seen_version).await?;
        Ok(())
    }

    /// Waits until the value satisfies `predicate`, checking the current value first. Cancel safe.
    pub(crate) async fn wait_for(
        &mut self,
        mut predicate: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, Closed> {
        loop {
            {
                let value = self.shared.read();
                self.seen_version = self.shared.version.load(Ordering::Acquire);
                if predicate(&value) {
                    return Ok(value);
                }
            }
            self.shared.next_version(self.seen_version).await?;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), seen_version: self.seen_version }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn changes_are_seen_once_and_closing_is_an_error() {
        let (sender, mut receiver) = channel(1);
        sender.send_modify(|value| *value = 2);
        assert_eq!(receiver.changed().await, Ok(()));
        assert_eq!(*receiver.borrow(), 2);
        assert!(!sender.send_if_modified(|_| false));
        assert_eq!(sender.send_replace(3), 2);
        assert_eq!(*receiver.borrow_and_update(), 3);
        receiver.mark_changed();
        assert_eq!(receiver.changed().await, Ok(()));
        drop(sender);
        assert_eq!(receiver.changed().await, Err(Closed));
    }

    #[tokio::test]
    async fn wait_for_returns_when_the_predicate_holds() {
        let (sender, mut receiver) = channel(0);
        let waiting = tokio::spawn(async move { receiver.wait_for(|it| *it == 3).await.is_ok() });
        for value in 1..4 {
            tokio::task::yield_now().await;
            sender.send_replace(value);
        }
        assert!(waiting.await.unwrap());
    }

    #[tokio::test]
    async fn the_last_value_is_seen_before_the_channel_closes() {
        let (sender, mut receiver) = channel(1);
        sender.send_replace(2);
        drop(sender);
        assert_eq!(receiver.changed().await, Ok(()));
        assert_eq!(receiver.changed().await, Err(Closed));
    }

    #[tokio::test]
    async fn wait_for_returns_the_value_that_it_checked_while_another_thread_sends() {
        let (sender, mut receiver) = channel(0);
        let sending = std::thread::spawn(move || {
            // End on an odd value, so that the last wait fails.
            for value in 1..=200_001 {
                sender.send_replace(value);
            }
        });
        while let Ok(value) = receiver.wait_for(|value| value % 2 == 0).await {
            assert_eq!(*value % 2, 0);
        }
        sending.join().unwrap();
    }

    #[tokio::test]
    async fn waiters_are_woken_in_fifo_order() {
        for _ in 0..8 {
            let (sender, receiver) = channel(());
            let woken = Arc::new(Mutex::new(Vec::new()));
            let waiters = (0..16).map(|number| {
                let (mut receiver, woken) = (receiver.clone(), woken.clone());
                tokio::spawn(async move {
                    receiver.changed().await.unwrap();
                    woken.lock().unwrap().push(number);
                })
            });
            let waiters: Vec<_> = waiters.collect();
            tokio::task::yield_now().await;
            sender.send_replace(());
            for waiter in waiters {
                waiter.await.unwrap();
            }
            assert_eq!(*woken.lock().unwrap(), (0..16).collect::<Vec<_>>());
        }
    }
}
