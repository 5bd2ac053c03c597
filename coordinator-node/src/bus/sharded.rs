//! Lets the shards of one process share a subscription.

mod buffer;
mod fanout;
mod lane;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{
    BoxError, BusError, Bytes, Cursor, Gap, MemberId, Payload, Routing, ShardId, Start, Topic,
};
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tracing::warn;

use super::message::{Incoming, Malformed, Message};
use super::outgoing::ShutDown;
use super::subscribe::decode;
use super::{Inner, Missing};
use crate::runtime::failures::panic_message;
use crate::runtime::portable::sleep;
use fanout::{Next, ReaderId};
use lane::Shared;

const PROGRESS_EVERY: Duration = Duration::from_secs(10);
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(1);

type Route = dyn Fn(&Bytes, Split) -> Result<ShardId, BoxError> + Send + Sync;
type Split = (Routing, NonZeroU16);

/// A topic whose messages are divided among shards by key, created by
/// [`Bus::sharded`](crate::Bus::sharded).
///
/// Shards that read through the same value or its clones share one subscription, so the process
/// reads each message once instead of once per shard. Each shard receives only its own keys, in
/// order, from its own position. Read with
/// [`OwnedShard::consume_sharded`](crate::OwnedShard::consume_sharded), which saves that position.
///
/// ```
/// use coordinator_node::{Incoming, Node, RunError, Topic};
///
/// const SIGNUPS: Topic<String> = Topic::new("signups");
///
/// async fn welcome(node: &Node) -> Result<(), RunError> {
///     let signups = node.bus().sharded(&SIGNUPS, |email| email.clone());
///     node.sharding("welcome")
///         .run(async move |shard| {
///             let mut signups = shard.consume_sharded(&signups).await?;
///             while let Some(incoming) = signups.next().await? {
///                 match incoming {
///                     Incoming::Message(signup) => println!("welcome, {}", signup.payload),
///                     missed => eprintln!("missed signups: {missed:?}"),
///                 }
///             }
///             Ok(())
///         })
///         .await
/// }
/// ```
///
/// # Late and slow shards
/// The shards share a buffer of 16,384 messages or 16 MiB. A shard whose position isn't in the
/// buffer reads from the log until it catches up with the others. A shard that falls a full buffer
/// behind delays the others for up to a second, and then does the same. Neither loses messages.
///
/// Shards that [subscribe](crate::OwnedShard::subscribe) at [`Start::Now`] are never waited for.
/// Their buffer holds as many messages as fit in 16 MiB, where each one counts as its payload plus
/// 128 bytes. A shard that falls a full buffer behind receives a
/// [`GapCause::Slow`](crate::GapCause::Slow) gap. This is the only start that a best-effort bus
/// supports.
pub struct ShardedTopic<T> {
    bus: Result<Arc<Inner>, Missing>,
    topic: Topic<T>,
    route: Arc<Route>,
    progress_every: Duration,
    splits: Arc<Mutex<BTreeMap<Split, Weak<Shared>>>>,
}

impl<T: Payload> ShardedTopic<T> {
    pub(super) fn new<K: AsRef<[u8]>>(
        bus: Result<Arc<Inner>, Missing>,
        topic: Topic<T>,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> Self {
        let route = move |payload: &Bytes, (routing, count): Split| {
            Ok(routing.shard_of(key(&T::decode(payload.clone())?), count))
        };
        Self {
            bus,
            topic,
            route: Arc::new(route),
            progress_every: PROGRESS_EVERY,
            splits: Arc::default(),
        }
    }

    /// Sets how often a shard's position advances while only other shards have messages. A consumer
    /// saves it, and a subscription yields [`ShardEvent::Progress`]. The default is 10 seconds. Call
    /// this before cloning, because the result doesn't share subscriptions with earlier clones.
    #[must_use]
    pub fn progress_every(mut self, interval: Duration) -> Self {
        self.progress_every = interval;
        self.splits = Arc::default();
        self
    }

    pub(crate) fn topic(&self) -> &Topic<T> {
        &self.topic
    }

    pub(crate) async fn subscribe(
        &self,
        split: Split,
        shard: ShardId,
        start: Start,
    ) -> Result<ShardSubscription<T>, BusError> {
        let topic = self.topic.untyped();
        let rejected = |source: BoxError| BusError::rejected("subscribe to", &topic, source);
        let shared = self.shared(split).map_err(|missing| rejected(missing.into()))?;
        let wake = Arc::new(Notify::new());
        // From here on, dropping this future removes the reader.
        let subscription = ShardSubscription {
            id: shared.update(|fanout| fanout.add_reader(shard, start, wake.clone())),
            shared,
            wake,
            topic: self.topic.clone(),
            origin: None,
        };
        loop {
            match subscription.shared.update(|fanout| fanout.place(subscription.id)) {
                Ok(_) => return Ok(subscription),
                Err(Next::Failed(error)) => {
                    return Err(error.into_bus_error("subscribe to", &topic));
                }
                Err(Next::Closed) => return Err(rejected(ShutDown.into())),
                Err(Next::Wait | Next::Event(_) | Next::Progress(_)) => {
                    subscription.wake.notified().await;
                }
            }
        }
    }

    fn shared(&self, split: Split) -> Result<Arc<Shared>, Missing> {
        let mut splits = self.splits.lock();
        if let Some(shared) = splits.get(&split).and_then(Weak::upgrade) {
            return Ok(shared);
        }
        let route = self.route.clone();
        let route =
            move |payload: &Bytes| match catch_unwind(AssertUnwindSafe(|| route(payload, split))) {
                Ok(routed) => routed.map_err(|error| error.to_string()),
                Err(panic) => Err(format!("panicked: {}", panic_message(&*panic))),
            };
        let shared = Arc::new(Shared {
            bus: self.bus.clone()?,
            topic: self.topic.untyped(),
            route: Box::new(route),
            progress_every: self.progress_every,
            fanout: Mutex::default(),
        });
        splits.retain(|_, shared| shared.strong_count() > 0);
        splits.insert(split, Arc::downgrade(&shared));
        Ok(shared)
    }
}

impl<T> Clone for ShardedTopic<T> {
    fn clone(&self) -> Self {
        Self {
            bus: self.bus.clone(),
            topic: self.topic.clone(),
            route: self.route.clone(),
            progress_every: self.progress_every,
            splits: self.splits.clone(),
        }
    }
}

impl<T> fmt::Debug for ShardedTopic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardedTopic").field("topic", &self.topic).finish_non_exhaustive()
    }
}

/// An item yielded by a [`ShardSubscription`]. This enum is deliberately exhaustive, so you have to
/// handle every case.
#[derive(Debug)]
pub enum ShardEvent<T> {
    /// A message whose key belongs to this shard.
    Message(Message<T>),
    /// Messages were missed, and some may have been for this shard.
    Gap(Gap),
    /// A message that could not be decoded, or whose key function panicked. Its key is unknown, so
    /// every shard receives it, without its payload or origin.
    Malformed(Malformed),
    /// This shard has received everything up to this cursor. Save it, so that an idle shard's
    /// checkpoint doesn't fall behind the log's retention.
    Progress(Cursor),
}

impl<T> ShardEvent<T> {
    /// Returns the position to save once you have handled this event, if it has one.
    pub fn cursor(&self) -> Option<&Cursor> {
        match self {
            Self::Message(message) => message.cursor.as_ref(),
            Self::Gap(_) => None,
            Self::Malformed(malformed) => malformed.cursor.as_ref(),
            Self::Progress(cursor) => Some(cursor),
        }
    }
}

/// One shard's part of a [`ShardedTopic`]. Dropping it unsubscribes.
#[must_use = "dropping a subscription unsubscribes"]
pub struct ShardSubscription<T> {
    shared: Arc<Shared>,
    id: ReaderId,
    wake: Arc<Notify>,
    topic: Topic<T>,
    origin: Option<MemberId>,
}

impl<T: Payload> ShardSubscription<T> {
    /// Returns the cursor of the next [`ShardEvent::Progress`] without waiting for it, if the shard has
    /// caught up.
    pub(crate) fn progress(&self) -> Option<Cursor> {
        self.shared.update(|fanout| fanout.progress(self.id))
    }

    /// Returns the next event, or `None` once the node or its runtime has shut down. Retries
    /// through outages.
    ///
    /// Cancel safe: dropping the future never loses an event.
    pub async fn next(&mut self) -> Option<ShardEvent<T>> {
        // Don't let a busy shard starve other tasks.
        consume_budget().await;
        let event = loop {
            match self.shared.update(|fanout| fanout.next(self.id)) {
                Next::Event(event) => break event,
                Next::Progress(cursor) => return Some(ShardEvent::Progress(cursor)),
                Next::Wait => self.wake.notified().await,
                Next::Failed(error) => {
                    warn!(topic = %self.shared.topic, %error, "cannot resume a shard's subscription; retrying");
                    sleep(RESUBSCRIBE_DELAY).await;
                }
                Next::Closed => return None,
            }
        };
        Some(match decode(&self.topic, &mut self.origin, &event) {
            Incoming::Message(message) => ShardEvent::Message(message),
            Incoming::Gap(gap) => ShardEvent::Gap(gap),
            Incoming::Malformed(malformed) => ShardEvent::Malformed(malformed),
        })
    }
}

impl<T> fmt::Debug for ShardSubscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardSubscription").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl<T> Drop for ShardSubscription<T> {
    fn drop(&mut self) {
        self.shared.update(|fanout| fanout.remove_reader(self.id));
    }
}
