//! The publish queue and the task that flushes it.
//!
//! Only one batch is in flight at a time, which preserves message order (U2). Messages queued in
//! the meantime form the next batch.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::machine::stream::{After, Publisher, Retry};
use coordinator_core::{BusError, Bytes, ClusterBus, ErrorKind, Frame, FrameKind, Moment, Topic};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::{Notify, Semaphore, SetOnce, TryAcquireError};
use tracing::{debug, trace};

use super::into_cause;
use crate::runtime::backend_call::call_within;
use crate::runtime::context::Context;
use crate::runtime::logins::Request;
use crate::runtime::portable::timeout;
use crate::telemetry;

/// The capacity of the publish queue in bytes (U8).
const QUEUE_BYTES: u32 = 16 * 1024 * 1024;

/// The per-message overhead, in bytes. It counts toward the queue's capacity in addition to the
/// payload.
const OVERHEAD: usize = 128;

/// How long a message may wait for queue capacity, and how long it may then stay queued (U8).
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of messages per batch. A batch is also full once it reaches `BATCH_BYTES`, so it
/// can't hold up the next one for long.
const BATCH_MESSAGES: usize = 1_024;
const BATCH_BYTES: usize = 1024 * 1024;

/// Delay before retrying a failed beacon.
const BEACON_RETRY: Duration = Duration::from_secs(1);

/// Minimum timeout per attempt. An attempt normally gets half the remaining time, to leave room for
/// a retry.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// An outgoing message.
#[derive(Debug)]
pub(super) struct Entry {
    /// The topic's wire name.
    pub(super) topic: Topic,
    pub(super) payload: Bytes,
}

impl Entry {
    fn cost(&self) -> u32 {
        let bytes = self.payload.len().saturating_add(OVERHEAD);
        // Cap the cost at the queue's capacity, so that an oversized payload can still be queued.
        u32::try_from(bytes).map_or(QUEUE_BYTES, |bytes| bytes.min(QUEUE_BYTES))
    }
}

/// The queue between the publishers and the flusher.
#[derive(Debug)]
pub(super) struct Outgoing {
    batches: Mutex<Batches>,
    room: Semaphore,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Batches {
    waiting: VecDeque<Batch>,
    closed: bool,
}

/// What the flusher should do next.
#[derive(Debug)]
enum Next {
    /// Send this batch.
    Batch(Batch),
    /// The queue is empty.
    Idle,
    /// The queue is empty and closed.
    Closed,
}

impl Outgoing {
    pub(super) fn new() -> Self {
        Self {
            batches: Mutex::default(),
            room: Semaphore::new(QUEUE_BYTES as usize),
            arrived: Notify::new(),
        }
    }

    /// Reserves capacity for a message. Returns `false` if the queue is full.
    pub(super) fn try_reserve(&self, entry: &Entry) -> Result<bool, ShutDown> {
        match self.room.try_acquire_many(entry.cost()) {
            Ok(permit) => {
                permit.forget();
                Ok(true)
            }
            Err(TryAcquireError::NoPermits) => Ok(false),
            Err(TryAcquireError::Closed) => Err(ShutDown),
        }
    }

    /// Waits for capacity, in FIFO order. Cancel safe.
    pub(super) async fn reserve(&self, entry: &Entry) -> Result<(), StoreError> {
        timeout(QUEUE_TIMEOUT, self.room.acquire_many(entry.cost()))
            .await
            .map_err(|_| StoreError::unavailable(QueueFull))?
            .map_err(|_| StoreError::rejected(ShutDown))?
            .forget();
        Ok(())
    }

    /// Queues a message. The caller must have reserved capacity for it.
    pub(super) fn push(
        &self,
        now: impl FnOnce() -> Moment,
        entry: Entry,
    ) -> Result<PublishReceipt, ShutDown> {
        let mut batches = self.batches.lock();
        if batches.closed {
            self.free(entry.cost());
            return Err(ShutDown);
        }
        if batches.waiting.is_empty() {
            self.arrived.notify_one();
        }
        if batches.waiting.back().is_none_or(Batch::is_full) {
            batches.waiting.push_back(Batch::new(now()));
        }
        Ok(batches.waiting.back_mut().ok_or(ShutDown)?.push(entry))
    }

    fn next(&self) -> Next {
        let mut batches = self.batches.lock();
        match batches.waiting.pop_front() {
            Some(batch) => Next::Batch(batch),
            None if batches.closed => Next::Closed,
            None => Next::Idle,
        }
    }

    /// Returns the number of queued messages.
    fn depth(&self) -> usize {
        let batches = self.batches.lock();
        batches.waiting.iter().map(|batch| batch.entries.len()).sum()
    }

    /// Reports the outcome to the batch's publishers and frees its capacity.
    fn complete(&self, batch: &Batch, outcome: Outcome) {
        self.free(batch.cost);
        drop(batch.outcome.set(outcome));
    }

    /// Stops accepting messages. Messages already queued are still sent.
    pub(super) fn close(&self) {
        self.batches.lock().closed = true;
        self.arrived.notify_one();
    }

    /// Closes the queue and fails all queued messages.
    pub(super) fn abandon(&self) {
        let waiting = {
            let mut batches = self.batches.lock();
            batches.closed = true;
            std::mem::take(&mut batches.waiting)
        };
        for batch in waiting {
            let failed = Outcome::all(batch.entries.len(), &StoreError::unavailable(ShutDown));
            self.complete(&batch, failed);
        }
        self.room.close();
    }

    fn free(&self, cost: u32) {
        self.room.add_permits(cost as usize);
    }
}

/// Messages that are sent together.
#[derive(Debug)]
struct Batch {
    /// When the first message was queued.
    created_at: Moment,
    entries: Vec<Entry>,
    bytes: usize,
    /// Queue capacity held until the batch completes.
    cost: u32,
    /// Can only be set once, so the outcome set by `drop` only applies if the batch never
    /// completed.
    outcome: Arc<SetOnce<Outcome>>,
}

impl Batch {
    fn new(now: Moment) -> Self {
        Self { created_at: now, entries: Vec::new(), bytes: 0, cost: 0, outcome: Arc::default() }
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= BATCH_MESSAGES || self.bytes >= BATCH_BYTES
    }

    fn push(&mut self, entry: Entry) -> PublishReceipt {
        let index = self.entries.len();
        self.bytes += entry.payload.len();
        self.cost += entry.cost();
        self.entries.push(entry);
        PublishReceipt { index, outcome: self.outcome.clone() }
    }
}

/// Ensures that publishers are woken even if the batch never completes.
impl Drop for Batch {
    fn drop(&mut self) {
        drop(self.outcome.set(Outcome::Unknown));
    }
}

#[derive(Debug)]
enum Outcome {
    /// The backend accepted every message.
    Sent,
    /// One result per message, where `None` means accepted.
    Mixed(Vec<Option<StoreError>>),
    /// The flusher stopped while the batch was in flight.
    Unknown,
}

impl Outcome {
    fn all(count: usize, failure: &StoreError) -> Self {
        Self::Mixed(vec![Some(failure.clone()); count])
    }
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the node has shut down")]
pub(super) struct ShutDown;

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("timed out after {QUEUE_TIMEOUT:?} because the publish queue is full or stalled")]
struct QueueFull;

/// Lets a publisher wait for the outcome of its message.
#[derive(Debug)]
pub(super) struct PublishReceipt {
    index: usize,
    outcome: Arc<SetOnce<Outcome>>,
}

impl PublishReceipt {
    /// Waits until the message is accepted.
    pub(super) async fn accepted(&self) -> Result<(), StoreError> {
        match self.outcome.wait().await {
            Outcome::Sent => Ok(()),
            Outcome::Unknown => Err(StoreError::indeterminate(ShutDown)),
            Outcome::Mixed(failures) => match failures.get(self.index) {
                Some(Some(failure)) => Err(failure.clone()),
                Some(None) | None => Ok(()),
            },
        }
    }
}

/// Sends queued messages and the beacons that follow them.
pub(super) struct Flusher {
    context: Arc<Context>,
    bus: Arc<dyn ClusterBus>,
    outgoing: Arc<Outgoing>,
    publisher: Publisher,
    /// Disabled on a durable bus, which detects its own gaps (U11). Beacons would only bloat its
    /// log.
    sends_beacons: bool,
    random: StdRng,
}

impl Flusher {
    pub(super) fn new(
        context: Arc<Context>,
        bus: Arc<dyn ClusterBus>,
        outgoing: Arc<Outgoing>,
    ) -> Self {
        Self {
            publisher: Publisher::new(context.member_id.clone(), context.instance),
            sends_beacons: !bus.capabilities().durable,
            random: context.fork_random(),
            context,
            bus,
            outgoing,
        }
    }

    /// Runs until the queue is closed and empty, or the node stops.
    pub(super) async fn run(mut self) {
        let stopping = self.context.stopping.clone();
        // When the node stops, the in-flight batch is dropped, and its `Drop` impl wakes the
        // waiting publishers.
        stopping.run_until_cancelled(self.flush()).await;
    }

    /// Sends batches, and sends any due beacons while the queue is idle.
    async fn flush(&mut self) {
        let context = self.context.clone();
        loop {
            // More messages on the same stream don't change the deadline, so reuse the timer.
            let deadline = self.beacon_deadline();
            let mut beacon_timer = pin!(context.clock.sleep_until_steady(deadline));
            while self.beacon_deadline() == deadline {
                match self.outgoing.next() {
                    Next::Batch(batch) => self.send_batch(batch).await,
                    Next::Closed => return self.send_last_beacons().await,
                    Next::Idle => tokio::select! {
                        biased;
                        () = self.outgoing.arrived.notified() => {}
                        () = &mut beacon_timer => {
                            let beacons = self.due_beacons(context.steady());
                            self.send_beacons(beacons).await;
                            break;
                        }
                    },
                }
            }
        }
    }

    fn beacon_deadline(&self) -> Option<Moment> {
        if self.sends_beacons { self.publisher.deadline() } else { None }
    }

    fn due_beacons(&mut self, now: Moment) -> Vec<Frame> {
        match self.beacon_deadline() {
            Some(due) if due <= now => self.publisher.beacons(now),
            Some(_) | None => Vec::new(),
        }
    }

    /// Sends a batch unless it has timed out in the queue. Stale messages must not be mistaken for
    /// new ones after an outage (E16).
    async fn send_batch(&mut self, mut batch: Batch) {
        let now = self.context.steady();
        let waited = now.since(batch.created_at);
        let entries = std::mem::take(&mut batch.entries);
        let count = entries.len();
        self.record_queue_depth(count);
        let outcome = if waited > QUEUE_TIMEOUT {
            Outcome::all(count, &StoreError::unavailable(QueueFull))
        } else {
            let mut frames: Vec<_> = entries
                .into_iter()
                .map(|entry| self.publisher.stamp(now, &entry.topic, entry.payload))
                .collect();
            frames.extend(self.due_beacons(now));
            self.send(&frames, count).await
        };
        self.report(count, &outcome, now);
        self.outgoing.complete(&batch, outcome);
    }

    fn report(&self, count: usize, outcome: &Outcome, began: Moment) {
        let failed = match outcome {
            Outcome::Sent => 0,
            Outcome::Mixed(failures) => failures.iter().filter(|failure| failure.is_some()).count(),
            Outcome::Unknown => count,
        };
        let sent = (count - failed) as u64;
        let failed = failed as u64;
        if sent > 0 {
            telemetry::count_outcome(telemetry::BUS_PUBLISHED, sent, "sent");
        }
        if failed > 0 {
            telemetry::count_outcome(telemetry::BUS_PUBLISHED, failed, "failed");
        }

        let took = self.context.steady().since(began).as_secs_f64();
        telemetry::observe(telemetry::BUS_PUBLISH_SECONDS, took, &[]);
        self.record_queue_depth(0);
        trace!(group = %self.context.group, sent, failed, "published");
    }

    fn record_queue_depth(&self, in_flight: usize) {
        #[expect(clippy::cast_precision_loss, reason = "gauges can be approximate")]
        let depth = (self.outgoing.depth() + in_flight) as f64;
        telemetry::gauge(telemetry::BUS_PUBLISH_QUEUE, depth, &[]);
    }

    /// Sends `frames`. Publishers are waiting on the first `messages` frames. Retries reuse the
    /// same sequence numbers.
    async fn send(&mut self, frames: &[Frame], messages: usize) -> Outcome {
        let bytes = frames.iter().map(|frame| frame.payload.len()).sum();
        let mut retry = Retry::new(self.context.steady(), frames.len()).with_bytes(bytes);
        match self.attempts(frames, &mut retry).await {
            Ok(()) => Outcome::Sent,
            Err(Ended::Split) => self.send_one_by_one(frames, messages, &retry).await,
            Err(Ended::Failed(failure)) => {
                self.take_back(frames, std::slice::from_ref(&Some(failure.clone())));
                Outcome::all(messages, &failure)
            }
        }
    }

    /// Sends a rejected batch one frame at a time, so one bad frame doesn't fail the rest (B13).
    async fn send_one_by_one(
        &mut self,
        frames: &[Frame],
        messages: usize,
        batch_retry: &Retry,
    ) -> Outcome {
        let mut failures = Vec::with_capacity(messages);
        for (index, frame) in frames.iter().enumerate() {
            let mut retry = batch_retry.split();
            let failure = match self.attempts(std::slice::from_ref(frame), &mut retry).await {
                Ok(()) => None,
                Err(Ended::Failed(failure)) => Some(failure),
                Err(Ended::Split) => Some(StoreError::indeterminate("cannot split a single frame")),
            };
            if index < messages {
                failures.push(failure);
            }
        }
        self.take_back(frames, &failures);
        Outcome::Mixed(failures)
    }

    /// Reclaims the sequence numbers of messages that definitely weren't sent, so subscribers don't
    /// see a gap.
    fn take_back(&mut self, frames: &[Frame], failures: &[Option<StoreError>]) {
        // Iterate in reverse because only a stream's most recent sequence number can be reclaimed.
        for (frame, failure) in frames.iter().zip(failures).rev() {
            if let Some(failure) = failure
                && failure.kind() != ErrorKind::Indeterminate
            {
                self.publisher.take_back(frame);
            }
        }
    }

    async fn attempts(&mut self, frames: &[Frame], retry: &mut Retry) -> Result<(), Ended> {
        loop {
            let Err(error) = self.attempt(frames, retry.deadline()).await else {
                return Ok(());
            };
            let now = self.context.steady();
            let after = retry.failed(now, error.kind(), self.random.next_u64());
            debug!(group = %self.context.group, frames = frames.len(), %error, ?after, "publish failed");
            let failure = match after {
                After::Again(at) => {
                    self.context.clock.sleep_until_steady(Some(at)).await;
                    continue;
                }
                After::Split => return Err(Ended::Split),
                After::Unavailable => StoreError::unavailable(into_cause(error)),
                After::Indeterminate => StoreError::indeterminate(into_cause(error)),
                After::Rejected => StoreError::rejected(into_cause(error)),
            };
            // Schedule a beacon so that subscribers can detect the missing messages (U2).
            self.publisher.remind(now, frames);
            return Err(Ended::Failed(failure));
        }
    }

    /// Calls the backend once. A timeout or panic counts as an unknown outcome.
    async fn attempt(&self, frames: &[Frame], deadline: Moment) -> Result<(), BusError> {
        let time_left = deadline.since(self.context.steady());
        let time_limit = (time_left / 2).max(MIN_ATTEMPT_TIMEOUT);
        let response =
            call_within(time_limit, self.bus.publish(frames)).await.unwrap_or_else(|why| {
                let topic = frames.first().map_or(Topic::new("*"), |frame| frame.topic.clone());
                Err(BusError::indeterminate("publish to", topic, why))
            });
        self.context.logins.observe(Request::Publish, &response);
        response
    }

    /// Makes a single attempt to send beacons. Retrying here would delay messages.
    async fn send_beacons(&mut self, beacons: Vec<Frame>) {
        debug_assert!(beacons.iter().all(|frame| frame.kind == FrameKind::Beacon));
        if beacons.is_empty() {
            return;
        }
        let now = self.context.steady();
        let Err(error) = self.attempt(&beacons, now + BEACON_RETRY).await else {
            return;
        };
        debug!(group = %self.context.group, beacons = beacons.len(), %error, "failed to send beacons");
        match error.kind() {
            // A retry would be rejected too.
            ErrorKind::Rejected => {}
            ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Quarantined { .. } => {
                let retry_at = self.context.steady() + BEACON_RETRY;
                self.publisher.remind(retry_at, &beacons);
            }
        }
    }

    /// Sends each stream's final sequence number, so that subscribers can detect messages lost just
    /// before shutdown.
    async fn send_last_beacons(&mut self) {
        if self.sends_beacons {
            let last_beacons = self.publisher.retire(self.context.steady());
            self.send_beacons(last_beacons).await;
        }
    }
}

/// Wakes all waiting publishers, regardless of why the flusher stopped.
impl Drop for Flusher {
    fn drop(&mut self) {
        self.outgoing.abandon();
    }
}

/// Why a batch could not be sent as a whole.
enum Ended {
    Split,
    Failed(StoreError),
}
