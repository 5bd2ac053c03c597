//! The bus: subscriptions, and the delivery of frames to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use coordinator_backend_kit::Mutex;
use coordinator_core::{Frame, MemberId, Topic};
use tokio::time::Instant;

use crate::feed_queue::{Arrival, FeedId, FeedQueue, FrameSlice, Limits, payload_bytes};
use crate::link_state::LinkState;
use crate::process::PauseSwitch;

/// The subscriptions of all members.
#[derive(Debug)]
pub(crate) struct Bus {
    limits: Limits,
    routes: Mutex<Routes>,
    /// Whether a test has ever set a fault of the bus. Until then frames are delivered on a faster
    /// path.
    has_faults: AtomicBool,
    /// Whether the server is stopped.
    stopped: AtomicBool,
}

#[derive(Debug, Default)]
struct Routes {
    feeds: BTreeMap<FeedId, Subscriber>,
    topics: BTreeMap<Topic, Vec<(FeedId, Arc<FeedQueue>)>>,
    subscriptions: u64,
    partitions: Vec<(BTreeSet<MemberId>, BTreeSet<MemberId>)>,
}

#[derive(Debug)]
struct Subscriber {
    queue: Arc<FeedQueue>,
    link: Arc<LinkState>,
    process: Weak<PauseSwitch>,
}

impl Bus {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            routes: Mutex::default(),
            has_faults: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
        }
    }

    /// From now on the faults of both links are checked for every frame.
    pub(crate) fn enable_faults(&self) {
        self.has_faults.store(true, Ordering::Release);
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
            let process = subscriber.process.upgrade();
            if process.is_none_or(|process| process.is_crashed()) {
                subscriber.queue.close();
            } else {
                let connected = running && subscriber.link.passes_bus();
                subscriber.queue.set_connected(connected);
            }
        }
    }

    pub(crate) fn partition(&self, one: BTreeSet<MemberId>, other: BTreeSet<MemberId>) {
        self.enable_faults();
        self.routes.lock().partitions.push((one, other));
    }

    pub(crate) fn heal_partitions(&self) {
        self.routes.lock().partitions.clear();
    }

    pub(crate) fn subscribe(
        &self,
        topics: BTreeSet<Topic>,
        link: Arc<LinkState>,
        process: &Arc<PauseSwitch>,
    ) -> (FeedId, Arc<FeedQueue>) {
        let queue = Arc::new(FeedQueue::new(topics, self.limits));
        let mut routes = self.routes.lock();
        routes.subscriptions += 1;
        let id = FeedId(routes.subscriptions);
        for topic in &queue.topics {
            let route = routes.topics.entry(topic.clone()).or_default();
            route.push((id, queue.clone()));
        }
        let subscriber = Subscriber {
            queue: queue.clone(),
            link,
            process: Arc::downgrade(process),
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
        for topic in &subscriber.queue.topics {
            if let Some(route) = routes.topics.get_mut(topic) {
                route.retain(|(feed, _)| *feed != id);
                if route.is_empty() {
                    routes.topics.remove(topic);
                }
            }
        }
    }

    pub(crate) fn publish(&self, batch: &[Frame], from: &LinkState) {
        let routes = self.routes.lock();
        if self.has_faults.load(Ordering::Acquire) {
            routes.publish_with_faults(batch, from);
        } else {
            routes.publish_without_faults(batch);
        }
    }
}

impl Routes {
    /// Delivers one slice of the batch to each subscriber.
    fn publish_without_faults(&self, batch: &[Frame]) {
        let Some(first) = batch.first() else {
            return;
        };
        if batch.iter().all(|frame| frame.topic == first.topic) {
            if let Some(route) = self.topics.get(&first.topic) {
                let frames: Arc<[Frame]> = batch.into();
                let bytes = batch.iter().map(payload_bytes).sum();
                for (_, queue) in route {
                    queue.push(FrameSlice::all(frames.clone(), bytes));
                }
            }
            return;
        }
        let frames: Arc<[Frame]> = batch.into();
        for queue in self.subscribers_of(batch).values() {
            queue.push(FrameSlice::matching(frames.clone(), &queue.topics));
        }
    }

    /// The subscribers of any topic in the batch, each of them once.
    fn subscribers_of(&self, batch: &[Frame]) -> BTreeMap<FeedId, &Arc<FeedQueue>> {
        let topics: BTreeSet<&Topic> = batch.iter().map(|frame| &frame.topic).collect();
        topics
            .into_iter()
            .filter_map(|topic| self.topics.get(topic))
            .flatten()
            .map(|(id, queue)| (*id, queue))
            .collect()
    }

    /// Delivers frame by frame, because faults are drawn for each frame and subscriber.
    fn publish_with_faults(&self, batch: &[Frame], from: &LinkState) {
        let frames: Arc<[Frame]> = batch.into();
        for id in self.subscribers_of(batch).into_keys() {
            let Some(subscriber) = self.feeds.get(&id) else {
                continue;
            };
            if self.is_partitioned(&from.name, &subscriber.link.name) {
                continue;
            }
            for (index, frame) in batch.iter().enumerate() {
                if subscriber.queue.topics.contains(&frame.topic) {
                    subscriber.send(&FrameSlice::single(frames.clone(), index), from);
                }
            }
        }
    }

    fn is_partitioned(&self, one: &MemberId, other: &MemberId) -> bool {
        self.partitions.iter().any(|(left, right)| {
            (left.contains(one) && right.contains(other))
                || (left.contains(other) && right.contains(one))
        })
    }
}

impl Subscriber {
    fn send(&self, slice: &FrameSlice, from: &LinkState) {
        let faults = self.link.faults();
        if self.link.chance(faults.bus_loss) {
            return;
        }
        let copies = 1 + usize::from(self.link.chance(faults.duplicate));
        for _ in 0..copies {
            let arrival = Arrival {
                at: Instant::now() + from.delay() + self.link.delay(),
                may_overtake: faults.reorder,
            };
            self.queue.push_delayed(slice.clone(), arrival);
        }
    }
}
