//! A send queue for votes and heartbeats, which bypass the regular publish queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, ClusterBus, Frame};
use tokio::sync::oneshot;

use crate::runtime::backend_call::call_within;
use crate::runtime::call_slot::CallSlot;

/// Publishes frames in order and never retries, so stale claims aren't delivered after an outage
/// (V9, E16). Later frames repeat anything that is still relevant.
pub(crate) struct SendQueue {
    bus: Arc<dyn ClusterBus>,
    capacity: usize,
    send_timeout: Duration,
    waiting: VecDeque<Frame>,
    /// Notified once all currently queued frames have been sent or dropped.
    sent_waiters: Vec<oneshot::Sender<()>>,
    sending: CallSlot<Result<(), BoxError>>,
}

impl SendQueue {
    /// Creates a queue that holds up to `capacity` frames and drops the oldest on overflow. Frames
    /// are also dropped if the bus doesn't accept them within `send_timeout`.
    pub(crate) fn new(bus: Arc<dyn ClusterBus>, capacity: usize, send_timeout: Duration) -> Self {
        Self {
            bus,
            capacity,
            send_timeout,
            waiting: VecDeque::new(),
            sent_waiters: Vec::new(),
            sending: CallSlot::new(),
        }
    }

    pub(crate) fn send(&mut self, frame: Frame) {
        if self.waiting.len() >= self.capacity {
            self.waiting.pop_front();
        }
        self.waiting.push_back(frame);
        self.send_next_batch();
    }

    /// Drops all earlier frames and sends this one immediately, with a timeout of at most `limit`.
    pub(crate) fn send_last(&mut self, frame: Frame, limit: Duration) {
        self.send_timeout = self.send_timeout.min(limit);
        self.sending.cancel();
        self.clear();
        self.send(frame);
    }

    /// Notifies `sent` once all frames queued so far have been sent or dropped.
    pub(crate) fn notify_when_sent(&mut self, sent: oneshot::Sender<()>) {
        self.sent_waiters.push(sent);
        self.send_next_batch();
    }

    /// Drops all queued frames.
    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sending.is_idle()
    }

    /// Waits for the in-flight batch, then starts the next. Never returns if the queue is idle.
    /// Cancel safe.
    pub(crate) async fn sent(&mut self) -> Result<(), BoxError> {
        let outcome = self.sending.response().await;
        self.send_next_batch();
        outcome
    }

    /// Sends one batch at a time, so that frames stay in order.
    fn send_next_batch(&mut self) {
        let is_empty = self.waiting.is_empty() && self.sent_waiters.is_empty();
        if !self.is_idle() || is_empty {
            return;
        }
        let batch: Vec<_> = self.waiting.drain(..).collect();
        let sent_waiters = std::mem::take(&mut self.sent_waiters);
        let bus = self.bus.clone();
        let send_timeout = self.send_timeout;
        self.sending.start(async move {
            let response = if batch.is_empty() {
                Ok(Ok(()))
            } else {
                call_within(send_timeout, bus.publish(&batch)).await
            };
            for sent in sent_waiters {
                // The caller may have stopped waiting.
                sent.send(()).ok();
            }
            Ok(response??)
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use coordinator_core::{BusError, Bytes, Feed, Instance, Start, Topic, async_trait};
    use tokio::sync::Semaphore;

    use super::*;

    const CAPACITY: usize = 1_024;

    /// Accepts a batch only when the test allows it. A send queue only publishes, so this needs no
    /// store behind it.
    struct SlowBus {
        permits: Semaphore,
        taken: Mutex<Vec<Bytes>>,
    }

    #[async_trait]
    impl ClusterBus for SlowBus {
        async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
            let permit = self.permits.acquire().await.expect("semaphore is never closed");
            permit.forget();
            let payloads = batch.iter().map(|frame| frame.payload.clone());
            self.taken.lock().expect("mutex poisoned").extend(payloads);
            Ok(())
        }

        async fn subscribe(&self, _: &[Topic], _: Start) -> Result<Box<dyn Feed>, BusError> {
            unreachable!("a send queue never subscribes")
        }
    }

    fn send_queue() -> (Arc<SlowBus>, SendQueue) {
        let bus = Arc::new(SlowBus { permits: Semaphore::new(0), taken: Mutex::default() });
        (bus.clone(), SendQueue::new(bus, CAPACITY, Duration::from_secs(1)))
    }

    fn send(send_queue: &mut SendQueue, payload: impl Into<Bytes>) {
        let (topic, instance) = (Topic::new("t"), Instance::from_random(1));
        send_queue.send(Frame::new(topic, "a".into(), instance, payload.into()));
    }

    fn taken(bus: &SlowBus) -> Vec<Bytes> {
        bus.taken.lock().expect("mutex poisoned").clone()
    }

    /// E16, V9: messages queued before a disconnect are not sent after it.
    #[tokio::test(start_paused = true)]
    async fn cleared_frames_are_never_sent() {
        let (bus, mut send_queue) = send_queue();
        send(&mut send_queue, "in flight");
        send(&mut send_queue, "waiting");
        send(&mut send_queue, "waiting, too");
        send_queue.clear();
        bus.permits.add_permits(8);
        send_queue.sent().await.unwrap();
        send(&mut send_queue, "after it");
        send_queue.sent().await.unwrap();
        assert_eq!(taken(&bus), ["in flight", "after it"]);
    }

    /// V9: an unresponsive bus can't block the queue forever, and nothing is sent twice.
    #[tokio::test(start_paused = true)]
    async fn frames_are_dropped_after_the_send_timeout() {
        let (bus, mut send_queue) = send_queue();
        send(&mut send_queue, "lost");
        let (sent, notified) = oneshot::channel();
        send_queue.notify_when_sent(sent);
        send_queue.sent().await.unwrap_err();
        bus.permits.add_permits(8);
        send_queue.sent().await.unwrap();
        notified.await.expect("caller should be notified");
        send(&mut send_queue, "next");
        send_queue.sent().await.unwrap();
        assert_eq!(taken(&bus), ["next"]);
    }

    /// BOUNDED: the oldest messages are dropped first.
    #[tokio::test(start_paused = true)]
    async fn a_full_queue_drops_the_oldest() {
        let (bus, mut send_queue) = send_queue();
        for number in 0..=CAPACITY as u64 + 1 {
            send(&mut send_queue, number.to_be_bytes().to_vec());
        }
        bus.permits.add_permits(8);
        send_queue.sent().await.unwrap();
        send_queue.sent().await.unwrap();
        let taken = taken(&bus);
        assert_eq!(taken.len(), CAPACITY + 1, "the first was already in flight");
        assert_eq!(taken[1], 2_u64.to_be_bytes().as_slice());
    }
}
