//! The public subscription API.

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
use super::queue::{Chunk, Event, Item, Limit, Queue};
use super::{Inner, Missing};

/// A builder for a [`Subscription`]. Await it to subscribe.
///
/// ```no_run
/// # use coordinator_node::{Bus, BusError, Subscription, Topic};
/// const NEWS: Topic<String> = Topic::new("news");
///
/// async fn subscribe_to_peers(bus: &Bus) -> Result<Subscription<String>, BusError> {
///     bus.subscribe(&NEWS).others_only().capacity(64).await
/// }
/// ```
#[must_use = "does not subscribe unless awaited"]
pub struct Subscribe<T> {
    bus: Result<Arc<Inner>, Missing>,
    topic: Topic<T>,
    /// The topic's wire name.
    wire: Topic,
    start: Start,
    others_only: bool,
    capacity: Limit,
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
        Self { bus, topic, wire, start: Start::Now, others_only: false, capacity: Limit::Bytes }
    }

    /// Sets the starting position. By default, only new messages are delivered.
    ///
    /// Replaying earlier messages requires a durable bus. A replaying subscription applies
    /// backpressure when its queue is full, so it never drops messages.
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Skips messages published by this node, which are delivered by default. Subscribing to a
    /// [native store channel](Topic::channel) fails with this option.
    pub fn others_only(mut self) -> Self {
        self.others_only = true;
        self
    }

    /// Sets how many messages are buffered for this subscriber. The minimum is 1, and the buffer is
    /// also limited to 8 MiB of payloads.
    ///
    /// By default, the buffer holds as many messages as fit in 8 MiB. Once there are more than
    /// 1,024, each one counts as its payload plus 128 bytes.
    /// These limits exclude up to 128 messages that `next` has dequeued but
    /// not yet returned.
    ///
    /// When the buffer is full, new messages are dropped and reported as a [`GapCause::Slow`] gap.
    /// Its count is exact, or `None` if it also covers a loss of unknown size.
    pub fn capacity(mut self, messages: usize) -> Self {
        self.capacity = Limit::Messages(messages);
        self
    }

    async fn subscribe(self) -> Result<Subscription<T>, BusError> {
        let rejected =
            |source: BoxError| BusError::rejected("subscribe to", self.topic.untyped(), source);
        let bus = self.bus.map_err(|missing| rejected(missing.into()))?;
        bus.check_runtime().map_err(|ended| rejected(ended.into()))?;
        self.topic.check().map_err(|bad| rejected(bad.into()))?;
        if self.topic.is_channel() {
            let remedy = "use a topic, because a channel's messages aren't stored";
            self.start.__must_be_now_or(remedy)?;
            if self.others_only {
                return Err(rejected(UnknownSender.into()));
            }
        }

        let backpressure = self.start != Start::Now;
        let queue = Arc::new(Queue::new(self.capacity, self.others_only, backpressure));
        let feed = bus
            .join_feed(self.wire, self.start, queue.clone())
            .map_err(|down| rejected(down.into()))?;
        // From here on, dropping this future detaches the queue.
        let subscription =
            Subscription { bus, feed, queue, current_chunk: None, topic: self.topic, origin: None };

        match subscription.feed.wait_until_live().await {
            Ok(waited) => {
                if waited && subscription.feed.is_shared() {
                    // Discard anything queued before the feed went live, including reconnect gaps
                    // that only affect earlier subscribers.
                    subscription.queue.clear();
                }
                Ok(subscription)
            }
            Err(failure) => {
                Err(failure.into_bus_error("subscribe to", &subscription.topic.untyped()))
            }
        }
    }
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "`others_only` is not supported on native store channels, whose messages do not identify \
     their sender"
)]
struct UnknownSender;

impl<T: Payload> IntoFuture for Subscribe<T> {
    type Output = Result<Subscription<T>, BusError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    /// Subscribes to the topic. Once this completes, every newly published message is either
    /// delivered or reported as a gap. During an outage, it waits up to 5 seconds and then fails
    /// with [`BusError::Unavailable`]. Cancel safe.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.subscribe())
    }
}

/// A stream of messages from a topic. Dropping it unsubscribes.
///
/// # Example
/// Invalidating a cache:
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
///             Incoming::Gap(_) | Incoming::Malformed(_) => cache.clear(), // anything may be stale
///         }
///     }
///     Ok(())
/// }
/// ```
///
/// During a network partition, no gap arrives until the connection is back. Bypass the cache while
/// [`Health::is_ready`](crate::Health::is_ready) is false, and give its entries a maximum age.
///
/// # Handling messages on the leader only
/// Subscribe inside the term, and read with [`until_drain`](crate::Leadership::until_drain). The
/// loop then ends when the leader should step down or loses its lease, even if messages are buffered.
///
/// ```
/// use coordinator_node::{Leadership, Node, Topic, WorkResult};
///
/// const ORDERS: Topic<String> = Topic::new("orders");
///
/// async fn lead(node: &Node, term: &Leadership) -> WorkResult {
///     let mut orders = node.bus().subscribe(&ORDERS).await?;
///     while let Some(Some(incoming)) = term.until_drain(orders.next()).await {
///         println!("{incoming:?}");
///     }
///     Ok(())
/// }
/// ```
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    bus: Arc<Inner>,
    feed: Arc<TopicFeed>,
    queue: Arc<Queue>,
    /// Events that have been dequeued but not yet yielded.
    current_chunk: Option<(Arc<Chunk>, Range<usize>)>,
    topic: Topic<T>,
    /// A private copy of the last origin, to avoid reference count contention between subscribers
    /// on different threads.
    origin: Option<MemberId>,
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl<T: Payload> Subscription<T> {
    /// Returns the next message, gap or malformed message, or `None` once the node or its runtime
    /// has shut down.
    ///
    /// Cancel safe: dropping the future never loses an item.
    pub async fn next(&mut self) -> Option<Incoming<T>> {
        poll_fn(|cx| self.poll_incoming(cx)).await
    }

    /// Like [`Self::next`], without decoding.
    pub(super) async fn next_event(&mut self) -> Option<Event> {
        poll_fn(|cx| self.poll_with(cx, |_, _, event| event.clone())).await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    fn poll_incoming(&mut self, cx: &mut Context<'_>) -> Poll<Option<Incoming<T>>> {
        self.poll_with(cx, decode)
    }

    fn poll_with<R>(
        &mut self,
        cx: &mut Context<'_>,
        convert: impl Fn(&Topic<T>, &mut Option<MemberId>, &Event) -> R,
    ) -> Poll<Option<R>> {
        loop {
            // H17: after shutdown, discard the rest of the current chunk too.
            if self.queue.is_closed() {
                self.current_chunk = None;
                return Poll::Ready(None);
            }
            if let Some(incoming) = self.next_in_chunk(&convert) {
                return Poll::Ready(Some(incoming));
            }
            // Don't let a busy subscriber starve other tasks.
            let budget = ready!(poll_proceed(cx));
            match ready!(self.queue.poll_pop(cx)) {
                Some(Item::Events { chunk, range }) => self.current_chunk = Some((chunk, range)),
                Some(Item::Slow(missing)) => {
                    budget.made_progress();
                    let gap = Event::Gap(Box::new(self.slow_gap(missing)));
                    return Poll::Ready(Some(convert(&self.topic, &mut self.origin, &gap)));
                }
                None => return Poll::Ready(None),
            }
            budget.made_progress();
        }
    }

    fn next_in_chunk<R>(
        &mut self,
        convert: impl Fn(&Topic<T>, &mut Option<MemberId>, &Event) -> R,
    ) -> Option<R> {
        let (chunk, range) = self.current_chunk.as_mut()?;
        // Advance first, so a panicking decoder doesn't see the same event again.
        if let Some(event) = range.next().and_then(|index| chunk.event(index)) {
            return Some(convert(&self.topic, &mut self.origin, event));
        }
        self.current_chunk = None;
        None
    }

    fn slow_gap(&self, missing: Option<u64>) -> Gap {
        let mut gap = Gap::new(GapCause::Slow);
        gap.topic = Some(self.topic.untyped());
        gap.missing = missing;
        gap
    }
}

/// Decodes an event. This runs on the subscriber's task, so a failing decoder can't affect other
/// subscribers (B11).
pub(super) fn decode<T: Payload>(
    topic: &Topic<T>,
    cached_origin: &mut Option<MemberId>,
    event: &Event,
) -> Incoming<T> {
    match event {
        Event::Message { origin, cursor, payload, own: _ } => match T::decode(payload.clone()) {
            Ok(payload) => Incoming::Message(Message {
                topic: topic.clone(),
                origin: copy_of(origin, cached_origin),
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

/// Clones the subscriber's private copy of `origin`, refreshing it if necessary.
fn copy_of(origin: &MemberId, cached_origin: &mut Option<MemberId>) -> MemberId {
    match cached_origin {
        Some(cached) if cached == origin => cached.clone(),
        _ => cached_origin.insert(MemberId::from(origin.as_str())).clone(),
    }
}
