//! Reads new messages once per process, and distributes them to its subscriptions.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, SubscriberQueue};
use coordinator_core::{FeedEvent, Gap, GapCause, Topic};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::StoreResult;
use crate::messages::{self, Cursor, Page};
use crate::poller::Watch;
use crate::records::Records;

const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The longest time between reads. Polls don't check the store identity (U5).
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Feeds {
    subscriptions: Mutex<Vec<Weak<Subscription>>>,
    added: Notify,
}

pub(crate) struct Subscription {
    topics: BTreeSet<String>,
    filter: u64,
    cursor: Mutex<Cursor>,
    queue: SubscriberQueue<()>,
    gap: Mutex<Option<GapCause>>,
}

impl Feeds {
    /// Adds a subscription that receives everything after `cursor` (U17), until it is dropped.
    pub(crate) fn add(&self, topics: &[Topic], cursor: Cursor) -> Arc<Subscription> {
        let subscription = Arc::new(Subscription {
            topics: topics.iter().map(|topic| topic.name().to_owned()).collect(),
            filter: topics.iter().fold(0, |bits, topic| bits | messages::topic_bit(topic.name())),
            cursor: Mutex::new(cursor),
            queue: SubscriberQueue::new(BTreeSet::new()),
            gap: Mutex::default(),
        });
        self.subscriptions.lock().push(Arc::downgrade(&subscription));
        self.added.notify_one();
        subscription
    }

    pub(crate) async fn run(self: Arc<Self>, records: Arc<Records>) {
        loop {
            let subscriptions = self.live();
            if subscriptions.is_empty() {
                self.added.notified().await;
                continue;
            }
            match catch_up(&records, &subscriptions).await {
                Ok(last_id) => tokio::select! {
                    _ = timeout(PROBE_INTERVAL, records.poller.changed(Watch::Messages, last_id)) => {}
                    () = self.added.notified() => {}
                },
                Err(error) => {
                    tracing::debug!(%error, "cannot read messages; will retry");
                    for subscription in subscriptions {
                        subscription.queue.set_connected(false);
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    fn live(&self) -> Vec<Arc<Subscription>> {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.retain(|subscription| subscription.strong_count() > 0);
        subscriptions.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Delivers everything up to the current head, and returns the last ID read.
async fn catch_up(records: &Records, subscriptions: &[Arc<Subscription>]) -> StoreResult<u64> {
    let head = messages::head(records).await?;
    let filter = subscriptions.iter().fold(0, |bits, subscription| bits | subscription.filter);
    let mut after =
        subscriptions.iter().map(|subscription| subscription.resume(head)).fold(head.id, u64::min);
    while after < head.id
        && let Some(page) = messages::page(&records.pool, after, filter).await?
    {
        for subscription in subscriptions {
            subscription.deliver(&page);
        }
        after = page.last;
    }
    Ok(after)
}

impl Subscription {
    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&self) -> FeedEvent {
        loop {
            let gap = self.gap.lock().take().map(|cause| FeedEvent::Gap(Gap::new(cause)));
            if let Some(event) = gap.or_else(|| self.queue.pop()) {
                return event;
            }
            self.queue.arrived().await;
        }
    }

    /// Returns the ID to read after, which is the head if the table may have been replaced.
    fn resume(&self, head: Cursor) -> u64 {
        let mut cursor = self.cursor.lock();
        if cursor.generation != head.generation || cursor.id > head.id {
            *cursor = head;
            self.report(GapCause::LogReset);
        }
        self.queue.set_connected(true);
        cursor.id
    }

    fn deliver(&self, page: &Page) {
        let mut cursor = self.cursor.lock();
        if page.first > cursor.id + 1 {
            self.report(GapCause::Retention);
        }
        for (_, row) in page.rows.iter().filter(|(id, _)| *id > cursor.id) {
            if row.topics & self.filter != 0 {
                let wanted =
                    row.frames.iter().filter(|frame| self.topics.contains(frame.topic.name()));
                self.queue.push(wanted.cloned().collect());
                for error in &row.malformed {
                    self.queue.malformed(error.clone());
                }
            }
        }
        cursor.id = cursor.id.max(page.last);
    }

    fn report(&self, cause: GapCause) {
        *self.gap.lock() = Some(cause);
        // Wake the subscriber.
        self.queue.push(Vec::new());
    }
}
