//! Sabotaged buses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_conformance::Fixture;
use coordinator_conformance::bus::CHECKS;
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Cursor, Feed, FeedEvent, Frame, Instance, Start, Topic,
    async_trait,
};
use tokio::time::sleep;

use crate::support::{Defects, Stores};

crate::saboteurs! {
    "bus":
    /// The control case, which shows that the wrapper itself causes no failures.
    a_correct_wrapper_passes = Nothing => [];
    /// The control case for a durable bus.
    a_correct_durable_bus_passes = Log => [];
    /// Closes a connection's feeds when the connection is dropped, which the contract allows.
    feeds_may_close_with_their_bus = ClosesOnDrop => [];
    /// Drops the frame's `age` field.
    a_field_is_lost = LosesAge => [a_frame_arrives_as_it_was_sent];
    /// Truncates large payloads.
    large_payloads_are_truncated = CutsPayloads => [
        a_frame_arrives_as_it_was_sent,
        sizes_around_every_limit_arrive,
        too_large_a_payload_is_rejected,
    ];
    /// Ignores the case of topic names.
    topics_fold_case = TopicsFold => [odd_topics_arrive];
    /// Subscribes to a native channel, but publishes to the topic with the same name.
    channels_are_topics = ChannelsAreTopics => [a_channel_carries_payloads_as_they_are];
    /// Sends a batch in reverse order.
    batches_are_reversed = Reverses => [
        a_batch_arrives_in_order,
        a_cut_feed_says_so_and_comes_back,
        a_dropped_subscription_hurts_nobody,
        a_frame_arrives_as_it_was_sent,
        a_slow_feed_holds_up_nobody,
        a_wait_for_a_frame_can_be_dropped,
        every_subscriber_gets_each_frame_once,
        namespaces_do_not_hear_each_other,
        nothing_arrives_from_other_topics,
        odd_topics_arrive,
        order_holds_across_sizes,
        random_calls_match_the_model,
        rapid_messages_all_arrive,
        sizes_around_every_limit_arrive,
        the_publisher_gets_its_own_frames,
        too_large_a_payload_is_rejected,
        what_a_slow_feed_misses_is_seen,
    ];
    /// Sends small frames before large ones.
    small_frames_overtake = SmallFirst => [
        order_holds_across_sizes,
        random_calls_match_the_model,
    ];
    /// Delivers some frames twice.
    frames_come_twice = Duplicates => [
        a_batch_arrives_in_order,
        a_cut_feed_says_so_and_comes_back,
        a_dropped_subscription_hurts_nobody,
        a_frame_arrives_as_it_was_sent,
        a_slow_feed_holds_up_nobody,
        a_wait_for_a_frame_can_be_dropped,
        every_subscriber_gets_each_frame_once,
        nothing_arrives_from_other_topics,
        order_holds_across_sizes,
        random_calls_match_the_model,
        rapid_messages_all_arrive,
        sizes_around_every_limit_arrive,
        the_publisher_gets_its_own_frames,
        what_a_slow_feed_misses_is_seen,
    ];
    /// Does not deliver a publisher's frames to the publisher itself.
    own_frames_are_left_out = LeavesOutOwn => [
        a_cut_feed_says_so_and_comes_back,
        a_frame_arrives_as_it_was_sent,
        a_subscription_to_no_topic_gets_nothing,
        namespaces_do_not_hear_each_other,
        nothing_arrives_from_other_topics,
        random_calls_match_the_model,
        the_past_is_rejected_by_a_bus_that_keeps_nothing,
        the_publisher_gets_its_own_frames,
    ];
    /// Subscribes only when the feed is first read.
    a_subscription_begins_late = SubscribesLate => [
        a_batch_arrives_in_order,
        a_channel_carries_payloads_as_they_are,
        a_cut_feed_says_so_and_comes_back,
        a_dropped_subscription_hurts_nobody,
        a_frame_arrives_as_it_was_sent,
        a_slow_feed_holds_up_nobody,
        a_subscription_is_live_when_it_returns,
        a_subscription_to_no_topic_gets_nothing,
        a_wait_for_a_frame_can_be_dropped,
        every_subscriber_gets_each_frame_once,
        namespaces_do_not_hear_each_other,
        nothing_arrives_from_other_topics,
        odd_topics_arrive,
        order_holds_across_sizes,
        random_calls_match_the_model,
        rapid_messages_all_arrive,
        sizes_around_every_limit_arrive,
        the_past_is_rejected_by_a_bus_that_keeps_nothing,
        the_publisher_gets_its_own_frames,
        too_large_a_payload_is_rejected,
    ];
    /// Delivers frames from other topics.
    topics_leak = Leaks => [nothing_arrives_from_other_topics];
    /// Stops delivering frames to all of a connection's feeds when one feed is dropped.
    a_dropped_feed_silences_others = DropSilences => [
        a_dropped_subscription_hurts_nobody,
        a_subscription_is_live_when_it_returns,
        random_calls_match_the_model,
    ];
    /// Does not isolate namespaces.
    namespaces_are_not_isolated = OneNamespace => [namespaces_do_not_hear_each_other];
    /// Does not report disconnects.
    disconnects_are_not_reported = HidesCuts => [a_cut_feed_says_so_and_comes_back];
    /// Reconnects, but does not resubscribe.
    subscriptions_are_not_restored = NeverResubscribes => [a_cut_feed_says_so_and_comes_back];
    /// Skips a message during replay.
    a_log_skips = LogSkips => [a_durable_bus_replays_from_its_cursors];
    /// Keeps messages, but does not replay them to late subscribers.
    a_log_forgets = LogForgets => [a_durable_bus_keeps_what_was_published];
    /// Makes publishers wait for the slowest feed.
    a_slow_feed_holds_up_publishers = Waits => [
        a_slow_feed_holds_up_nobody,
        what_a_slow_feed_misses_is_seen,
    ];
    /// Redelivers frames that a slow feed has already received.
    a_slow_feed_reads_twice = SlowReadsTwice => [
        rapid_messages_all_arrive,
        what_a_slow_feed_misses_is_seen,
    ];
    /// Closes slow feeds.
    a_slow_feed_is_ended = EndsSlow => [
        rapid_messages_all_arrive,
        what_a_slow_feed_misses_is_seen,
    ];
    /// Occasionally drops a frame without reporting it.
    frames_are_lost = Loses => [
        a_slow_feed_holds_up_nobody,
        rapid_messages_all_arrive,
    ];
    /// Stops publishing after an oversized payload.
    a_large_payload_poisons = Poisoned => [too_large_a_payload_is_rejected];
    /// Accepts payloads over its limit.
    the_limit_is_ignored = IgnoresLimit => [too_large_a_payload_is_rejected];
    /// Treats replay requests as `Start::Now`.
    replay_requests_are_ignored = PretendsToRemember => [the_past_is_rejected_by_a_bus_that_keeps_nothing];
    /// Loses a frame when `next` is canceled.
    a_dropped_wait_loses_a_frame = DropLoses => [a_wait_for_a_frame_can_be_dropped];
    /// Delivers a few frames that were published just before the subscription, which clause 4
    /// allows.
    earlier_frames_may_arrive = LogStartsEarly => [];
    /// Treats an empty list of topics as a wildcard.
    an_empty_topic_list_is_a_wildcard = EmptyIsWildcard => [a_subscription_to_no_topic_gets_nothing];
}

crate::in_real_time! {
    EmptyIsWildcard => a_subscription_to_no_topic_gets_nothing, "bus 5", "`subscribe(&[])`";
    Leaks => nothing_arrives_from_other_topics, "bus 5", "the feed for [\"news\"] to yield frame 1";
}

impl Flaw {
    fn is_log(self) -> bool {
        matches!(self, Self::Log | Self::LogStartsEarly | Self::LogSkips | Self::LogForgets)
    }
}

fn sabotaged(flaw: Flaw) -> (Fixture<dyn ClusterBus>, Stores) {
    let stores = Stores::defective(Defects {
        one_namespace: flaw == Flaw::OneNamespace,
        ..Defects::default()
    });
    let (connections, logs) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn ClusterBus> = Fixture::shared(async move |namespace: &str| {
        let mut logs = logs.lock().unwrap();
        let shared: &Arc<Shared> = logs.entry(namespace.to_owned()).or_default();
        let bus: Arc<dyn ClusterBus> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).bus?,
            shared: Arc::clone(shared),
            own: Arc::default(),
            poisoned: AtomicBool::new(false),
        });
        Some(bus)
    });
    (fixture, stores)
}

/// State shared by all saboteurs in a namespace.
#[derive(Debug, Default)]
struct Shared {
    log: Mutex<Vec<Frame>>,
    sent: AtomicU64,
    backlogs: Mutex<Vec<Arc<AtomicUsize>>>,
}

/// State shared by a connection's feeds.
#[derive(Debug, Default)]
struct Own {
    instances: Mutex<Vec<Instance>>,
    silent: AtomicBool,
    closed: AtomicBool,
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn ClusterBus>,
    shared: Arc<Shared>,
    own: Arc<Own>,
    poisoned: AtomicBool,
}

impl Drop for Saboteur {
    fn drop(&mut self) {
        self.own.closed.store(self.flaw == Flaw::ClosesOnDrop, Ordering::SeqCst);
    }
}

/// The backlog, in frames, at which a feed counts as slow.
const BACKLOG: usize = 500;

impl Saboteur {
    fn distort_topic(&self, topic: &Topic) -> Topic {
        match self.flaw {
            Flaw::TopicsFold if !topic.is_channel() => Topic::named(topic.name().to_lowercase()),
            _ => topic.clone(),
        }
    }

    fn distort(&self, frame: &Frame) -> Frame {
        let mut frame = frame.clone();
        frame.topic = self.distort_topic(&frame.topic);
        match self.flaw {
            Flaw::ChannelsAreTopics => frame.topic = Topic::named(frame.topic.name()),
            Flaw::LosesAge => frame.age = Duration::ZERO,
            Flaw::CutsPayloads => frame.payload.truncate(65_536),
            Flaw::IgnoresLimit => {
                let limit = self.inner.capabilities().payload_limit;
                frame.payload.truncate(limit.unwrap_or(usize::MAX));
            }
            _ => {}
        }
        frame
    }

    fn is_lost(&self) -> bool {
        self.flaw == Flaw::Loses && self.shared.sent.fetch_add(1, Ordering::SeqCst) % 500 == 499
    }

    /// Waits until every feed's backlog is within the limit.
    async fn wait_for_the_slow(&self) {
        let slow = || {
            let backlogs = self.shared.backlogs.lock().unwrap();
            backlogs.iter().any(|backlog| backlog.load(Ordering::SeqCst) > BACKLOG)
        };
        while slow() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the log position at which a subscription starts.
    fn place(&self, start: &Start) -> usize {
        let end = self.shared.log.lock().unwrap().len();
        match start {
            Start::Now if self.flaw == Flaw::LogStartsEarly => end.saturating_sub(5),
            Start::Now => end,
            Start::Oldest if self.flaw == Flaw::LogForgets => end,
            Start::Oldest => 0,
            Start::After(cursor) => {
                let after = cursor.as_str().parse().unwrap_or(end);
                let skipped = usize::from(self.flaw == Flaw::LogSkips);
                (after + skipped).min(end)
            }
        }
    }
}

#[async_trait]
impl ClusterBus for Saboteur {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        if let Some(first) = batch.first() {
            self.own.instances.lock().unwrap().push(first.instance);
            if self.poisoned.load(Ordering::SeqCst) {
                return Err(BusError::unavailable("publish", &first.topic, "poisoned"));
            }
        }
        let mut sent: Vec<Frame> = batch.iter().map(|frame| self.distort(frame)).collect();
        match self.flaw {
            Flaw::Reverses => sent.reverse(),
            Flaw::SmallFirst => sent.sort_by_key(|frame| frame.payload.len() > 8_000),
            Flaw::Waits => self.wait_for_the_slow().await,
            _ => sent.retain(|_| !self.is_lost()),
        }
        let limit = self.inner.capabilities().payload_limit.unwrap_or(usize::MAX);
        if self.flaw.is_log() && sent.iter().all(|frame| frame.payload.len() <= limit) {
            self.shared.log.lock().unwrap().extend(sent.iter().cloned());
        }
        for backlog in self.shared.backlogs.lock().unwrap().iter() {
            backlog.fetch_add(sent.len(), Ordering::SeqCst);
        }
        let published = self.inner.publish(&sent).await;
        if published.is_err() && self.flaw == Flaw::Poisoned {
            self.poisoned.store(true, Ordering::SeqCst);
        }
        published
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        let mut asked: Vec<Topic> = topics.iter().map(|topic| self.distort_topic(topic)).collect();
        if self.flaw == Flaw::Leaks {
            asked.push(Topic::named("stray"));
        }
        if self.flaw == Flaw::EmptyIsWildcard && asked.is_empty() {
            asked.push(Topic::named("news"));
        }
        let place = self.place(&start);
        let from = if self.flaw == Flaw::PretendsToRemember || self.flaw.is_log() {
            Start::Now
        } else {
            start
        };
        let late = self.flaw == Flaw::SubscribesLate;
        let inner = if late { None } else { Some(self.inner.subscribe(&asked, from).await?) };
        let backlog = Arc::new(AtomicUsize::new(0));
        self.shared.backlogs.lock().unwrap().push(Arc::clone(&backlog));
        Ok(Box::new(DistortedFeed {
            flaw: self.flaw,
            bus: Arc::clone(&self.inner),
            inner,
            topics: asked,
            shared: Arc::clone(&self.shared),
            own: Arc::clone(&self.own),
            place,
            backlog,
            again: VecDeque::new(),
            count: 0,
        }))
    }

    fn capabilities(&self) -> Capabilities {
        let capabilities = self.inner.capabilities();
        if self.flaw.is_log() { capabilities.durable() } else { capabilities }
    }
}

struct DistortedFeed {
    flaw: Flaw,
    bus: Arc<dyn ClusterBus>,
    inner: Option<Box<dyn Feed>>,
    topics: Vec<Topic>,
    shared: Arc<Shared>,
    own: Arc<Own>,
    /// The next position in the log.
    place: usize,
    backlog: Arc<AtomicUsize>,
    again: VecDeque<FeedEvent>,
    count: usize,
}

impl Drop for DistortedFeed {
    fn drop(&mut self) {
        self.backlog.store(0, Ordering::SeqCst);
        self.shared.backlogs.lock().unwrap().retain(|other| !Arc::ptr_eq(other, &self.backlog));
        if self.flaw == Flaw::DropSilences {
            self.own.silent.store(true, Ordering::SeqCst);
        }
    }
}

impl DistortedFeed {
    /// Returns the next frame in the log, if any.
    fn logged(&mut self) -> Option<FeedEvent> {
        let log = self.shared.log.lock().unwrap();
        while let Some(frame) = log.get(self.place) {
            self.place += 1;
            if self.topics.contains(&frame.topic) {
                let cursor = Some(Cursor::new(self.place.to_string()));
                return Some(FeedEvent::Frame { frame: frame.clone(), cursor });
            }
        }
        None
    }

    async fn next_event(&mut self) -> Option<FeedEvent> {
        if self.own.closed.load(Ordering::SeqCst) {
            return None;
        }
        if self.inner.is_none() {
            self.inner = self.bus.subscribe(&self.topics, Start::Now).await.ok();
        }
        self.inner.as_mut()?.next().await
    }

    /// Returns whether to suppress this event.
    fn withholds(&self, event: &FeedEvent) -> bool {
        match event {
            FeedEvent::Frame { frame, .. } => {
                let own = self.own.instances.lock().unwrap().contains(&frame.instance);
                self.own.silent.load(Ordering::SeqCst) || self.flaw == Flaw::LeavesOutOwn && own
            }
            FeedEvent::Disconnected => self.flaw == Flaw::HidesCuts,
            FeedEvent::Gap(_) | FeedEvent::Malformed(_) | FeedEvent::Connected => false,
        }
    }

    fn repeats(&self, backlog: usize) -> bool {
        match self.flaw {
            Flaw::Duplicates => self.count.is_multiple_of(7),
            Flaw::SlowReadsTwice => backlog > BACKLOG && self.count.is_multiple_of(50),
            _ => false,
        }
    }
}

#[async_trait]
impl Feed for DistortedFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        if self.flaw.is_log() {
            loop {
                if let Some(event) = self.logged() {
                    return Some(event);
                }
                match self.next_event().await? {
                    // This is only a notification. Delivered frames come from the log.
                    FeedEvent::Frame { .. } => {}
                    other => return Some(other),
                }
            }
        }
        if let Some(event) = self.again.pop_front() {
            return Some(event);
        }
        loop {
            let event = self.next_event().await?;
            if self.flaw == Flaw::DropLoses {
                tokio::task::yield_now().await;
            }
            if self.flaw == Flaw::NeverResubscribes && event == FeedEvent::Connected {
                self.own.silent.store(true, Ordering::SeqCst);
            }
            if self.withholds(&event) {
                continue;
            }
            self.count += 1;
            let backlog = self.backlog.load(Ordering::SeqCst);
            self.backlog.store(backlog.saturating_sub(1), Ordering::SeqCst);
            if self.flaw == Flaw::EndsSlow && backlog > BACKLOG {
                return None;
            }
            if self.repeats(backlog) {
                self.again.push_back(event.clone());
            }
            return Some(event);
        }
    }
}
