//! Bus subscriptions and frame delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use coordinator_backend_kit::Mutex;
use coordinator_core::{Frame, MemberId, Topic};
use tokio::sync::Notify;

use crate::feed_queue::{FeedQueue, Limits};
use crate::link_state::LinkState;
use crate::process::PauseSwitch;

/// Identifies one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedId(u64);

/// Routes frames to every member's subscriptions.
#[derive(Debug)]
pub(crate) struct Bus {
    limits: Limits,
    routes: Mutex<Routes>,
    /// Whether the server is stopped.
    stopped: AtomicBool,
    /// Wakes durable feeds when the log has grown.
    pub(crate) appended: Notify,
}

#[derive(Debug, Default)]
struct Routes {
    feeds: BTreeMap<FeedId, Subscriber>,
    topics: BTreeMap<Topic, BTreeSet<FeedId>>,
    subscriptions: u64,
    partitions: Vec<Partition>,
}

/// Two sets of members that can't exchange messages.
#[derive(Debug)]
struct Partition {
    left: BTreeSet<MemberId>,
    right: BTreeSet<MemberId>,
}

#[derive(Debug)]
struct Subscriber {
    topics: BTreeSet<Topic>,
    queue: Arc<FeedQueue>,
    link: Arc<LinkState>,
    process: Weak<PauseSwitch>,
    /// Whether the subscriber gets stored frames from the log instead of its queue.
    reads_log: bool,
}

impl Bus {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            routes: Mutex::default(),
            stopped: AtomicBool::new(false),
            appended: Notify::new(),
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    pub(crate) fn set_stopped(&self, stopped: bool) {
        self.stopped.store(stopped, Ordering::Release);
        self.update_connections();
    }

    /// Updates the connection state of each feed, and closes the feeds of crashed processes.
    pub(crate) fn update_connections(&self) {
        let running = !self.is_stopped();
        for subscriber in self.routes.lock().feeds.values() {
            if subscriber.process.upgrade().is_none_or(|process| process.is_crashed()) {
                subscriber.queue.close();
            } else {
                let connected = running && !subscriber.link.faults().cut_bus;
                subscriber.queue.set_connected(connected);
            }
        }
    }

    pub(crate) fn partition(&self, left: BTreeSet<MemberId>, right: BTreeSet<MemberId>) {
        self.routes.lock().partitions.push(Partition { left, right });
    }

    pub(crate) fn heal_partitions(&self) {
        self.routes.lock().partitions.clear();
    }

    pub(crate) fn subscribe(
        &self,
        topics: BTreeSet<Topic>,
        link: Arc<LinkState>,
        process: &Arc<PauseSwitch>,
        reads_log: bool,
    ) -> (FeedId, Arc<FeedQueue>) {
        let queue = Arc::new(FeedQueue::new(self.limits));
        let mut routes = self.routes.lock();
        routes.subscriptions += 1;
        let id = FeedId(routes.subscriptions);
        for topic in &topics {
            routes.topics.entry(topic.clone()).or_default().insert(id);
        }
        let subscriber = Subscriber {
            topics,
            queue: queue.clone(),
            link,
            process: Arc::downgrade(process),
            reads_log,
        };
        routes.feeds.insert(id, subscriber);
        drop(routes);
        // The link may have been cut before this feed was registered.
        self.update_connections();
        (id, queue)
    }

    pub(crate) fn unsubscribe(&self, id: FeedId) {
        let mut routes = self.routes.lock();
        let Some(subscriber) = routes.feeds.remove(&id) else {
            return;
        };
        for topic in &subscriber.topics {
            if let Some(route) = routes.topics.get_mut(topic) {
                route.remove(&id);
                if route.is_empty() {
                    routes.topics.remove(topic);
                }
            }
        }
    }

    /// `is_durable` is set if the publisher has also stored the frames (U20).
    pub(crate) fn publish(&self, batch: &[Frame], from: &LinkState, is_durable: bool) {
        let routes = self.routes.lock();
        for subscriber in routes.subscribers_of(batch) {
            if !routes.is_partitioned(&from.name, &subscriber.link.name) {
                subscriber.send(batch, from, is_durable);
            }
        }
    }
}

impl Routes {
    /// Returns the subscribers to any topic in the batch, oldest first and without duplicates.
    fn subscribers_of(&self, batch: &[Frame]) -> impl Iterator<Item = &Subscriber> {
        let ids: BTreeSet<&FeedId> = batch
            .chunk_by(|one, next| one.topic == next.topic)
            .filter_map(|run| self.topics.get(&run.first()?.topic))
            .flatten()
            .collect();
        ids.into_iter().filter_map(|id| self.feeds.get(id))
    }

    fn is_partitioned(&self, one: &MemberId, other: &MemberId) -> bool {
        self.partitions.iter().any(|Partition { left, right }| {
            (left.contains(one) && right.contains(other))
                || (left.contains(other) && right.contains(one))
        })
    }
}

impl Subscriber {
    /// Queues the frames that match this subscription, sampling faults per frame.
    fn send(&self, batch: &[Frame], from: &LinkState, is_durable: bool) {
        let faults = self.link.faults();
        let random = &self.link.random;
        let publisher_delay = from.faults().delay;
        let mut delayed = Vec::with_capacity(batch.len());
        for frame in batch {
            let comes_from_log = is_durable && self.reads_log && !frame.topic.is_channel();
            if comes_from_log || !self.topics.contains(&frame.topic) {
                continue;
            }
            if random.chance(faults.bus_loss) {
                continue;
            }
            let copies = if random.chance(faults.duplicate) { 2 } else { 1 };
            for _ in 0..copies {
                let delay = from.random.delay(publisher_delay) + random.delay(faults.delay);
                delayed.push((frame, delay));
            }
        }
        self.queue.push(&delayed, faults.reorder);
    }
}
