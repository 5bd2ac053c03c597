//! The outgoing messages of a voter. Each is sent once, and none after an outage that it waited
//! through.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Bytes, ClusterBus, Frame, Instance, MemberId, Topic};
use tokio::sync::oneshot;
use tracing::debug;

use crate::backend_call::answer_within;
use crate::call_slot::CallSlot;

/// The largest number of queued messages. Beyond it the oldest are dropped, because they matter
/// least.
const LIMIT: usize = 1_024;

/// The outgoing messages of a voter, which bypass the queue of the node's other messages. Nothing
/// is retried, and messages that wait through an outage are dropped, so that no outdated claim is
/// received after it (V9, E16).
pub(super) struct VoteOutbox {
    bus: Arc<dyn ClusterBus>,
    member_id: MemberId,
    instance: Instance,
    send_timeout: Duration,
    waiting: VecDeque<Frame>,
    /// Notified when all messages that are queued now were sent or given up.
    sent_waiters: Vec<oneshot::Sender<()>>,
    sending: CallSlot<Vec<oneshot::Sender<()>>>,
    sent: u64,
}

impl VoteOutbox {
    /// Messages that the bus does not accept within `send_timeout` are given up.
    pub(super) fn new(
        bus: Arc<dyn ClusterBus>,
        member_id: MemberId,
        instance: Instance,
        send_timeout: Duration,
    ) -> Self {
        Self {
            bus,
            member_id,
            instance,
            send_timeout,
            waiting: VecDeque::new(),
            sent_waiters: Vec::new(),
            sending: CallSlot::new(),
            sent: 0,
        }
    }

    pub(super) fn send(&mut self, topic: &Topic, payload: Bytes) {
        if self.waiting.len() >= LIMIT {
            self.waiting.pop_front();
        }
        self.sent += 1;
        let frame = Frame::new(
            topic.clone(),
            self.member_id.clone(),
            self.instance,
            payload,
        );
        self.waiting.push_back(frame.sequence(self.sent));
        self.send_next_batch();
    }

    /// Notifies `sent` when all messages so far were sent or given up.
    pub(super) fn notify_when_sent(&mut self, sent: oneshot::Sender<()>) {
        self.sent_waiters.push(sent);
        self.send_next_batch();
    }

    /// Drops the queued messages: they are outdated.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Waits until the batch under way was sent, and starts the next. Never returns while none is
    /// under way. Cancel safe.
    pub(super) async fn sent(&mut self) {
        for sent in self.sending.answer().await {
            // The caller may have stopped waiting.
            sent.send(()).ok();
        }
        self.send_next_batch();
    }

    /// Sends one batch at a time, so that messages stay in order.
    fn send_next_batch(&mut self) {
        if !self.sending.is_idle() || (self.waiting.is_empty() && self.sent_waiters.is_empty()) {
            return;
        }
        let batch: Vec<_> = self.waiting.drain(..).collect();
        let sent_waiters = std::mem::take(&mut self.sent_waiters);
        let (bus, send_timeout) = (self.bus.clone(), self.send_timeout);
        self.sending.start(async move {
            if !batch.is_empty() {
                // Sent once: if an answer is still needed, the next request asks for it again. A
                // bus that panics must not end the voter.
                match answer_within(send_timeout, bus.publish(&batch)).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => debug!(%error, "votes were not sent"),
                    Err(error) => debug!(error, "votes were not sent"),
                }
            }
            sent_waiters
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use coordinator_core::{BusError, Feed, Start, async_trait};
    use tokio::sync::Semaphore;

    use super::*;

    /// Accepts a batch only when the test allows it.
    struct SlowBus {
        permits: Semaphore,
        taken: Mutex<Vec<Bytes>>,
    }

    #[async_trait]
    impl ClusterBus for SlowBus {
        async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
            let permit = self.permits.acquire().await.expect("it is never closed");
            permit.forget();
            let payloads = batch.iter().map(|frame| frame.payload.clone());
            self.taken.lock().expect("nobody panics").extend(payloads);
            Ok(())
        }

        async fn subscribe(&self, _: &[Topic], _: Start) -> Result<Box<dyn Feed>, BusError> {
            unreachable!("a post only sends")
        }
    }

    fn outbox() -> (Arc<SlowBus>, VoteOutbox) {
        let bus = Arc::new(SlowBus {
            permits: Semaphore::new(0),
            taken: Mutex::default(),
        });
        let send_timeout = Duration::from_secs(1);
        let outbox = VoteOutbox::new(
            bus.clone(),
            "a".into(),
            Instance::from_random(1),
            send_timeout,
        );
        (bus, outbox)
    }

    fn send(outbox: &mut VoteOutbox, payload: &'static str) {
        outbox.send(&Topic::new("t"), Bytes::from_static(payload.as_bytes()));
    }

    fn taken(bus: &SlowBus) -> Vec<Bytes> {
        bus.taken.lock().expect("nobody panics").clone()
    }

    /// E16, V9: messages that waited when the connection was cut are not sent after it.
    #[tokio::test(start_paused = true)]
    async fn nothing_that_waited_through_an_outage_is_sent_after_it() {
        let (bus, mut outbox) = outbox();
        send(&mut outbox, "under way");
        send(&mut outbox, "waiting");
        send(&mut outbox, "waiting, too");
        outbox.clear();
        bus.permits.add_permits(8);
        outbox.sent().await;
        send(&mut outbox, "after it");
        outbox.sent().await;
        assert_eq!(taken(&bus), ["under way", "after it"]);
    }

    /// V9: a bus that does not answer blocks nothing forever, and no message is sent twice.
    #[tokio::test(start_paused = true)]
    async fn what_a_bus_does_not_take_in_time_is_given_up() {
        let (bus, mut outbox) = outbox();
        send(&mut outbox, "lost");
        let (sent, sent_waiters) = oneshot::channel();
        outbox.notify_when_sent(sent);
        outbox.sent().await;
        bus.permits.add_permits(8);
        outbox.sent().await;
        sent_waiters.await.expect("it is told");
        send(&mut outbox, "next");
        outbox.sent().await;
        assert_eq!(taken(&bus), ["next"]);
    }

    /// BOUNDED: the oldest messages are dropped first.
    #[tokio::test(start_paused = true)]
    async fn a_full_post_drops_the_oldest() {
        let (bus, mut outbox) = outbox();
        for number in 0..=LIMIT as u64 + 1 {
            let payload = Bytes::copy_from_slice(&number.to_be_bytes());
            outbox.send(&Topic::new("t"), payload);
        }
        bus.permits.add_permits(8);
        outbox.sent().await;
        outbox.sent().await;
        let taken = taken(&bus);
        assert_eq!(taken.len(), LIMIT + 1, "the first was under way");
        assert_eq!(taken[1], 2_u64.to_be_bytes().as_slice());
    }
}
