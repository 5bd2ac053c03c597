//! The cluster bus: typed broadcast messages with gap detection.

mod best_effort;
mod feed;
mod message;
mod outgoing;
mod queue;
mod sharded;
mod subscribe;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::{
    BoxError, BusError, Bytes, ClusterBus, Group, Payload, Start, Topic, scoped,
};
use tracing::warn;

use crate::errors::RuntimeEnded;
use crate::runtime::context::Context;
use crate::runtime::portable::timeout;
use crate::runtime::tasks::Handle;
use best_effort::BestEffortPublishers;
use feed::{Reader, TopicFeed};
#[cfg(feature = "json")]
pub use message::Json;
pub use message::{Incoming, Malformed, Message};
use outgoing::{Entry, Flusher, Outgoing, PublishReceipt, ShutDown};
use queue::Queue;
pub use sharded::{ShardEvent, ShardSubscription, ShardedTopic};
pub use subscribe::{Subscribe, Subscription};

/// How long shutdown waits for queued messages to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of cached wire names.
const MAX_CACHED_TOPICS: usize = 4_096;

/// A handle for publishing and subscribing to topics. Cheap to clone.
///
/// Topics are scoped to the node's group, so different groups can use the same topic names.
///
/// # Example
/// See [`Subscription`] for the receiving side.
///
/// ```
/// use coordinator_node::{BusError, Node, Topic};
///
/// const CHANGED: Topic<String> = Topic::new("changed");
///
/// async fn announce(node: &Node, articles: &[String]) -> Result<(), BusError> {
///     // Queue every message before awaiting, so they are batched.
///     let bus = node.bus();
///     let sent: Vec<_> = articles.iter().map(|name| bus.publish(&CHANGED, name)).collect();
///     for accepted in sent {
///         accepted.await?;
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Bus {
    shared: Result<Arc<Inner>, Missing>,
}

impl fmt::Debug for Bus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.shared {
            Ok(shared) => write!(f, "Bus({:?})", shared.context.group),
            Err(_) => f.write_str("Bus(missing)"),
        }
    }
}

/// The error returned when the backend doesn't provide a bus.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "this node's backend does not provide `bus`; behind a Postgres pooler, add `durable=true` to \
     every process's URL"
)]
pub(crate) struct Missing;

/// The payload exceeds the bus's size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("payload is {given} bytes; the limit is {allowed}")]
#[non_exhaustive]
pub struct PayloadTooLarge {
    /// The size of the encoded payload, in bytes.
    pub given: usize,
    /// The maximum payload size, in bytes.
    pub allowed: usize,
}

impl Bus {
    /// Starts the flusher. If the backend has no bus, every call fails with [`Missing`].
    pub(crate) fn start(context: &Arc<Context>) -> Self {
        let shared = context.backend.bus.clone().ok_or(Missing).map(|bus| {
            let outgoing = Arc::new(Outgoing::new());
            let flusher = Flusher::new(context.clone(), bus.clone(), outgoing.clone());
            Arc::new(Inner {
                flusher: Mutex::new(Some(context.tasks.spawn(flusher.run()))),
                context: context.clone(),
                payload_limit: bus.capabilities().payload_limit,
                bus,
                outgoing,
                wire_topics: Mutex::default(),
                feeds: Mutex::default(),
                best_effort: Arc::default(),
            })
        });
        Self { shared }
    }

    /// Returns `true` if the backend has a bus.
    pub(crate) fn exists(&self) -> bool {
        self.shared.is_ok()
    }

    /// Returns `true` if the backend has a bus that stores messages.
    pub(crate) fn is_durable(&self) -> bool {
        self.shared.as_ref().is_ok_and(|shared| shared.bus.capabilities().durable)
    }

    /// Flushes the publish queue for up to 5 seconds, then closes all subscriptions and discards
    /// their buffered messages (H17). Idempotent.
    pub(crate) async fn close(&self) {
        let Ok(shared) = &self.shared else { return };
        shared.outgoing.close();
        let flusher = shared.flusher.lock().take();
        if let Some(mut flusher) = flusher
            && timeout(FLUSH_TIMEOUT, &mut flusher).await.is_err()
        {
            warn!(group = %shared.context.group, "timed out flushing the publish queue; dropping unsent messages");
            flusher.abort();
            shared.outgoing.abandon();
        }
        shared.close_feeds();
    }

    /// Publishes a message to every subscriber of the topic, including those on this node.
    ///
    /// The message is encoded and queued immediately, so messages are sent in call order. The
    /// returned future completes once the backend has accepted the message. If the 16 MiB queue is
    /// full, the future first waits for capacity, and messages are then sent in the order their
    /// futures were awaited.
    ///
    /// For higher throughput, call `publish` for every message before awaiting any of the futures.
    /// Messages queued while a batch is in flight are sent together in the next batch.
    ///
    /// # Errors
    /// - [`BusError::Rejected`] if the payload can't be encoded or is [too large](PayloadTooLarge),
    ///   the topic name is invalid, the bus is missing or shut down, or the backend rejects the
    ///   message. The message was not sent.
    /// - [`BusError::Unavailable`] after 5 seconds with a full or stalled queue or an unreachable
    ///   backend. The message was not sent.
    /// - [`BusError::Indeterminate`] if the outcome is still unknown after 5 seconds of retries.
    ///
    /// If a message with an unknown outcome doesn't arrive, subscribers receive a gap instead.
    ///
    /// # Cancel safety
    /// A queued message is still sent if you drop the future. A message that is still waiting for
    /// queue capacity is discarded.
    pub fn publish<T: Payload>(
        &self,
        topic: &Topic<T>,
        message: &T,
    ) -> impl Future<Output = Result<(), BusError>> + Send + use<T> {
        let pending = self.open().and_then(|shared| {
            topic.check()?;
            let wire = shared.wire_topic(topic);
            shared.begin_publish(wire, message.encode()?)
        });
        finish_publish(pending, topic.untyped())
    }

    /// Returns a builder for a subscription to `topic`. Await it to subscribe.
    pub fn subscribe<T: Payload>(&self, topic: &Topic<T>) -> Subscribe<T> {
        let wire = match &self.shared {
            Ok(shared) => shared.wire_topic(topic),
            Err(_) => topic.untyped(),
        };
        Subscribe::new(self.shared.clone(), topic.clone(), wire)
    }

    /// Divides `topic` among shards by each message's `key`, so that the shards of this process can
    /// share one subscription. Call this once, and give each shard a clone of the result.
    pub fn sharded<T: Payload, K: AsRef<[u8]>>(
        &self,
        topic: &Topic<T>,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> ShardedTopic<T> {
        ShardedTopic::new(self.shared.clone(), topic.clone(), key)
    }

    /// Publishes an internal message. `topic` must be the full wire name.
    pub(crate) fn publish_raw(
        &self,
        topic: &Topic,
        payload: Bytes,
    ) -> impl Future<Output = Result<(), BusError>> + Send + use<> {
        let pending = self.open().and_then(|shared| shared.begin_publish(topic.clone(), payload));
        finish_publish(pending, topic.clone())
    }

    /// Subscribes to internal messages. `topic` must be the full wire name.
    pub(crate) fn subscribe_raw(&self, topic: &Topic) -> Subscribe<Bytes> {
        Subscribe::new(self.shared.clone(), topic.clone(), topic.clone())
    }

    fn open(&self) -> Result<&Arc<Inner>, BoxError> {
        let shared = self.shared.as_ref().map_err(|missing| *missing)?;
        shared.check_runtime()?;
        Ok(shared)
    }
}

/// Returns the name under which an application's topic reaches the backend.
fn wire_name(group: &Group, topic: &str) -> String {
    scoped(group, "topic", topic)
}

/// Extracts the cause from a backend error, so that it can be rewrapped with the user-facing topic
/// name.
pub(crate) fn into_cause(error: BusError) -> BoxError {
    match error {
        BusError::Unavailable { source, .. }
        | BusError::Indeterminate { source, .. }
        | BusError::Rejected { source, .. } => source,
        other => other.into(),
    }
}

/// The result of the synchronous half of a publish.
enum PendingPublish {
    Queued(PublishReceipt),
    Waiting { shared: Arc<Inner>, entry: Entry },
}

/// Runs the asynchronous half of a publish.
async fn finish_publish(
    pending: Result<PendingPublish, BoxError>,
    topic: Topic,
) -> Result<(), BusError> {
    let failed = |error: StoreError| error.into_bus_error("publish to", &topic);
    let receipt = match pending {
        Ok(PendingPublish::Queued(receipt)) => receipt,
        Ok(PendingPublish::Waiting { shared, entry }) => {
            shared.outgoing.reserve(&entry).await.map_err(failed)?;
            shared
                .outgoing
                .push(|| shared.context.steady(), entry)
                .map_err(|error| BusError::rejected("publish to", &topic, error))?
        }
        Err(error) => return Err(BusError::rejected("publish to", topic, error)),
    };
    receipt.accepted().await.map_err(failed)
}

/// Shared bus state: one flusher, plus the feeds for all subscribed topics.
struct Inner {
    context: Arc<Context>,
    bus: Arc<dyn ClusterBus>,
    payload_limit: Option<usize>,
    outgoing: Arc<Outgoing>,
    flusher: Mutex<Option<Handle<()>>>,
    /// Caches the wire name of each topic.
    wire_topics: Mutex<BTreeMap<String, Topic>>,
    feeds: Mutex<Feeds>,
    best_effort: Arc<BestEffortPublishers>,
}

#[derive(Default)]
struct Feeds {
    /// Feeds for `Start::Now` subscribers, one per wire name.
    shared: BTreeMap<Topic, Arc<TopicFeed>>,
    /// Feeds that replay earlier messages, one per subscriber.
    dedicated: Vec<Arc<TopicFeed>>,
    closed: bool,
}

impl Inner {
    fn check_runtime(&self) -> Result<(), RuntimeEnded> {
        if self.context.runtime_ended.is_cancelled() {
            return Err(RuntimeEnded);
        }
        Ok(())
    }

    /// Returns the topic's wire name, `group/topic/name`, which keeps groups isolated. Native store
    /// channels are not prefixed.
    fn wire_topic<T>(&self, topic: &Topic<T>) -> Topic {
        if topic.is_channel() {
            return topic.untyped();
        }
        let name = topic.name();
        let mut wire_topics = self.wire_topics.lock();
        if let Some(wire) = wire_topics.get(name) {
            return wire.clone();
        }
        if wire_topics.len() >= MAX_CACHED_TOPICS {
            wire_topics.clear();
        }
        let wire = Topic::named(wire_name(&self.context.group, name));
        wire_topics.insert(name.to_owned(), wire.clone());
        wire
    }

    fn begin_publish(
        self: &Arc<Self>,
        topic: Topic,
        payload: Bytes,
    ) -> Result<PendingPublish, BoxError> {
        let given = payload.len();
        if let Some(allowed) = self.payload_limit
            && given > allowed
        {
            return Err(PayloadTooLarge { given, allowed }.into());
        }
        let entry = Entry { topic, payload };
        if !self.outgoing.try_reserve(&entry)? {
            return Ok(PendingPublish::Waiting { shared: self.clone(), entry });
        }
        let receipt = self.outgoing.push(|| self.context.steady(), entry)?;
        Ok(PendingPublish::Queued(receipt))
    }

    /// Attaches a subscriber's queue to a feed, opening the feed if necessary.
    fn join_feed(
        &self,
        wire: Topic,
        start: Start,
        queue: Arc<Queue>,
    ) -> Result<Arc<TopicFeed>, ShutDown> {
        let mut feeds = self.feeds.lock();
        if feeds.closed {
            return Err(ShutDown);
        }
        if start == Start::Now
            && let Some(feed) = feeds.shared.get(&wire)
            && feed.is_usable()
        {
            feed.attach(queue);
            return Ok(feed.clone());
        }

        let feed = TopicFeed::new(wire, start);
        feed.attach(queue);
        if feed.is_shared() {
            feeds.shared.insert(feed.topic.clone(), feed.clone());
        } else {
            feeds.dedicated.push(feed.clone());
        }
        let reader =
            Reader::new(self.context.clone(), self.bus.clone(), feed.clone(), &self.best_effort);
        drop(self.context.tasks.spawn(reader.run()));
        Ok(feed)
    }

    /// Detaches a subscriber's queue, and stops the feed if that was its last subscriber.
    fn leave_feed(&self, feed: &Arc<TopicFeed>, queue: &Arc<Queue>) {
        let mut feeds = self.feeds.lock();
        let was_last_subscriber = feed.detach(queue);
        if !was_last_subscriber {
            return;
        }
        feed.end();
        feeds.dedicated.retain(|other| !Arc::ptr_eq(other, feed));
        // If this feed was rejected, a newer one may have replaced it.
        if feeds.shared.get(&feed.topic).is_some_and(|current| Arc::ptr_eq(current, feed)) {
            feeds.shared.remove(&feed.topic);
        }
    }

    fn close_feeds(&self) {
        let ended = {
            let mut feeds = self.feeds.lock();
            std::mem::replace(&mut *feeds, Feeds { closed: true, ..Feeds::default() })
        };
        for feed in ended.shared.into_values().chain(ended.dedicated) {
            feed.close();
        }
    }
}
