//! The only task that publishes. It sends strictly one batch after another, so that messages stay
//! in order (U2).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::machine::stream::{After, Publisher, Retry};
use coordinator_core::{BusError, ClusterBus, ErrorKind, Frame, FrameKind, Moment, Topic};
use rand::Rng;
use rand::rngs::StdRng;
use tracing::{debug, trace};

use super::outgoing::{Batch, Entry, Next, Outcome, Outgoing, QUEUE_TIMEOUT, QueueFull};
use crate::backend_call::answer_within;
use crate::context::Context;
use crate::telemetry;

/// The pause before a failed beacon is sent again.
const BEACON_RETRY: Duration = Duration::from_secs(1);

/// The shortest time limit of an attempt. Otherwise an attempt may take half of the time that is
/// left, so that there is a second one.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(500);

/// Sends the queued messages, and the beacons that follow them.
pub(super) struct Flusher {
    context: Arc<Context>,
    bus: Arc<dyn ClusterBus>,
    outgoing: Arc<Outgoing>,
    publisher: Publisher,
    /// A durable bus finds its own gaps (U11): beacons would be superfluous rows in its log.
    beacons: bool,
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
            beacons: !bus.capabilities().durable,
            random: context.fork_random(),
            context,
            bus,
            outgoing,
        }
    }

    /// Runs until the queue is closed and empty, or the node stops.
    pub(super) async fn run(mut self) {
        let stopping = self.context.stopping.clone();
        // If the node stops, the batch in flight is dropped, and its publishers are notified.
        stopping.run_until_cancelled(self.flush()).await;
    }

    async fn flush(&mut self) {
        loop {
            match self.outgoing.next() {
                Next::Batch(batch) => self.send_batch(batch).await,
                Next::Closed => return self.send_last_beacons().await,
                Next::Idle => self.wait().await,
            }
        }
    }

    /// Waits for messages, and sends the beacons that fall due in the meantime.
    async fn wait(&mut self) {
        let deadline = self.publisher.deadline().filter(|_| self.beacons);
        let context = self.context.clone();
        tokio::select! {
            biased;
            () = self.outgoing.arrived() => {}
            () = context.clock.sleep_until_steady(deadline) => {
                let beacons = self.due_beacons(context.steady());
                self.send_beacons(beacons).await;
            }
        }
    }

    fn due_beacons(&mut self, now: Moment) -> Vec<Frame> {
        match self.publisher.deadline() {
            Some(due) if self.beacons && due <= now => self.publisher.beacons(now),
            Some(_) | None => Vec::new(),
        }
    }

    /// Sends a batch, unless its publishers no longer wait for it: after an outage, no old message
    /// may be taken for a new one (E16).
    async fn send_batch(&mut self, mut batch: Batch) {
        let now = self.context.steady();
        let waited = now.since(batch.created_at);
        let entries = batch.take_entries();
        let count = entries.len();
        self.note_queue(count);
        let outcome = if waited > QUEUE_TIMEOUT {
            Outcome::all(count, &StoreError::unavailable(QueueFull))
        } else {
            let entries = entries.into_iter();
            let stamp = |entry: Entry| self.publisher.stamp(now, &entry.topic, entry.payload);
            let mut frames: Vec<_> = entries.map(stamp).collect();
            frames.extend(self.due_beacons(now));
            self.send(&frames, count).await
        };
        self.report(count, &outcome, now);
        self.outgoing.complete(&batch, outcome);
    }

    fn report(&self, count: usize, outcome: &Outcome, began: Moment) {
        let failed = match outcome {
            Outcome::Sent => 0,
            Outcome::Mixed(each) => each.iter().filter(|failure| failure.is_some()).count(),
            Outcome::Unknown => count,
        };
        let (sent, failed) = ((count - failed) as u64, failed as u64);
        if sent > 0 {
            telemetry::count(telemetry::BUS_PUBLISHED, sent, &[("outcome", "sent")]);
        }
        if failed > 0 {
            telemetry::count(telemetry::BUS_PUBLISHED, failed, &[("outcome", "failed")]);
        }
        let took = self.context.steady().since(began).as_secs_f64();
        telemetry::observe(telemetry::BUS_PUBLISH_SECONDS, took, &[]);
        self.note_queue(0);
        trace!(group = %self.context.group, sent, failed, "published");
    }

    fn note_queue(&self, in_flight: usize) {
        #[expect(clippy::cast_precision_loss, reason = "a gauge for people to read")]
        let depth = (self.outgoing.depth() + in_flight) as f64;
        telemetry::gauge(telemetry::BUS_PUBLISH_QUEUE, depth, &[]);
    }

    /// Sends frames. Callers wait for the first `messages` of them. While the outcome is unknown,
    /// the frames are sent again with the same sequence numbers.
    async fn send(&mut self, frames: &[Frame], messages: usize) -> Outcome {
        let bytes = frames.iter().map(|frame| frame.payload.len()).sum();
        let retry = Retry::new(self.context.steady(), frames.len());
        let mut retry = retry.with_bytes(bytes);
        match self.attempts(frames, &mut retry).await {
            Ok(()) => Outcome::Sent,
            Err(Ended::Split) => self.send_one_by_one(frames, messages, &retry).await,
            Err(Ended::Failed(failure)) => {
                self.take_back(frames, std::slice::from_ref(&Some(failure.clone())));
                Outcome::all(messages, &failure)
            }
        }
    }

    /// Sends each frame by itself, because the backend refuses one of them: the others must not
    /// fail with it (B13).
    async fn send_one_by_one(
        &mut self,
        frames: &[Frame],
        messages: usize,
        batch: &Retry,
    ) -> Outcome {
        let mut failures = Vec::with_capacity(messages);
        for (index, frame) in frames.iter().enumerate() {
            let mut retry = batch.split();
            let sent = self.attempts(std::slice::from_ref(frame), &mut retry).await;
            let failure = match sent {
                Ok(()) => None,
                Err(Ended::Failed(failure)) => Some(failure),
                Err(Ended::Split) => Some(StoreError::indeterminate("a single frame was split")),
            };
            if index < messages {
                failures.push(failure);
            }
        }
        self.take_back(frames, &failures);
        Outcome::Mixed(failures)
    }

    /// Reuses the numbers of messages that were certainly not sent, so that no subscriber misses
    /// them.
    fn take_back(&mut self, frames: &[Frame], failures: &[Option<StoreError>]) {
        // In reverse, because only the last number of a stream can be reused.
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
                After::Unavailable => StoreError::unavailable(error),
                After::Indeterminate => StoreError::indeterminate(error),
                After::Rejected => StoreError::rejected(error),
            };
            // Subscribers must learn that a message may be missing (U2): a beacon tells them now
            // or, if it fails as well, later.
            self.publisher.remind(now, frames);
            return Err(Ended::Failed(failure));
        }
    }

    /// Makes one call of the backend. A call that takes too long, or panics, has an unknown
    /// outcome.
    async fn attempt(&self, frames: &[Frame], deadline: Moment) -> Result<(), BusError> {
        let unknown = |why: String| {
            let topic = frames
                .first()
                .map_or(Topic::new("*"), |frame| frame.topic.clone());
            BusError::indeterminate("publish", topic, why)
        };
        let left = deadline.since(self.context.steady());
        let within = (left / 2).max(SHORTEST_ATTEMPT);
        let answer = answer_within(within, self.bus.publish(frames)).await;
        answer.unwrap_or_else(|why| Err(unknown(why)))
    }

    /// Sends beacons once. They are not retried here, because messages must not wait for them.
    async fn send_beacons(&mut self, beacons: Vec<Frame>) {
        debug_assert!(beacons.iter().all(|frame| frame.kind == FrameKind::Beacon));
        if beacons.is_empty() {
            return;
        }
        let now = self.context.steady();
        let Err(error) = self.attempt(&beacons, now + BEACON_RETRY).await else {
            return;
        };
        debug!(group = %self.context.group, beacons = beacons.len(), %error, "beacons failed");
        match error.kind() {
            // A later attempt would be refused as well.
            ErrorKind::Rejected => {}
            ErrorKind::Unavailable | ErrorKind::Indeterminate | ErrorKind::Quarantined { .. } => {
                let again = self.context.steady() + BEACON_RETRY;
                self.publisher.remind(again, &beacons);
            }
        }
    }

    /// Sends the last number of each stream: after the node's end, no beacon can report a lost
    /// tail.
    async fn send_last_beacons(&mut self) {
        if self.beacons {
            let last_beacons = self.publisher.retire(self.context.steady());
            self.send_beacons(last_beacons).await;
        }
    }
}

/// When the flusher ends for any reason, nobody waits for it any longer.
impl Drop for Flusher {
    fn drop(&mut self) {
        self.outgoing.abandon();
    }
}

/// The reasons why a batch was not sent as a whole.
enum Ended {
    Split,
    Failed(StoreError),
}
