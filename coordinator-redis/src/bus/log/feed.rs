//! Durable subscriptions, which deliver each topic strictly in log order (U10).
//!
//! If a notice carries the very next entry, that entry is delivered without reading the stream. Any
//! other notice triggers a read.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{FeedEvent, Gap, GapCause, Start, Topic};
use futures_util::future::{join_all, try_join_all};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::position::{self, LogPosition};
use super::stream_inbox::{LogRouter, StreamInbox};
use super::stream_reader::{ReadEvent, StreamReader};
use super::{Log, Page};
use crate::bus::channel_users::ChannelSubscription;
use crate::bus::pubsub_connection::PubSubConnection;

/// The initial delay before retrying a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Retries back off to this many for each lap of the rotation, which bounds their total rate during
/// an outage (U29).
const RETRIES_PER_LAP: u32 = 20;

/// A subscription to one or more topic logs.
pub(in crate::bus) struct LogFeed {
    log: Arc<Log>,
    /// Each topic's notice channel and reader, sorted by topic name.
    readers: Vec<(Bytes, StreamReader)>,
    ready: VecDeque<FeedEvent>,
    read_task: Option<ReadTask>,
    /// Earliest time to retry a failed read.
    retry_at: Instant,
    /// The delay after the next failed read.
    retry_delay: Duration,
    inbox: Arc<StreamInbox>,
    _subscription: ChannelSubscription,
}

/// A task that reads pages. Each result is paired with its reader's index.
type ReadTask = JoinHandle<Vec<(usize, Result<Page, StoreError>)>>;

impl LogFeed {
    /// Subscribes to notices before looking up the start position, so that no entry is missed. If
    /// `start` is `None`, the feed starts at the first notice.
    pub(in crate::bus) async fn open(
        pubsub: &PubSubConnection,
        router: &Arc<LogRouter>,
        log: &Arc<Log>,
        topics: &[Topic],
        start: Option<&Start>,
    ) -> Result<Self, StoreError> {
        let topics: BTreeSet<Topic> = topics.iter().cloned().collect();
        let channels: Vec<Bytes> = topics.iter().map(|topic| log.channel(topic)).collect();
        let subscribed: BTreeSet<Bytes> = channels.iter().cloned().collect();
        let inbox = Arc::new(StreamInbox::new(subscribed.clone()));
        let on_ready = Box::new({
            let inbox = inbox.clone();
            let router = router.clone();
            move || router.add(&inbox)
        });
        let subscription = pubsub.listen(subscribed, on_ready).await?;

        let readers: Vec<StreamReader> = match start {
            None => topics.into_iter().map(StreamReader::from_first_notice).collect(),
            Some(start) => {
                for index in 0..topics.len() {
                    log.rotation.add(&inbox, index);
                }
                let positions = start_positions(log, &topics, start).await?;
                topics
                    .into_iter()
                    .zip(positions)
                    .map(|(topic, position)| StreamReader::new(topic, position))
                    .collect()
            }
        };
        Ok(Self {
            log: log.clone(),
            readers: channels.into_iter().zip(readers).collect(),
            ready: VecDeque::new(),
            read_task: None,
            retry_at: Instant::now(),
            retry_delay: RETRY_DELAY,
            inbox,
            _subscription: subscription,
        })
    }

    /// Processes queued notices, stopping as soon as an event is ready. This bounds `ready` when
    /// the subscriber is slow.
    fn take_notices(&mut self) {
        // Wait for the in-flight read, which may return earlier entries.
        if self.read_task.is_some() {
            return;
        }
        while self.ready.is_empty() {
            let Some((channel, notice)) = self.inbox.next_notice() else {
                break;
            };
            let index =
                self.readers.iter().position(|(reader_channel, _)| *reader_channel == channel);
            if let Some(index) = index {
                let (_, reader) = &self.readers[index];
                if !reader.has_position() {
                    self.log.rotation.add(&self.inbox, index);
                }
                self.apply(index, |reader, emit| reader.handle_notice(&notice, emit));
                self.reset_backoff();
            }
        }
        if self.ready.is_empty() && self.inbox.take_missed() {
            self.set_all_behind();
            self.reset_backoff();
        }
    }

    /// Retries soon, because a notice or a reconnect suggests that the server is back.
    fn reset_backoff(&mut self) {
        if self.retry_delay > RETRY_DELAY {
            self.retry_delay = RETRY_DELAY;
            self.retry_at = self.retry_at.min(Instant::now() + RETRY_DELAY);
        }
    }

    fn set_all_behind(&mut self) {
        for (_, reader) in &mut self.readers {
            reader.set_behind();
        }
    }

    /// Calls `handle` on a reader and queues the events it emits.
    fn apply(
        &mut self,
        index: usize,
        handle: impl FnOnce(&mut StreamReader, &mut dyn FnMut(&LogPosition, ReadEvent)),
    ) {
        let positions: Vec<LogPosition> =
            self.readers.iter().map(|(_, reader)| reader.position.clone()).collect();
        // Builds the subscription's cursor with this reader at `position`.
        let cursor = |position: &LogPosition| {
            let mut positions: Vec<&LogPosition> = positions.iter().collect();
            positions[index] = position;
            position::write_cursor(&positions)
        };

        let (_, reader) = &mut self.readers[index];
        let topic = reader.topic.clone();
        handle(reader, &mut |position, event| {
            self.ready.push_back(match event {
                ReadEvent::Frame(frame) => {
                    FeedEvent::Frame { frame, cursor: Some(cursor(position)) }
                }
                ReadEvent::Gap(gap) => FeedEvent::Gap(gap),
                ReadEvent::Missing { count, up_to } => {
                    let mut gap = Gap::new(GapCause::Retention);
                    gap.topic = Some(topic.clone());
                    gap.missing = Some(count);
                    gap.range = Some((cursor(position), cursor(&up_to)));
                    FeedEvent::Gap(gap)
                }
                ReadEvent::Malformed(mut bad) => {
                    bad.cursor = Some(cursor(position));
                    FeedEvent::Malformed(bad)
                }
            });
        });
    }

    /// Starts reading the logs that have unread entries.
    fn start_read(&mut self) {
        let mut reads = Vec::new();
        for (index, (_, reader)) in self.readers.iter_mut().enumerate() {
            if !reader.is_behind() {
                continue;
            }
            reader.begin_read();
            let log = self.log.clone();
            let topic = reader.topic.clone();
            let from = reader.position.id;
            reads.push(async move { (index, log.read(&topic, from).await) });
        }
        self.read_task = Some(tokio::spawn(join_all(reads)));
    }

    fn handle_pages(&mut self, pages: Vec<(usize, Result<Page, StoreError>)>) {
        if pages.iter().all(|(_, page)| page.is_ok()) {
            self.retry_delay = RETRY_DELAY;
        } else {
            self.retry_at = Instant::now() + self.retry_delay;
            let longest = self.log.rotation.lap() / RETRIES_PER_LAP;
            self.retry_delay = (self.retry_delay * 2).min(longest);
        }
        for (index, page) in pages {
            match page {
                Ok(page) => self.apply(index, |reader, emit| reader.handle_page(&page, emit)),
                Err(error) => {
                    tracing::debug!(?error, "cannot read durable log; retrying");
                    let (_, reader) = &mut self.readers[index];
                    reader.set_behind();
                }
            }
        }
    }

    /// Returns the next event, if one is ready.
    pub(in crate::bus) fn pop(&mut self) -> Option<FeedEvent> {
        if self.ready.is_empty() {
            self.take_notices();
        }
        self.ready.pop_front()
    }

    /// Waits until an event may be ready. Cancel safe because reads run in their own task.
    pub(in crate::bus) async fn wait(&mut self) {
        if let Some(read_task) = &mut self.read_task {
            tokio::select! {
                pages = read_task => {
                    self.read_task = None;
                    match pages {
                        Ok(pages) => self.handle_pages(pages),
                        Err(error) => {
                            tracing::debug!(%error, "durable log read task failed");
                            self.set_all_behind();
                        }
                    }
                }
                () = self.inbox.notified() => {}
            }
            return;
        }

        for index in self.inbox.take_polls() {
            let (_, reader) = &mut self.readers[index];
            reader.set_behind();
        }
        if !self.readers.iter().any(|(_, reader)| reader.is_behind()) {
            return self.inbox.notified().await;
        }
        if self.retry_at <= Instant::now() {
            return self.start_read();
        }
        tokio::select! {
            () = self.inbox.notified() => {}
            () = sleep_until(self.retry_at) => {}
        }
    }
}

/// Resolves `start` to a position for each topic.
async fn start_positions(
    log: &Log,
    topics: &BTreeSet<Topic>,
    start: &Start,
) -> Result<Vec<LogPosition>, StoreError> {
    match start {
        Start::Now => try_join_all(topics.iter().map(|topic| log.end(topic))).await,
        Start::Oldest => try_join_all(topics.iter().map(|topic| log.start(topic))).await,
        Start::After(cursor) => {
            position::read_cursor(cursor, topics.len()).map_err(StoreError::rejected)
        }
    }
}

impl Drop for LogFeed {
    fn drop(&mut self) {
        if let Some(read_task) = &self.read_task {
            read_task.abort();
        }
    }
}
