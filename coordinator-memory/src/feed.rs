//! The client side of the bus: publishing and feeds.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use coordinator_backend_kit::__private::offer_consumer_log;
use coordinator_backend_kit::{StoreError, check_batch, check_topic};
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Cursor, Feed, FeedEvent, Frame, FrameKind, Start, Topic,
    async_trait,
};
use tokio::time::{Instant, sleep_until};

use crate::bus::FeedId;
use crate::connection::Connection;
use crate::faults::{Failure, Faults};
use crate::feed_queue::FeedQueue;
use crate::link_state::LinkState;
use crate::log_reader::{BadCursor, LogReader, message_number};
use crate::process::PauseSwitch;
use crate::server::Server;

/// The bindings replace the last clause, which only applies to Rust.
const MAKE_DURABLE: &str = "make the memory store durable: add `durable=true` to the node's URL, \
                            or use `MemoryStore::connect_durable`";

/// How many events a durable feed fetches in one simulated request.
const EVENTS_PER_READ: usize = 256;

#[async_trait]
impl ClusterBus for Connection {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        let Some(first) = batch.first() else {
            return Ok(());
        };
        let limit = self.server.settings.payload_limit;
        check_batch(batch, limit.unwrap_or(usize::MAX))?;

        let failed = |error: StoreError| error.into_bus_error("publish to", &first.topic);
        let faults = self.reach_bus().await.map_err(failed)?;
        let delivery = faults.draw_publish(&self.link.random);
        if !delivery.request_lost {
            for (frames, is_stored) in self.runs(batch) {
                if is_stored {
                    self.store(frames);
                }
                self.server.bus.publish(frames, &self.link, is_stored);
            }
        }
        if delivery.request_lost || delivery.reply_lost {
            return Err(failed(self.reply_timeout().await));
        }
        Ok(())
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        if let Some(feed) = offer_consumer_log(topics, || Arc::new(self.clone())) {
            return Ok(feed);
        }
        if topics.iter().any(Topic::is_channel) {
            start.__must_be_now_or("use a topic, because a channel's messages aren't stored")?;
        }
        if !self.is_durable {
            start.__must_be_now_or(MAKE_DURABLE)?;
        }
        let first_topic = topics.first().cloned().unwrap_or(Topic::new("*"));
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        self.reach_bus()
            .await
            .map_err(|error| error.into_bus_error("subscribe to", &first_topic))?;

        let topics: BTreeSet<_> = topics.iter().cloned().collect();
        let reader = if self.is_durable {
            let reader = self
                .log_reader(&topics, &start)
                .map_err(|error| BusError::rejected("subscribe to", &first_topic, error))?;
            Some(reader)
        } else {
            None
        };
        let process = self.process.pause_switch.clone();
        let (id, queue) =
            self.server.bus.subscribe(topics, self.link.clone(), &process, self.is_durable);
        let live = MemoryFeed { id, queue, server: self.server.clone(), process };
        let Some(reader) = reader else {
            return Ok(Box::new(live));
        };
        Ok(Box::new(DurableFeed {
            live,
            link: self.link.clone(),
            reader,
            fetched: VecDeque::new(),
            arrival: Instant::now(),
        }))
    }

    fn stored_at(&self, cursor: &Cursor) -> Option<u64> {
        self.server.state.lock().stored_at(message_number(cursor)?)
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new();
        capabilities.durable = self.is_durable;
        capabilities.payload_limit = self.server.settings.payload_limit;
        capabilities
    }
}

impl Connection {
    /// Checks that the bus is reachable and returns the link's faults.
    pub(crate) async fn reach_bus(&self) -> Result<Faults, StoreError> {
        self.check_running().await?;
        let faults = self.link.faults();
        if faults.cut_bus {
            return Err(Failure::Cut.into());
        }
        Ok(faults)
    }

    /// Divides a batch into runs of frames, and returns whether each is stored (U36).
    fn runs<'a>(&'a self, batch: &'a [Frame]) -> impl Iterator<Item = (&'a [Frame], bool)> {
        let state = self.server.state.lock();
        let topics = batch.iter().map(|frame| &frame.topic);
        let marked = topics.filter(|topic| state.data.log.is_marked(topic));
        self.stored_topics.lock().extend(marked.cloned());
        let is_stored =
            |frame: &Frame| self.is_durable || self.stored_topics.lock().contains(&frame.topic);
        batch
            .chunk_by(move |one, next| is_stored(one) == is_stored(next))
            .map(move |frames| (frames, frames.first().is_some_and(is_stored)))
    }

    /// Appends the frames to the log. As on real stores, messages on channels aren't stored, and
    /// neither are a best-effort publisher's beacons.
    fn store(&self, batch: &[Frame]) {
        let mut state = self.server.state.lock();
        state.sweep_log(self.server.settings.retention);
        for frame in batch.iter().filter(|frame| !frame.topic.is_channel()) {
            if self.is_durable || frame.kind == FrameKind::Message {
                state.store_message(frame);
            }
        }
        drop(state);
        self.server.bus.appended.notify_waiters();
    }

    pub(crate) fn log_reader(
        &self,
        topics: &BTreeSet<Topic>,
        start: &Start,
    ) -> Result<LogReader, BadCursor> {
        let settings = &self.server.settings;
        let mut state = self.server.state.lock();
        state.sweep_log(settings.retention);
        LogReader::new(topics.clone(), start, settings, &state.data)
    }
}

/// Reads from a subscription's queue.
#[derive(Debug)]
struct MemoryFeed {
    id: FeedId,
    queue: Arc<FeedQueue>,
    // Holding the whole connection would keep the rest of the member's backend alive.
    server: Arc<Server>,
    process: Arc<PauseSwitch>,
}

#[async_trait]
impl Feed for MemoryFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        self.process.until_running().await;
        self.queue.next().await
    }
}

impl Drop for MemoryFeed {
    fn drop(&mut self) {
        self.server.bus.unsubscribe(self.id);
    }
}

/// Reads stored messages from the log (U10).
#[derive(Debug)]
struct DurableFeed {
    /// Yields connection events and the messages that aren't stored (U20).
    live: MemoryFeed,
    link: Arc<LinkState>,
    reader: LogReader,
    fetched: VecDeque<FeedEvent>,
    /// When the fetched events reach the member.
    arrival: Instant,
}

#[async_trait]
impl Feed for DurableFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        let server = self.live.server.clone();
        loop {
            self.live.process.until_running().await;
            // Register before reading, so that a concurrent message isn't missed.
            let appended = server.bus.appended.notified();
            let is_connected = self.live.queue.is_connected();
            if is_connected && self.fetched.is_empty() {
                self.fetch();
            }
            let has_events = is_connected && !self.fetched.is_empty();
            tokio::select! {
                biased;
                event = self.live.queue.next() => return event,
                () = wait_until(self.arrival), if has_events => return self.fetched.pop_front(),
                () = appended => {}
            }
        }
    }
}

impl DurableFeed {
    fn fetch(&mut self) {
        let server = &self.live.server;
        let mut state = server.state.lock();
        state.sweep_log(server.settings.retention);
        let events = std::iter::from_fn(|| self.reader.next(&state.data));
        self.fetched.extend(events.take(EVENTS_PER_READ));
        drop(state);
        if !self.fetched.is_empty() {
            self.arrival = Instant::now() + self.link.random.delay(self.link.faults().delay);
        }
    }
}

/// Unlike a timer, this is ready immediately if the time has come.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}
