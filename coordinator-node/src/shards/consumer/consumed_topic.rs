//! What a grant remembers about its topic consumer, across restarts of the work.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Cursor, Moment, Topic};

use crate::lease::LeaseState;
use crate::shards::keyspace::{DeferredSave, ShardLease};

/// How long a restarted consumer can wait for the item that it failed on before we conclude that the
/// item is gone. A gap or a message that isn't stored may not come again.
const REDELIVERY: Duration = Duration::from_secs(5);

/// The topic whose cursor a consumer keeps in a shard's checkpoint.
pub(crate) struct ConsumedTopic {
    pub(crate) topic: Topic,
    pub(crate) deferred: Arc<DeferredSave>,
    lease: Arc<LeaseState>,
    unhandled: Mutex<Option<Unhandled>>,
}

/// An item that the work has been given, and hasn't finished.
struct Unhandled {
    cursor: Option<Cursor>,
    first_delivered: Moment,
    /// How long it had been stored by then, once that is known.
    earlier_wait: Option<Duration>,
    failures: u32,
    /// When a restarted consumer began to wait for it.
    awaited_since: Option<Moment>,
}

impl ShardLease {
    /// Returns the grant's consumer, if it consumes a topic.
    pub(super) fn consumed_topic(&self) -> Option<&ConsumedTopic> {
        let consumer: &dyn Any = self.consumer()?;
        consumer.downcast_ref()
    }
}

impl ConsumedTopic {
    pub(super) fn new(topic: Topic, lease: Arc<LeaseState>) -> Self {
        Self { topic, deferred: Arc::default(), lease, unhandled: Mutex::default() }
    }

    /// Records that the consumer is waiting for an item.
    pub(crate) fn awaiting(&self, now: Moment) {
        if let Some(item) = &mut *self.unhandled.lock() {
            item.awaited_since.get_or_insert(now);
        }
    }

    /// Records that the work has been given an item, which may be the one that it failed on.
    pub(crate) fn delivered(&self, cursor: Option<&Cursor>, now: Moment) {
        let mut unhandled = self.unhandled.lock();
        match &mut *unhandled {
            // A gap before a failing message comes again with it, and must not displace it.
            Some(item) if cursor.is_none() || item.cursor.as_ref() == cursor => {
                item.awaited_since = None;
            }
            Some(_) | None => {
                *unhandled = Some(Unhandled {
                    cursor: cursor.cloned(),
                    first_delivered: now,
                    earlier_wait: None,
                    failures: 0,
                    awaited_since: None,
                });
            }
        }
    }

    /// Records that the work has handled the item that has this cursor, or one that has none.
    pub(crate) fn handled(&self, cursor: Option<&Cursor>) {
        self.unhandled.lock().take_if(|item| cursor.is_some() || item.cursor.is_none());
    }

    /// Records that the work failed on its item, and returns how many times in a row it has.
    pub(crate) fn failed(&self) -> u32 {
        self.unhandled.lock().as_mut().map_or(0, |item| {
            item.failures = item.failures.saturating_add(1);
            item.failures
        })
    }

    /// Returns how many times in a row the work has failed on its item.
    pub(crate) fn failures(&self) -> u32 {
        self.unhandled.lock().as_ref().map_or(0, |item| item.failures)
    }

    pub(super) fn has_unhandled(&self) -> bool {
        self.unhandled.lock().is_some()
    }

    /// Returns how long the unhandled item has waited, if there is one. `age` returns the time since
    /// a message was stored. Without that, the wait is counted from the first delivery.
    pub(super) fn wait(
        &self,
        now: Moment,
        age: impl Fn(&Cursor) -> Option<Duration>,
    ) -> Option<Duration> {
        let mut unhandled = self.unhandled.lock();
        unhandled.take_if(|item| {
            let is_gone = item.awaited_since.is_some_and(|since| now.since(since) >= REDELIVERY);
            is_gone || self.lease.lease().is_err()
        });
        let item = unhandled.as_mut()?;
        let since_delivery = now.since(item.first_delivered);
        if item.earlier_wait.is_none() {
            let age = item.cursor.as_ref().and_then(age);
            item.earlier_wait = age.map(|age| age.saturating_sub(since_delivery));
        }
        Some(since_delivery.saturating_add(item.earlier_wait.unwrap_or_default()))
    }
}
