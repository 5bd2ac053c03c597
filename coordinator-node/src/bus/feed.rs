//! A backend subscription, shared by all local subscribers to its topic.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::machine::stream::{Receipt, Receiver};
use coordinator_core::{
    Backoff, BusError, ClusterBus, Cursor, Feed, FeedEvent, Frame, GapCause, Moment, Start, Topic,
};
use futures_util::FutureExt;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::yield_now;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, trace, warn};

use super::best_effort::BestEffortPublishers;
use super::queue::{Chunk, Event, Queue};
use super::{into_cause, wire_name};
use crate::runtime::backend_call::{CALL_TIMEOUT, call_within};
use crate::runtime::context::Context;
use crate::runtime::logins::Request;
use crate::runtime::portable::{sleep, timeout};
use crate::runtime::recovery::{Disconnected, OUTAGE_GRACE, Recovery};
use crate::runtime::tasks::catch_panic;
use crate::runtime::watch;
use crate::telemetry;

/// Maximum number of events per chunk. A chunk is also full once it reaches `CHUNK_BYTES`.
const CHUNK_EVENTS: usize = 128;
const CHUNK_BYTES: usize = 1024 * 1024;

/// How long `subscribe` waits for the feed to go live.
const LIVE_TIMEOUT: Duration = Duration::from_secs(5);

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

#[derive(Debug, Clone)]
enum Status {
    /// Not connected. Holds the most recent error, if any.
    Down(Option<StoreError>),
    Live,
    /// The backend permanently rejected the subscription.
    Rejected(StoreError),
}

/// A topic's feed and its subscribers.
#[derive(Debug)]
pub(super) struct TopicFeed {
    /// The topic's wire name.
    pub(super) topic: Topic,
    start: Start,
    status: watch::Sender<Status>,
    queues: Mutex<Vec<Arc<Queue>>>,
    ended: CancellationToken,
}

impl TopicFeed {
    pub(super) fn new(topic: Topic, start: Start) -> Arc<Self> {
        Arc::new(Self {
            topic,
            start,
            status: watch::Sender::new(Status::Down(None)),
            queues: Mutex::default(),
            ended: CancellationToken::new(),
        })
    }

    pub(super) fn attach(&self, queue: Arc<Queue>) {
        self.queues.lock().push(queue);
    }

    /// Detaches a queue. Returns `true` if it was the last one.
    pub(super) fn detach(&self, queue: &Arc<Queue>) -> bool {
        let mut queues = self.queues.lock();
        queues.retain(|other| !Arc::ptr_eq(other, queue));
        queues.is_empty()
    }

    /// Cancels the backend subscription.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    /// Stops the feed and closes all of its subscriptions.
    pub(super) fn close(&self) {
        self.end();
        for queue in self.queues.lock().iter() {
            queue.close();
        }
    }

    /// Waits until the feed is live. Returns whether it had to wait.
    pub(super) async fn wait_until_live(&self) -> Result<bool, StoreError> {
        let mut status = self.status.subscribe();
        let waited = !matches!(*status.borrow(), Status::Live);
        let settled = status.wait_for(|status| !matches!(status, Status::Down(_)));
        let outcome = match timeout(LIVE_TIMEOUT, settled).await {
            Ok(Ok(status)) => status.clone(),
            // `self` owns the sender, so the channel can't be closed.
            Ok(Err(_)) | Err(_) => self.status.borrow().clone(),
        };
        match outcome {
            Status::Live => Ok(waited),
            Status::Rejected(failure) | Status::Down(Some(failure)) => Err(failure),
            Status::Down(None) => Err(StoreError::unavailable(NotLive)),
        }
    }

    /// Reports each lasting outage in the node's health, because subscribers get no event until it
    /// ends (U4).
    async fn report_outages(&self, context: &Context) {
        let is_live = |status: &Status| matches!(status, Status::Live);
        self.until(is_live).await;
        loop {
            self.until(|status| !is_live(status)).await;
            if timeout(OUTAGE_GRACE, self.until(is_live)).await.is_err() {
                let outage = context.recoveries.running(format!("subscription/{}", self.topic));
                outage.blocked(&Disconnected);
                self.until(is_live).await;
                outage.succeeded();
            }
        }
    }

    async fn until(&self, condition: impl Fn(&Status) -> bool) {
        // `self` owns the sender, so the channel can't be closed.
        drop(self.status.subscribe().wait_for(condition).await);
    }

    /// Returns `true` if all of the topic's subscribers share this feed. A dedicated feed applies
    /// backpressure instead of dropping messages (U8).
    pub(super) fn is_shared(&self) -> bool {
        self.start == Start::Now
    }

    /// Returns `true` if new subscribers can attach to this feed.
    pub(super) fn is_usable(&self) -> bool {
        !matches!(*self.status.borrow(), Status::Rejected(_)) && !self.ended.is_cancelled()
    }

    /// Delivers events to all subscribers without waiting for any of them.
    fn deliver(&self, events: Vec<Event>) {
        let chunk = Chunk::new(events);
        let mut without_own = None;
        let mut queued = 0;
        let mut dropped = 0;
        for queue in self.queues.lock().iter() {
            let wanted = if queue.others_only {
                without_own.get_or_insert_with(|| chunk.without_own())
            } else {
                &chunk
            };
            let pushed = queue.push(wanted);
            queued += pushed.queued as u64;
            dropped += pushed.dropped as u64;
        }

        telemetry::count(telemetry::BUS_DELIVERED, queued, &[]);
        if dropped > 0 {
            let cause = GapCause::Slow.to_string();
            telemetry::count(telemetry::BUS_GAPS, 1, &[("cause", &cause)]);
            debug!(topic = %self.topic, dropped, cause, "dropped messages for a slow subscriber");
        }
    }

    /// Returns how many events to read next. A dedicated feed waits until its subscriber has
    /// capacity.
    async fn room(&self) -> usize {
        if self.is_shared() {
            return CHUNK_EVENTS;
        }
        let queue = self.queues.lock().first().cloned();
        match queue {
            Some(queue) => queue.room().await.min(CHUNK_EVENTS),
            None => CHUNK_EVENTS,
        }
    }
}

/// The feed didn't go live before the timeout, and the backend reported no error.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("timed out after {LIVE_TIMEOUT:?}")]
struct NotLive;

/// Reads a feed, reopening it whenever it closes.
pub(super) struct Reader {
    context: Arc<Context>,
    bus: Arc<dyn ClusterBus>,
    shared: Arc<TopicFeed>,
    gaps: GapDetector,
    backoff: Backoff,
    recovery: Recovery,
    random: StdRng,
    /// Where to report a message without a cursor, if this feed's messages should all have one.
    best_effort: Option<Arc<BestEffortPublishers>>,
    /// False for our own topics, and for a dedicated feed, which can't see a reconnect while its
    /// subscriber is behind.
    affects_readiness: bool,
}

impl Reader {
    pub(super) fn new(
        context: Arc<Context>,
        bus: Arc<dyn ClusterBus>,
        shared: Arc<TopicFeed>,
        best_effort: &Arc<BestEffortPublishers>,
    ) -> Self {
        // Messages on native store channels are not persisted.
        let durable = bus.capabilities().durable && !shared.topic.is_channel();
        // Our own topics are never replayed, so it doesn't matter how tools publish to them.
        let is_user_topic = shared.topic.name().starts_with(&wire_name(&context.group, ""));
        Self {
            gaps: GapDetector {
                receiver: Receiver::new(context.steady()),
                own_instance: context.instance,
                durable,
                cursor: None,
                was_live: false,
            },
            backoff: BACKOFF,
            recovery: context.recoveries.starting(format!("subscription/{}", shared.topic)),
            random: context.fork_random(),
            best_effort: (durable && is_user_topic).then(|| best_effort.clone()),
            affects_readiness: shared.is_shared() && (is_user_topic || shared.topic.is_channel()),
            context,
            bus,
            shared,
        }
    }

    /// Runs until the last subscriber leaves, the subscription is rejected, or the node stops.
    pub(super) async fn run(mut self) {
        let context = self.context.clone();
        let feed = self.shared.clone();
        let affects_readiness = self.affects_readiness;
        tokio::select! {
            biased;
            () = feed.ended.cancelled() => {}
            () = context.stopping.cancelled() => {}
            () = self.read() => {}
            () = feed.report_outages(&context), if affects_readiness => {}
        }
    }

    async fn read(&mut self) {
        loop {
            // Treat a backend panic like a closed feed.
            match catch_panic(self.read_once()).await {
                Ok(Some(Rejected)) => return,
                Ok(None) => {}
                Err(error) => {
                    warn!(topic = %self.shared.topic, error, "backend panicked; resubscribing");
                }
            }
            if matches!(*self.shared.status.borrow(), Status::Live) {
                self.shared.status.send_replace(Status::Down(None));
            }
            let half = self.backoff.next_without_jitter() / 2;
            let delay = half + half.mul_f64(self.random.random());
            sleep(delay).await;
        }
    }

    /// Opens the feed and reads until it closes.
    async fn read_once(&mut self) -> Option<Rejected> {
        let start = match &self.gaps.cursor {
            Some(cursor) => Start::After(cursor.clone()),
            None => self.shared.start.clone(),
        };
        let topics = [self.shared.topic.clone()];
        let opened = call_within(CALL_TIMEOUT, self.bus.subscribe(&topics, start))
            .await
            .unwrap_or_else(|why| Err(BusError::unavailable("subscribe to", &topics[0], why)));
        self.context.logins.observe(Request::Subscribe, &opened);
        let mut feed = match opened {
            Ok(feed) => feed,
            Err(error) => return self.subscribe_failed(error),
        };

        self.backoff.reset();
        self.recovery.succeeded();
        self.mark_live();
        info!(group = %self.context.group, topic = %self.shared.topic, "subscribed");
        while self.read_chunk(&mut *feed).await {}
        info!(group = %self.context.group, topic = %self.shared.topic, "subscription closed; resubscribing");
        None
    }

    /// Handles a failure to subscribe. If the feed has ever been live, we always retry (T9).
    fn subscribe_failed(&self, error: BusError) -> Option<Rejected> {
        let permanent = self.recovery.is_fatal(error.kind());
        self.recovery.failed(error.kind(), &error);
        debug!(group = %self.context.group, topic = %self.shared.topic, %error, permanent, "failed to subscribe");
        let status = if permanent {
            Status::Rejected(StoreError::rejected(into_cause(error)))
        } else {
            Status::Down(Some(StoreError::unavailable(into_cause(error))))
        };
        self.shared.status.send_replace(status);
        permanent.then_some(Rejected)
    }

    /// Marks the feed as live. From here on, every message is either delivered or reported as a
    /// gap.
    fn mark_live(&mut self) {
        let gap = self.gaps.opened(self.context.steady());
        self.deliver(gap.into_iter().collect());
        self.shared.status.send_replace(Status::Live);
    }

    /// Reads and delivers one chunk. Returns `false` if the feed has closed.
    async fn read_chunk(&mut self, feed: &mut dyn Feed) -> bool {
        let room = self.shared.room().await;
        let mut next = feed.next().await;
        let now = self.context.steady();

        let mut events = Vec::with_capacity(room.min(8));
        let mut counted = 0;
        let mut bytes = 0;
        let mut is_open = true;
        loop {
            match next {
                Some(FeedEvent::Disconnected) => {
                    self.shared.status.send_replace(Status::Down(None));
                    debug!(topic = %self.shared.topic, "disconnected");
                }
                Some(FeedEvent::Connected) => {
                    self.gaps.process(now, FeedEvent::Connected, &mut events);
                    // Deliver the gap before marking the feed live, so that new subscribers don't
                    // see the gap.
                    self.deliver(std::mem::take(&mut events));
                    self.shared.status.send_replace(Status::Live);
                    debug!(topic = %self.shared.topic, "connected");
                }
                Some(event) => self.gaps.process(now, event, &mut events),
                None => {
                    is_open = false;
                    break;
                }
            }
            bytes += events.get(counted..).map_or(0, total_bytes);
            counted = events.len();
            if counted >= room || bytes >= CHUNK_BYTES {
                break;
            }
            match feed.next().now_or_never() {
                Some(more) => next = more,
                None => break,
            }
        }

        self.deliver(events);
        // Yield even if the feed is empty, because another thread may refill it immediately. The
        // subscriber we just woke may be queued on this thread, and would otherwise fall behind.
        yield_now().await;
        is_open
    }

    fn deliver(&self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        trace!(topic = %self.shared.topic, count = events.len(), "arrived");
        for event in &events {
            match event {
                Event::Message { cursor: None, origin, .. } => {
                    if let Some(publishers) = &self.best_effort {
                        publishers.report(origin, &self.shared.topic);
                    }
                }
                Event::Message { .. } => {}
                Event::Gap(gap) => {
                    let cause = gap.cause.to_string();
                    telemetry::count(telemetry::BUS_GAPS, 1, &[("cause", &cause)]);
                    info!(topic = %self.shared.topic, missing = gap.missing, cause, "gap");
                }
                Event::Malformed(bad) => {
                    telemetry::count(telemetry::BUS_MALFORMED, 1, &[]);
                    warn!(topic = %self.shared.topic, error = bad.error, "malformed frame");
                }
            }
        }
        self.shared.deliver(events);
    }
}

/// Closes the subscriptions, even if the task is dropped by a runtime shutdown.
impl Drop for Reader {
    fn drop(&mut self) {
        self.shared.close();
    }
}

fn total_bytes(events: &[Event]) -> usize {
    events.iter().map(Event::bytes).sum()
}

/// The backend permanently rejected the subscription.
struct Rejected;

/// Detects missing and duplicate messages.
struct GapDetector {
    receiver: Receiver,
    own_instance: coordinator_core::Instance,
    durable: bool,
    /// The last log position delivered. A reopened feed resumes from here (U10).
    cursor: Option<Cursor>,
    was_live: bool,
}

impl GapDetector {
    /// Records that the feed was opened, and returns a gap if messages may have been missed.
    fn opened(&mut self, now: Moment) -> Option<Event> {
        if !self.was_live {
            self.was_live = true;
            self.receiver = Receiver::new(now);
            return None;
        }
        let gap = self.receiver.connected(now);
        // When resuming from a cursor, the log replays anything we missed.
        let replayed = self.cursor.is_some() && !self.checks_sequence();
        (!replayed).then(|| Event::Gap(Box::new(gap)))
    }

    /// Returns `true` if gaps must be detected from sequence numbers. A durable bus detects gaps in
    /// its own log (U11), but it can also receive best-effort messages from other processes (U20).
    fn checks_sequence(&self) -> bool {
        !self.durable || self.receiver.streams() > 0
    }

    fn process(&mut self, now: Moment, event: FeedEvent, events: &mut Vec<Event>) {
        match event {
            FeedEvent::Frame { frame, cursor: Some(cursor) } => {
                // A best-effort bus can receive durable messages, but can't resume from their
                // cursors.
                let cursor = self.durable.then_some(cursor);
                self.cursor.clone_from(&cursor);
                events.push(self.message(frame, cursor));
            }
            FeedEvent::Frame { frame, cursor: None } => match self.receiver.accept(now, &frame) {
                Receipt::Deliver => events.push(self.message(frame, None)),
                Receipt::DeliverAfter(gap) => {
                    events.push(Event::Gap(Box::new(gap)));
                    events.push(self.message(frame, None));
                }
                Receipt::Missing(gap) => events.push(Event::Gap(Box::new(gap))),
                Receipt::Nothing => {}
            },
            FeedEvent::Gap(gap) => {
                let is_gap_in_log = matches!(gap.cause, GapCause::Retention | GapCause::LogReset);
                let gap = if is_gap_in_log || !self.checks_sequence() {
                    gap
                } else {
                    self.receiver.dropped(gap)
                };
                events.push(Event::Gap(Box::new(gap)));
            }
            FeedEvent::Malformed(bad) => {
                if self.durable
                    && let Some(cursor) = &bad.cursor
                {
                    self.cursor = Some(cursor.clone());
                }
                events.push(Event::Malformed(Box::new(bad)));
            }
            FeedEvent::Disconnected => {}
            FeedEvent::Connected if !self.checks_sequence() => {}
            FeedEvent::Connected => {
                let gap = self.receiver.connected(now);
                events.push(Event::Gap(Box::new(gap)));
            }
        }
    }

    fn message(&self, frame: Frame, cursor: Option<Cursor>) -> Event {
        Event::Message {
            own: frame.instance == self.own_instance,
            origin: frame.origin,
            cursor,
            payload: frame.payload,
        }
    }
}
