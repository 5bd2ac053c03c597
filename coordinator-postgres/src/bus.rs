//! The message bus. Small messages are sent with NOTIFY, and large or durable ones are stored as
//! rows. A best-effort process only stores the messages that have a consumer (U36). Every process
//! receives both kinds (U20).

mod channels;
mod consumer_log;
mod janitor;
mod large_payloads;
mod log;
mod outbox;
mod publisher;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{MarkCache, RuntimeShutdown, offer_consumer_log};
use coordinator_backend_kit::{SubscriberQueue, check_batch, check_topic, lenient_timeout};
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Cursor, ErrorKind, Feed, FeedEvent, Frame, FrameKind,
    Start, Topic, async_trait,
};
use futures_util::future::BoxFuture;

use crate::config::{Cursors, Spill};
use crate::connections::Connections;
use crate::error::ConnectError;
use crate::notifier::NotificationKind;
use crate::packet::{self, Charset, Reference};
use crate::store_error::StoreError;
use consumer_log::PostgresConsumerLog;
use janitor::BusJanitor;
use log::{Log, LogFeed, ReadState};
use outbox::CommitWatcher;
pub use outbox::{Outbox, OutboxStatement};
use publisher::{Encoding, JobContent, NewLogRow, Publisher};

/// The maximum text payload per NOTIFY, assuming typical name lengths. Longer names leave less
/// room, and base64 makes binary payloads 33% larger.
const MAX_INLINE_BYTES: usize = 7_800;
/// The maximum size of a stored payload.
const MAX_PAYLOAD_BYTES: usize = 256 * 1024 * 1024;
/// How long `subscribe` waits for the listening session.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct PostgresBus {
    connections: Arc<Connections>,
    publisher: Arc<Publisher>,
    log: Arc<Log>,
    /// `None` unless the bus is durable.
    commit_watcher: Option<CommitWatcher>,
    janitor: BusJanitor,
    spill: Spill,
    marks: MarkCache,
    /// Serializes LISTEN and UNLISTEN, so that a departing subscriber can't undo a new subscriber's
    /// LISTEN.
    listen_mutex: Arc<tokio::sync::Mutex<()>>,
    shutdown: RuntimeShutdown,
}

impl PostgresBus {
    /// Creates the bus. Behind a pooler, subscribers can only poll the log, so this returns `None`
    /// unless all messages are stored.
    pub(crate) async fn new(connections: Arc<Connections>) -> Result<Option<Self>, ConnectError> {
        let config = &connections.config;
        let needs_listener = config.spill != Spill::Always;
        if config.is_read_only || (needs_listener && connections.listener().is_none()) {
            return Ok(None);
        }
        if config.spill == Spill::Always {
            log::reject_restored(&connections).await?;
            log::record_use(&connections).await?;
        }
        let pool = connections.pool.clone();
        connections.notifier.set_fetch(large_payloads::fetcher(pool.clone()));
        let cursors = match config.spill {
            Spill::Always => config.cursors,
            // This process doesn't keep cursors, and can't rely on another process to number the
            // rows.
            Spill::Overflow | Spill::Never => Cursors::Watermark,
        };
        let publisher = Publisher::new(connections.clone());
        Ok(Some(Self {
            commit_watcher: (config.spill == Spill::Always)
                .then(|| CommitWatcher::start(pool.clone(), publisher.clone())),
            publisher,
            log: Arc::new(Log::new(pool, cursors, connections.runtime.clone())),
            janitor: BusJanitor::start(&connections),
            spill: config.spill,
            marks: MarkCache::default(),
            listen_mutex: Arc::default(),
            shutdown: RuntimeShutdown::of_current(),
            connections,
        }))
    }

    /// Chooses an encoding for each frame. Large payloads are stored now because their rows must be
    /// committed before the references are sent (U7).
    async fn encodings(
        &self,
        charset: Charset,
        batch: &[Frame],
    ) -> Result<Vec<Encoding>, BusError> {
        let mut encodings = Vec::with_capacity(batch.len());
        for frame in batch {
            encodings.push(match packet::fits(charset, frame) {
                Ok(()) => Encoding::Whole,
                Err(too_large) if self.spill == Spill::Never || frame.kind == FrameKind::Beacon => {
                    return Err(BusError::rejected("publish to", &frame.topic, too_large));
                }
                Err(_) if frame.payload.len() <= packet::MAX_FRAGMENTED => Encoding::Fragments,
                Err(_) => Encoding::Reference(self.store_payload(frame).await?),
            });
        }
        Ok(encodings)
    }

    async fn store_payload(&self, frame: &Frame) -> Result<Reference, BusError> {
        let row = self.publisher.store_payload(&frame.payload).await;
        self.janitor.payload_stored();
        Ok(Reference {
            row: row.map_err(|error| error.into_bus_error("publish to", &frame.topic))?,
            bytes: frame.payload.len() as u64,
        })
    }

    /// Publishes from a best-effort process, which still stores the messages on marked topics (U36).
    async fn send_or_store(&self, batch: &[Frame], topic: &Topic) -> Result<(), BusError> {
        let read = |group| consumer_log::marked_topics(&self.connections, &self.publisher, group);
        let routed = self.marks.route(batch, read).await;
        let routed = routed.map_err(|error| error.into_bus_error("publish to", topic))?;
        // Store last, because a retry of the batch is deduplicated unless a consumer has restarted.
        if let Some(first) = routed.best_effort.first() {
            self.send(&routed.best_effort, &first.topic).await?;
        }
        match routed.stored.first() {
            Some(first) => self.store(&routed.stored, &first.topic).await,
            None => Ok(()),
        }
    }

    async fn send(&self, batch: &[Frame], topic: &Topic) -> Result<(), BusError> {
        let failed = |error: StoreError| error.into_bus_error("publish to", topic);
        let charset = self.publisher.charset().await.map_err(failed)?;
        let encodings = self.encodings(charset, batch).await?;
        let frames = batch.iter().cloned().zip(encodings).collect();
        self.publisher.submit(JobContent::Frames(frames)).await.map_err(failed)
    }

    /// Stores the frames in the log, and notifies its readers.
    async fn store(&self, batch: &[Frame], topic: &Topic) -> Result<(), BusError> {
        let mut rows = Vec::with_capacity(batch.len());
        for frame in batch {
            let row = NewLogRow::new(frame)
                .map_err(|error| BusError::rejected("publish to", &frame.topic, error))?;
            rows.push(row);
        }
        self.publisher
            .submit(JobContent::Rows(rows))
            .await
            .map_err(|error| error.into_bus_error("publish to", topic))
    }

    /// Opens a log feed that also receives best-effort messages.
    async fn open_log_feed(
        &self,
        topics: &[Topic],
        start: &Start,
    ) -> Result<Box<dyn Feed>, StoreError> {
        let live = match self.connections.listener() {
            Some(_) => {
                let (live, _) = self.open_live_feed(topics).await?;
                live
            }
            // Without a listener, this queue stays empty.
            None => LiveFeed {
                queue: Arc::new(SubscriberQueue::new(BTreeSet::new())),
                connections: self.connections.clone(),
            },
        };
        let state = self.log.start_state(&self.connections, topics, start).await?;
        Ok(Box::new(LogFeed::new(self.log.clone(), state, live)))
    }

    /// Opens a best-effort feed, which also starts reading the log once any process stores messages
    /// (U20).
    async fn open_best_effort_feed(&self, topics: &[Topic]) -> Result<Box<dyn Feed>, StoreError> {
        // Subscribe before checking whether the log is in use, so that no message is missed in
        // between.
        let mut notifications = LogFeed::subscribe(&self.connections, topics);
        let first_use = log::first_use_subject();
        notifications.push(self.connections.listen(NotificationKind::Log, first_use));
        let (live, LogStatus { state, is_used }) = self.open_live_feed(topics).await?;
        let log = self.log.clone();
        let queue = live.queue.clone();
        if is_used {
            return Ok(Box::new(LogFeed::new(log, state, live)));
        }
        let takeover = Box::pin(async move {
            log::until_used(&live.connections, notifications).await;
            Box::new(LogFeed::new(log, state, live))
        });
        Ok(Box::new(BestEffortFeed::Live { queue, takeover }))
    }

    /// Opens a live feed. Also returns the current log position and whether the log is in use.
    async fn open_live_feed(&self, topics: &[Topic]) -> Result<(LiveFeed, LogStatus), StoreError> {
        match self.try_open_live_feed(topics).await {
            // The session had already closed, so retry on the new session.
            Err(error) if error.kind() != ErrorKind::Rejected => {
                self.try_open_live_feed(topics).await
            }
            result => result,
        }
    }

    async fn try_open_live_feed(
        &self,
        topics: &[Topic],
    ) -> Result<(LiveFeed, LogStatus), StoreError> {
        let down = || StoreError::unavailable("the listener connection is down");
        let notifier = &self.connections.notifier;
        lenient_timeout(LISTENER_TIMEOUT, notifier.until_connected()).await.map_err(|_| down())?;
        let status = self.wait_until_caught_up(topics).await?;
        // The session may have disconnected again since we waited for it.
        let queue = notifier.add_feed(topics.iter().cloned().collect()).ok_or_else(down)?;
        let feed = LiveFeed { queue, connections: self.connections.clone() };
        Ok((feed, status))
    }

    /// Drains earlier messages, which a new subscriber must not see. One round trip is enough
    /// because the server sends pending notifications before accepting the next statement.
    async fn wait_until_caught_up(&self, topics: &[Topic]) -> Result<LogStatus, StoreError> {
        let session = self.connections.listening_session().await?;
        let statement = self.connections.sql(log::LOG_HEAD);
        let ids: Vec<_> = topics.iter().map(|topic| publisher::topic_id(topic.name())).collect();
        let rows = lenient_timeout(LISTENER_TIMEOUT, session.query(&statement, &[&ids]))
            .await
            .map_err(|_| StoreError::unavailable("the listener connection timed out"))??;
        let row =
            rows.first().ok_or_else(|| StoreError::unavailable("the query returned no rows"))?;
        Ok(LogStatus { state: log::state_from_row(topics, row), is_used: row.get(0) })
    }
}

#[async_trait]
impl ClusterBus for PostgresBus {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        if batch.iter().any(|frame| frame.topic.is_channel()) {
            let (notifications, sequenced): (Vec<_>, Vec<_>) =
                batch.iter().cloned().partition(|frame| frame.topic.is_channel());
            let notifications = self.check_notifications(notifications)?;
            // Send sequenced messages first. If the batch is retried, those messages are
            // deduplicated, but raw notifications are not.
            self.publish(&sequenced).await?;
            return self.notify(notifications).await;
        }

        let Some(first) = batch.first() else {
            return Ok(());
        };
        let limit = self.capabilities().payload_limit;
        check_batch(batch, limit.unwrap_or(MAX_PAYLOAD_BYTES))?;
        let bytes = batch.iter().map(|frame| frame.payload.len()).sum();
        let _room = self
            .publisher
            .room(bytes)
            .await
            .map_err(|error| error.into_bus_error("publish to", &first.topic))?;
        match self.spill {
            Spill::Always => self.store(batch, &first.topic).await,
            Spill::Overflow | Spill::Never => self.send_or_store(batch, &first.topic).await,
        }
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        let consumer_log = || PostgresConsumerLog::new(&self.connections, &self.log);
        if let Some(feed) = offer_consumer_log(topics, || Arc::new(consumer_log())) {
            return Ok(feed);
        }
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let first_topic = topics.first().cloned().unwrap_or(Topic::new("*"));
        let failed = |error: StoreError| error.into_bus_error("subscribe to", &first_topic);
        if self.shutdown.has_begun() {
            return Err(BusError::rejected("subscribe to", &first_topic, RuntimeShutdown::MESSAGE));
        }
        let feed = if topics.iter().any(Topic::is_channel) {
            start.must_be_now()?;
            self.subscribe_to_channels(topics, &first_topic).await?
        } else if self.spill == Spill::Always {
            self.open_log_feed(topics, &start).await.map_err(failed)?
        } else {
            start.must_be_now()?;
            self.open_best_effort_feed(topics).await.map_err(failed)?
        };
        Ok(self.shutdown.guard_feed(feed))
    }

    fn stored_at(&self, cursor: &Cursor) -> Option<u64> {
        log::stored_at(cursor)
    }

    fn capabilities(&self) -> Capabilities {
        match self.spill {
            Spill::Overflow => Capabilities::new().inline_limit(MAX_INLINE_BYTES),
            Spill::Always => Capabilities::new().durable(),
            Spill::Never => {
                Capabilities::new().inline_limit(MAX_INLINE_BYTES).payload_limit(MAX_INLINE_BYTES)
            }
        }
    }
}

/// The status of the log when a live feed was opened.
struct LogStatus {
    /// The current log position.
    state: ReadState,
    /// Whether any process stores messages in the log.
    is_used: bool,
}

/// A subscription to live messages only, excluding the log.
#[derive(Debug, Clone)]
struct LiveFeed {
    queue: Arc<SubscriberQueue<Topic>>,
    /// Keeps the sessions open for the lifetime of the feed.
    connections: Arc<Connections>,
}

/// A best-effort subscription opened while the log was unused. It puts no load on the store until a
/// process starts storing messages.
enum BestEffortFeed {
    Live {
        queue: Arc<SubscriberQueue<Topic>>,
        /// Yields the feed that takes over the queue once messages are stored.
        takeover: BoxFuture<'static, Box<LogFeed>>,
    },
    WithLog(Box<LogFeed>),
}

#[async_trait]
impl Feed for BestEffortFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            let (queue, takeover) = match self {
                Self::Live { queue, takeover } => (queue, takeover),
                Self::WithLog(feed) => return feed.next().await,
            };
            if let Some(event) = queue.pop() {
                return Some(event);
            }
            tokio::select! {
                biased;
                () = queue.arrived() => {}
                feed = takeover => *self = Self::WithLog(feed),
            }
        }
    }
}
