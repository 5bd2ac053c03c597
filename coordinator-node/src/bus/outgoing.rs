//! The publish queue. Messages that are queued while a batch is in flight leave together in the
//! next one.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::{Bytes, Moment, Topic};
use tokio::sync::{Notify, Semaphore, TryAcquireError};
use tokio::time::timeout;

/// The capacity of the publish queue in bytes (U8).
const QUEUE_BYTES: u32 = 16 * 1024 * 1024;

/// The size that a message occupies in addition to its payload.
const OVERHEAD: usize = 128;

/// How long a publish waits for room in the queue, and then in the queue (U8).
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest number of messages in a batch. A batch is also full as soon as it reaches
/// `BATCH_BYTES`, so that it does not delay the next one for long.
const BATCH_MESSAGES: usize = 1_024;
const BATCH_BYTES: usize = 1024 * 1024;

/// One message to send.
#[derive(Debug)]
pub(super) struct Entry {
    /// The topic, by its name on the wire.
    pub(super) topic: Topic,
    pub(super) payload: Bytes,
}

impl Entry {
    fn cost(&self) -> u32 {
        let bytes = self.payload.len().saturating_add(OVERHEAD);
        // A payload larger than the whole queue occupies all of it.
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

/// The next step of the flusher.
#[derive(Debug)]
pub(super) enum Next {
    /// Send this batch.
    Batch(Batch),
    /// The queue is empty.
    Idle,
    /// The queue is empty, and closed.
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

    /// Takes room for a message, if there is some now.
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

    /// Waits for room for a message, in the order of the calls. Cancel safe.
    pub(super) async fn reserve(&self, entry: &Entry) -> Result<(), StoreError> {
        let room = timeout(QUEUE_TIMEOUT, self.room.acquire_many(entry.cost())).await;
        let room = room.map_err(|_| StoreError::unavailable(QueueFull))?;
        room.map_err(|_| StoreError::rejected(ShutDown))?.forget();
        Ok(())
    }

    /// Queues a message for which room was reserved.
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

    /// Waits until something was queued, or the queue closed.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    pub(super) fn next(&self) -> Next {
        let mut batches = self.batches.lock();
        match batches.waiting.pop_front() {
            Some(batch) => Next::Batch(batch),
            None if batches.closed => Next::Closed,
            None => Next::Idle,
        }
    }

    /// The number of queued messages.
    pub(super) fn depth(&self) -> usize {
        let batches = self.batches.lock();
        batches
            .waiting
            .iter()
            .map(|batch| batch.entries.len())
            .sum()
    }

    /// Reports the outcome to all publishers of the batch, and frees its room in the queue.
    pub(super) fn complete(&self, batch: &Batch, outcome: Outcome) {
        self.free(batch.cost);
        batch.completion.complete(outcome);
    }

    /// Accepts no more messages. The queued ones are still sent.
    pub(super) fn close(&self) {
        self.batches.lock().closed = true;
        self.arrived.notify_one();
    }

    /// Sends nothing any more. The publishers of queued messages get an error.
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
pub(super) struct Batch {
    /// When the first message was queued.
    pub(super) created_at: Moment,
    entries: Vec<Entry>,
    bytes: usize,
    cost: u32,
    completion: Arc<BatchCompletion>,
}

impl Batch {
    fn new(now: Moment) -> Self {
        Self {
            created_at: now,
            entries: Vec::new(),
            bytes: 0,
            cost: 0,
            completion: Arc::default(),
        }
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= BATCH_MESSAGES || self.bytes >= BATCH_BYTES
    }

    fn push(&mut self, entry: Entry) -> PublishReceipt {
        let index = self.entries.len();
        self.bytes += entry.payload.len();
        self.cost += entry.cost();
        self.entries.push(entry);
        PublishReceipt {
            index,
            completion: self.completion.clone(),
            slot: None,
        }
    }

    /// Takes the messages out of the batch. Their room in the queue is freed when the batch is
    /// completed.
    pub(super) fn take_entries(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.entries)
    }
}

/// Notifies the publishers of the batch, for whatever reason it ends.
impl Drop for Batch {
    fn drop(&mut self) {
        self.completion.complete(Outcome::Unknown);
    }
}

/// The outcome of a batch.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The backend has accepted every message.
    Sent,
    /// One result for each message; `None`: accepted.
    Mixed(Vec<Option<StoreError>>),
    /// The flusher ended while the batch was in flight.
    Unknown,
}

impl Outcome {
    pub(super) fn all(count: usize, failure: &StoreError) -> Self {
        Self::Mixed(vec![Some(failure.clone()); count])
    }
}

/// The bus of this node is shut down.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the node is shut down")]
pub(super) struct ShutDown;

/// The message waited too long.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the message was not sent within {QUEUE_TIMEOUT:?}: the publish queue is full, or does not move"
)]
pub(super) struct QueueFull;

/// The shared completion of a batch, for which its publishers wait.
#[derive(Debug, Default)]
struct BatchCompletion {
    outcome: OnceLock<Outcome>,
    wakers: Mutex<Vec<Waker>>,
}

impl BatchCompletion {
    fn complete(&self, outcome: Outcome) {
        // Only the first outcome counts. `Batch::drop` reports another one.
        if self.outcome.set(outcome).is_ok() {
            let wakers = std::mem::take(&mut *self.wakers.lock());
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}

/// Waits until one message is accepted.
#[derive(Debug)]
pub(super) struct PublishReceipt {
    index: usize,
    completion: Arc<BatchCompletion>,
    /// The index of our waker.
    slot: Option<usize>,
}

impl PublishReceipt {
    fn outcome(&self) -> Option<Result<(), StoreError>> {
        Some(match self.completion.outcome.get()? {
            Outcome::Sent => Ok(()),
            Outcome::Unknown => Err(StoreError::indeterminate(ShutDown)),
            Outcome::Mixed(each) => match each.get(self.index) {
                Some(Some(failure)) => Err(failure.clone()),
                Some(None) | None => Ok(()),
            },
        })
    }

    fn register(&mut self, waker: &Waker) {
        let mut wakers = self.completion.wakers.lock();
        if let Some(ours) = self.slot.and_then(|slot| wakers.get_mut(slot)) {
            ours.clone_from(waker);
        } else {
            self.slot = Some(wakers.len());
            wakers.push(waker.clone());
        }
    }
}

impl Future for PublishReceipt {
    type Output = Result<(), StoreError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = self.outcome() {
            return Poll::Ready(outcome);
        }
        self.register(cx.waker());
        // The batch may have been completed before our waker was registered.
        match self.outcome() {
            Some(outcome) => Poll::Ready(outcome),
            None => Poll::Pending,
        }
    }
}
