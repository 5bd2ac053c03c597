//! The bus: a table of recent frames, which each feed reads at its own pace.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{NotificationWaiter, check_batch, check_topic};
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Feed, FeedEvent, Frame, Gap, GapCause, Start, Topic,
    async_trait,
};
use tokio::sync::mpsc;

use crate::database::Database;
use crate::transaction::Transaction;
use crate::unsigned::{signed, unsigned};

const MAX_PAYLOAD_BYTES: usize = 16 * 1024 * 1024;
/// The approximate maximum size of a read. The limit prevents a feed from blocking other processes
/// for too long.
const READ_BYTES: usize = 256 * 1024;
const RETRY_AFTER: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A pseudo-topic notified on every publish. Feeds with multiple topics wait on it.
const ANY_TOPIC: &str = "";

#[async_trait]
impl ClusterBus for Database {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        check_batch(batch, MAX_PAYLOAD_BYTES)?;
        let Some(first) = batch.first() else {
            return Ok(());
        };
        let frames = batch.to_vec();
        self.run(move |transaction| {
            transaction.next_revision(ANY_TOPIC);
            let now = signed(transaction.message_clock.seconds())?;
            for frame in frames {
                let topic = frame.topic.name();
                let revision = signed(transaction.next_revision(topic))?;
                let row = (revision, now, topic, &*frame.to_bytes());
                transaction.prepare("INSERT INTO message VALUES (?, ?, ?, ?)")?.execute(row)?;
            }
            Ok(())
        })
        .await
        .map_err(|error| error.into_bus_error("publish to", &first.topic))
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        start.must_be_now()?;
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let waiter = self.waiter(if let [only] = topics { only.name() } else { ANY_TOPIC });
        let first = topics.first().cloned().unwrap_or(Topic::new("*"));
        let after = self
            .run(|transaction| Ok(transaction.revision))
            .await
            .map_err(|error| error.into_bus_error("subscribe to", &first))?;
        let topics = Arc::new(topics.iter().map(|topic| topic.name().to_owned()).collect());
        let (sender, batches) = mpsc::channel(1);
        let database = self.clone();
        // Read in a separate task, so the feed makes progress even if `next` is repeatedly
        // canceled.
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                _ = follow(database, topics, after, waiter, &sender) => {}
            }
        });
        Ok(Box::new(SqliteFeed { batches, ready: VecDeque::new() }))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new().payload_limit(MAX_PAYLOAD_BYTES)
    }
}

/// Forwards frames newer than `after` until the feed is dropped.
async fn follow(
    database: Database,
    topics: Arc<BTreeSet<String>>,
    mut after: u64,
    mut waiter: NotificationWaiter,
    feed: &mpsc::Sender<Vec<FeedEvent>>,
) -> Option<()> {
    let mut is_connected = true;
    loop {
        let topics = topics.clone();
        let read = database.run(move |transaction| read_page(transaction, &topics, after)).await;
        if read.is_ok() != is_connected {
            is_connected = read.is_ok();
            let event = if is_connected { FeedEvent::Connected } else { FeedEvent::Disconnected };
            feed.send(vec![event]).await.ok()?;
        }
        let Ok(page) = read else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };
        after = page.resume_after;
        feed.send(page.events).await.ok()?;
        if page.is_caught_up {
            // Poll occasionally in case the pipe was deleted.
            tokio::time::timeout(POLL_INTERVAL, waiter.notified()).await.ok();
        }
    }
}

/// The result of one read of the message table.
struct Page {
    events: Vec<FeedEvent>,
    /// The revision that the next read starts after.
    resume_after: u64,
    is_caught_up: bool,
}

/// Reads the frames newer than `after`, and stops once it has scanned `READ_BYTES`.
fn read_page(
    transaction: &Transaction<'_>,
    topics: &BTreeSet<String>,
    after: u64,
) -> rusqlite::Result<Page> {
    let sql = "SELECT revision, topic, frame FROM message WHERE revision > ? ORDER BY revision";
    let mut select = transaction.prepare(sql)?;
    let mut rows = select.query([signed(after)?])?;
    let mut events = Vec::new();
    let mut bytes = 0;
    // Report the gap now. The node would otherwise only detect the gap on the publisher's next
    // message, which may never come.
    if after < transaction.generation {
        events.push(FeedEvent::Gap(Gap::new(GapCause::LogReset)));
    } else if after < transaction.deleted_revision {
        events.push(FeedEvent::Gap(Gap::new(GapCause::Retention)));
    }
    while let Some(row) = rows.next()? {
        let frame = row.get_ref(2)?.as_blob()?;
        if topics.contains(row.get_ref(1)?.as_str()?) {
            events.push(FeedEvent::from_bytes(frame.to_vec().into()));
        }
        bytes += frame.len();
        if bytes >= READ_BYTES {
            return Ok(Page { events, resume_after: unsigned(row, 0)?, is_caught_up: false });
        }
    }
    Ok(Page { events, resume_after: transaction.revision, is_caught_up: true })
}

struct SqliteFeed {
    batches: mpsc::Receiver<Vec<FeedEvent>>,
    ready: VecDeque<FeedEvent>,
}

#[async_trait]
impl Feed for SqliteFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        while self.ready.is_empty() {
            self.ready = self.batches.recv().await?.into();
        }
        self.ready.pop_front()
    }
}
