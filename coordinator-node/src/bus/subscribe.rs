//! Subscriptions, as users see them.

use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use coordinator_core::{BoxError, BusError, Gap, GapCause, MemberId, Payload, Start, Topic};
use futures_core::Stream;
use tokio::task::coop::poll_proceed;

use super::feed::TopicFeed;
use super::message::{Incoming, Malformed, Message};
use super::queue::{Chunk, Event, Item, QUEUE_MESSAGES, Queue};
use super::{Inner, Missing};

/// A subscription that is not made yet: set its options, and await it.
///
/// ```no_run
/// # use coordinator_node::{Bus, BusError, Subscription, Topic};
/// const NEWS: Topic<String> = Topic::new("news");
///
/// async fn news_of_others(bus: &Bus) -> Result<Subscription<String>, BusError> {
///     bus.subscribe(&NEWS).others_only().capacity(64).await
/// }
/// ```
#[must_use = "nothing is subscribed to until this is awaited"]
pub struct Subscribe<T> {
    bus: Result<Arc<Inner>, Missing>,
    topic: Topic<T>,
    /// The topic's name on the wire.
    wire: Topic,
    start: Start,
    others_only: bool,
    capacity: usize,
}

impl<T> fmt::Debug for Subscribe<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscribe")
            .field("topic", &self.topic)
            .field("start", &self.start)
            .field("others_only", &self.others_only)
            .field("capacity", &self.capacity)
            .finish_non_exhaustive()
    }
}

impl<T: Payload> Subscribe<T> {
    pub(super) fn new(bus: Result<Arc<Inner>, Missing>, topic: Topic<T>, wire: Topic) -> Self {
        Self {
            bus,
            topic,
            wire,
            start: Start::Now,
            others_only: false,
            capacity: QUEUE_MESSAGES,
        }
    }

    /// Sets where to begin: with messages that are published from now on (the default), or in the
    /// past, which only a durable bus can do. A subscription that begins in the past reads at its
    /// own pace: when its queue is full it stops reading, and drops nothing.
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Omits messages that this node publishes itself, which are delivered by default. Refused on a
    /// [channel of the store](Topic::channel).
    pub fn others_only(mut self) -> Self {
        self.others_only = true;
        self
    }

    /// Sets how many messages may wait for this subscriber: at least 1, and 1,024 by default. In
    /// addition, up to 128 may already be on their way to `next`. In any case, no more than 8 MiB
    /// wait.
    ///
    /// If more messages arrive, the newest are dropped, and reported as a gap with
    /// [`GapCause::Slow`] and their exact number.
    pub fn capacity(mut self, messages: usize) -> Self {
        self.capacity = messages;
        self
    }

    async fn subscribe(self) -> Result<Subscription<T>, BusError> {
        let rejected =
            |source: BoxError| BusError::rejected("subscribe", self.topic.untyped(), source);
        let bus = self.bus.map_err(|missing| rejected(missing.into()))?;
        bus.check_runtime()
            .map_err(|ended| rejected(ended.into()))?;
        self.topic.check().map_err(|bad| rejected(bad.into()))?;
        if self.topic.is_channel() {
            self.start.must_be_now()?;
            if self.others_only {
                return Err(rejected(UnknownSender.into()));
            }
        }
        let backpressure = self.start != Start::Now;
        let queue = Arc::new(Queue::new(self.capacity, self.others_only, backpressure));
        let feed = bus.join_feed(self.wire, self.start, queue.clone());
        let feed = feed.map_err(|down| rejected(down.into()))?;
        // From here on, dropping this future detaches the queue again.
        let subscription = Subscription {
            bus,
            feed,
            queue,
            current_chunk: None,
            topic: self.topic,
            origin: None,
        };
        match subscription.feed.live().await {
            Ok(waited) => {
                if waited && subscription.feed.is_shared() {
                    // Drops messages from before the subscription was live, and the gap of a
                    // reconnect that concerns only older subscribers.
                    subscription.queue.clear();
                }
                Ok(subscription)
            }
            Err(failure) => Err(failure.into_bus_error("subscribe", &subscription.topic.untyped())),
        }
    }
}

/// Messages on a channel of the store do not name their sender.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "`others_only` cannot be kept on a channel of the store: nobody can tell there who has sent a message"
)]
struct UnknownSender;

impl<T: Payload> IntoFuture for Subscribe<T> {
    type Output = Result<Subscription<T>, BusError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    /// Subscribes. The subscription is live when this returns: messages that anybody publishes
    /// afterwards arrive, or are reported as a gap. During an outage this waits for up to 5
    /// seconds, and then fails with [`BusError::Unavailable`]. Cancel safe.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.subscribe())
    }
}

/// Yields the messages of a topic. Dropping it unsubscribes.
///
/// # Example
/// A cache that is told of changes:
///
/// ```
/// use coordinator_node::{BusError, Incoming, Node, Topic};
/// # use std::{collections::BTreeMap, sync::Mutex};
///
/// const CHANGED: Topic<String> = Topic::new("changed");
///
/// async fn invalidate(node: &Node, cache: &Mutex<BTreeMap<String, u64>>) -> Result<(), BusError> {
///     let mut changes = node.bus().subscribe(&CHANGED).await?;
///     cache.lock().unwrap().clear(); // earlier changes are not delivered
///     while let Some(change) = changes.next().await {
///         let mut cache = cache.lock().unwrap();
///         match change {
///             Incoming::Message(changed) => drop(cache.remove(&changed.payload)),
///             Incoming::Gap(_) | Incoming::Malformed(_) => cache.clear(), // all may have changed
///         }
///     }
///     Ok(())
/// }
/// ```
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    bus: Arc<Inner>,
    feed: Arc<TopicFeed>,
    queue: Arc<Queue>,
    /// The events that were taken out of the queue and not yielded yet.
    current_chunk: Option<(Arc<Chunk>, Range<usize>)>,
    topic: Topic<T>,
    /// A copy of the last origin. If subscribers on several threads shared one copy, their
    /// reference counts would contend for it.
    origin: Option<MemberId>,
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl<T: Payload> Subscription<T> {
    /// The next message, gap or malformed message; `None` after the node has shut down, or its
    /// runtime has ended.
    ///
    /// Cancel safe: if the call is dropped, the next one returns the same item.
    pub async fn next(&mut self) -> Option<Incoming<T>> {
        poll_fn(|cx| self.poll_incoming(cx)).await
    }

    fn poll_incoming(&mut self, cx: &mut Context<'_>) -> Poll<Option<Incoming<T>>> {
        loop {
            // H17: after the node's shutdown, not even events of the current chunk are yielded.
            if self.queue.is_closed() {
                self.current_chunk = None;
                return Poll::Ready(None);
            }
            if let Some(incoming) = self.next_in_chunk() {
                return Poll::Ready(Some(incoming));
            }
            // A subscriber that always finds messages must not keep other tasks from running.
            let turn = ready!(poll_proceed(cx));
            match ready!(self.queue.poll_pop(cx)) {
                Some(Item::Events(chunk, range)) => self.current_chunk = Some((chunk, range)),
                Some(Item::Slow(missing)) => {
                    turn.made_progress();
                    return Poll::Ready(Some(Incoming::Gap(self.slow(missing))));
                }
                None => return Poll::Ready(None),
            }
            turn.made_progress();
        }
    }

    fn next_in_chunk(&mut self) -> Option<Incoming<T>> {
        let (chunk, range) = self.current_chunk.as_mut()?;
        // Advanced before the event is decoded, so that a decoder that panics does not get the same
        // event again.
        let index = range.next();
        if let Some(event) = index.and_then(|index| chunk.event(index)) {
            return Some(decode(&self.topic, &mut self.origin, event));
        }
        self.current_chunk = None;
        None
    }

    fn slow(&self, missing: Option<u64>) -> Gap {
        let mut gap = Gap::new(GapCause::Slow);
        gap.topic = Some(self.topic.untyped());
        gap.missing = missing;
        gap
    }
}

/// Decodes an event. This runs in the subscriber's own task, so that a failing decoder affects
/// nobody else (B11).
fn decode<T: Payload>(
    topic: &Topic<T>,
    known: &mut Option<MemberId>,
    event: &Event,
) -> Incoming<T> {
    match event {
        Event::Message {
            origin,
            cursor,
            payload,
            own: _,
        } => match T::decode(payload.clone()) {
            Ok(payload) => Incoming::Message(Message {
                topic: topic.clone(),
                origin: copy_of(origin, known),
                cursor: cursor.clone(),
                payload,
            }),
            Err(error) => {
                crate::telemetry::count(crate::telemetry::BUS_MALFORMED, 1, &[]);
                Incoming::Malformed(Malformed {
                    topic: topic.untyped(),
                    origin: Some(origin.clone()),
                    cursor: cursor.clone(),
                    error,
                    bytes: payload.clone(),
                })
            }
        },
        Event::Gap(gap) => {
            let mut gap = Gap::clone(gap);
            gap.topic = Some(topic.untyped());
            Incoming::Gap(gap)
        }
        Event::Malformed(bad) => Incoming::Malformed(Malformed {
            topic: topic.untyped(),
            origin: None,
            cursor: bad.cursor.clone(),
            error: bad.error.clone().into(),
            bytes: coordinator_core::Bytes::new(),
        }),
    }
}

impl<T> Unpin for Subscription<T> {}

impl<T: Payload> Stream for Subscription<T> {
    type Item = Incoming<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_incoming(cx)
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.bus.leave_feed(&self.feed, &self.queue);
    }
}

/// Returns a clone of our own copy of the name.
fn copy_of(origin: &MemberId, known: &mut Option<MemberId>) -> MemberId {
    match known {
        Some(known) if known == origin => known.clone(),
        _ => known.insert(MemberId::from(origin.as_str())).clone(),
    }
}
