//! The message bus.
//!
//! Best-effort messages are published on pub/sub channels. Durable messages are appended to
//! streams, and each new entry is announced on a channel. A best-effort process only stores the
//! messages that have a consumer (U36). Every process receives both kinds.

mod channel_users;
mod channels;
mod consumer_log;
mod database;
mod large_payloads;
mod live_feed;
mod log;
mod publisher;
mod pubsub_connection;
mod router;
mod subscribe_barrier;

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::__private::offer_consumer_log;
use coordinator_backend_kit::{DialOnce, StoreError, check_topic};
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Cursor, Feed, FeedEvent, Frame, Start, Topic, async_trait,
};

use crate::connections::Connections;
use crate::names::Names;
use crate::scan::scan_keys;
use channels::Channels;
use consumer_log::RedisConsumerLog;
use database::DatabaseHeader;
use live_feed::LiveFeed;
use log::{Log, LogFeed, LogRouter};
use publisher::Publisher;
use pubsub_connection::{MessageHandler, PubSubConnection};
use router::Router;

/// Maximum size of an inline payload. Larger payloads are stored and sent by reference, because
/// just a few of them could exceed `client-output-buffer-limit` and disconnect a subscriber.
const MAX_INLINE_BYTES: usize = 64 * 1024;
/// Maximum payload size. A payload is stored in a single key or stream entry, and fetching it
/// delays later messages.
const MAX_PAYLOAD_BYTES: usize = 32 * 1024 * 1024;

pub(crate) struct RedisBus {
    connections: Arc<Connections>,
    publisher: Publisher,
    routers: Arc<FeedRouters>,
    log: Arc<Log>,
    /// The pub/sub connection, opened lazily on the first subscription.
    pubsub: DialOnce<PubSubConnection, StoreError>,
    channels: Channels,
}

/// Forwards every event from the shared connection to both the best-effort router and the durable
/// router.
struct FeedRouters {
    live: Arc<Router>,
    log: Arc<LogRouter>,
}

impl MessageHandler for FeedRouters {
    fn message(&self, channel: &Bytes, payload: Bytes) {
        self.live.message(channel, payload.clone());
        self.log.message(channel, payload);
    }

    fn set_connected(&self, connected: bool) {
        self.live.set_connected(connected);
        self.log.set_connected(connected);
    }

    fn set_subscribed(&self, channel: &Bytes, subscribed: bool) {
        self.live.set_subscribed(channel, subscribed);
        self.log.set_subscribed(channel, subscribed);
    }
}

impl RedisBus {
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        let database = || DatabaseHeader::new(connections.database);
        let fetch = large_payloads::fetcher(connections.clone());
        let routers = Arc::new(FeedRouters {
            live: Router::new(fetch, database()),
            log: LogRouter::new(database()),
        });
        let log = Arc::new(Log::new(connections.clone()));
        Self {
            publisher: Publisher::new(connections.clone(), log.clone()),
            pubsub: DialOnce::on(connections.runtime.clone()),
            channels: Channels::new(connections.runtime.clone()),
            connections,
            routers,
            log,
        }
    }

    async fn pubsub(&self) -> Result<&PubSubConnection, StoreError> {
        let open = || {
            PubSubConnection::open(
                self.connections.client.clone(),
                self.connections.names.clone(),
                self.connections.pubsub_mode.subscribe(),
                self.routers.clone(),
            )
        };
        self.pubsub.get(open).await
    }
}

#[async_trait]
impl ClusterBus for RedisBus {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        if batch.iter().any(|frame| frame.topic.is_channel()) {
            let (to_channels, others): (Vec<_>, Vec<_>) =
                batch.iter().cloned().partition(|frame| frame.topic.is_channel());
            // Send sequenced frames first. If the caller retries the batch, those frames can be
            // deduplicated, but raw channel messages can't.
            self.publish(&others).await?;
            return channels::publish(&self.connections, &to_channels).await;
        }
        self.publisher.publish(batch).await
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        let consumer_log = || RedisConsumerLog::new(&self.connections, &self.log);
        if let Some(feed) = offer_consumer_log(topics, || Arc::new(consumer_log())) {
            return Ok(feed);
        }
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let first_topic = topics.first().cloned().unwrap_or(Topic::new("*"));
        let failed = |error: StoreError| error.into_bus_error("subscribe to", &first_topic);
        if topics.iter().any(Topic::is_channel) {
            start.must_be_now()?;
            return self.channels.subscribe(&self.connections, topics).await.map_err(failed);
        }

        let durable = self.connections.config.durable;
        if !durable {
            start.must_be_now()?;
        }
        let pubsub = self.pubsub().await.map_err(failed)?;
        let channels = topics.iter().map(|topic| channel(&self.connections.names, topic)).collect();
        let subscribers = self.routers.live.subscribers.clone();
        let live = LiveFeed::open(&self.connections, pubsub, subscribers, channels);
        let start = durable.then_some(&start);
        let log = LogFeed::open(pubsub, &self.routers.log, &self.log, topics, start);
        let (live, log) = tokio::try_join!(live, log).map_err(failed)?;
        let feed = Box::new(CombinedFeed { live, log });
        Ok(pubsub.shutdown.guard_feed(feed))
    }

    async fn stored_topics(&self, prefix: &Topic) -> Result<Option<Vec<Topic>>, BusError> {
        let pattern = self.connections.names.log_pattern(prefix.name());
        let keys = scan_keys(&self.connections, &pattern)
            .await
            .map_err(|error| error.into_bus_error("list", prefix))?;
        Ok(Some(keys.iter().filter_map(|key| Names::topic_of_log(key)).map(Topic::named).collect()))
    }

    fn stored_at(&self, cursor: &Cursor) -> Option<u64> {
        log::stored_at(cursor)
    }

    fn capabilities(&self) -> Capabilities {
        let capabilities = Capabilities::new().payload_limit(MAX_PAYLOAD_BYTES);
        if self.connections.config.durable {
            capabilities.durable()
        } else {
            capabilities.inline_limit(MAX_INLINE_BYTES)
        }
    }
}

/// Returns the channel for a topic's best-effort messages.
fn channel(names: &Names, topic: &Topic) -> Bytes {
    names.tag(topic.name()).key("bus", "")
}

/// Merges best-effort and durable messages, since publishers may use either mode (U20).
struct CombinedFeed {
    live: LiveFeed,
    log: LogFeed,
}

#[async_trait]
impl Feed for CombinedFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            // A publisher's best-effort messages precede those that it stores for a new mark (U36).
            if let Some(event) = self.live.queue.pop().or_else(|| self.log.pop()) {
                return Some(event);
            }
            tokio::select! {
                () = self.live.queue.arrived() => {}
                () = self.log.wait() => {}
            }
        }
    }
}
