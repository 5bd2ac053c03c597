//! A bounded per-subscriber queue that counts the messages it drops (U8).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use coordinator_backend_kit::Mutex;
use coordinator_core::{BadFrame, Bytes, Cursor, Gap, MemberId};
use tokio::sync::Notify;

/// Capacity in bytes. An empty queue accepts a message of any size.
const QUEUE_BYTES: usize = 8 * 1024 * 1024;

/// What a message counts toward a byte limit in addition to its payload, so that the limit also
/// bounds empty messages.
pub(super) const MESSAGE_OVERHEAD: usize = 128;

/// Up to this many messages have no overhead, so a few large ones can use the whole limit.
const FREE_MESSAGES: usize = 1_024;

/// A payload may keep its whole packet in memory, which a byte limit doesn't account for. A backlog
/// therefore holds [copies](Event::copied) of any messages beyond this number.
pub(super) const MAX_UNCOPIED: usize = 1_024;

/// Consecutive events from a feed, shared by all of its subscribers.
#[derive(Debug)]
pub(super) struct Chunk {
    events: Vec<Event>,
    bytes: usize,
    has_own: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Event {
    Message {
        origin: MemberId,
        /// Whether this node published the message.
        own: bool,
        cursor: Option<Cursor>,
        payload: Bytes,
    },
    // These variants are large and rare, so box them to keep `Event` small.
    Gap(Box<Gap>),
    Malformed(Box<BadFrame>),
}

impl Event {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Message { payload, .. } => payload.len(),
            Self::Gap(_) | Self::Malformed(_) => 0,
        }
    }

    pub(super) fn cursor(&self) -> Option<&Cursor> {
        match self {
            Self::Message { cursor, .. } => cursor.as_ref(),
            Self::Gap(_) => None,
            Self::Malformed(bad) => bad.cursor.as_ref(),
        }
    }

    /// Returns a copy whose payload has its own allocation.
    pub(super) fn copied(&self) -> Self {
        let mut copy = self.clone();
        if let Self::Message { payload, .. } = &mut copy {
            *payload = Bytes::copy_from_slice(payload);
        }
        copy
    }

    pub(super) fn into_malformed(self, error: String) -> Self {
        let mut bad = BadFrame::new(error);
        bad.cursor = self.cursor().cloned();
        Self::Malformed(Box::new(bad))
    }

    fn is_own(&self) -> bool {
        match self {
            Self::Message { own, .. } => *own,
            Self::Gap(_) | Self::Malformed(_) => false,
        }
    }

    /// Returns how many messages to report as missing if this event is dropped.
    fn message_count(&self) -> Option<u64> {
        match self {
            Self::Message { .. } => Some(1),
            Self::Gap(gap) => gap.missing,
            // An unreadable packet may have held any number of messages.
            Self::Malformed(_) => None,
        }
    }
}

impl Chunk {
    pub(super) fn new(events: Vec<Event>) -> Arc<Self> {
        Arc::new(Self {
            bytes: events.iter().map(Event::bytes).sum(),
            has_own: events.iter().any(Event::is_own),
            events,
        })
    }

    /// Returns this chunk without the messages published by this node.
    pub(super) fn without_own(self: &Arc<Self>) -> Arc<Self> {
        if !self.has_own {
            return self.clone();
        }
        Self::new(self.events.iter().filter(|event| !event.is_own()).cloned().collect())
    }

    pub(super) fn event(&self, index: usize) -> Option<&Event> {
        self.events.get(index)
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }
}

/// An entry in a subscriber's queue.
#[derive(Debug)]
pub(super) enum Item {
    /// A range of events within a chunk.
    Events { chunk: Arc<Chunk>, range: Range<usize> },
    /// The number of messages dropped, if known.
    Slow(Option<u64>),
}

#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<State>,
    closed: AtomicBool,
    drained: Notify,
    limit: Limit,
    pub(super) others_only: bool,
    /// If set, nothing is dropped, and the sender must wait for capacity before pushing.
    backpressure: bool,
}

/// What limits a queue, in addition to [`QUEUE_BYTES`] of payloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// Each message's overhead counts toward the byte limit too.
    Bytes,
    /// The queue holds this many messages, and at least one.
    Messages(usize),
}

impl Limit {
    /// Returns whether a queue may hold this many messages and payload bytes.
    fn admits(self, messages: usize, bytes: usize) -> bool {
        let fits = match self {
            Self::Bytes if messages <= FREE_MESSAGES => bytes <= QUEUE_BYTES,
            Self::Bytes => bytes + messages * MESSAGE_OVERHEAD <= QUEUE_BYTES,
            Self::Messages(capacity) => messages <= capacity && bytes <= QUEUE_BYTES,
        };
        fits || messages <= 1
    }

    /// Returns how many more messages to read for a queue that never drops any.
    fn room(self, messages: usize, bytes: usize) -> usize {
        match self {
            Self::Bytes => {
                QUEUE_BYTES.saturating_sub(bytes + messages * MESSAGE_OVERHEAD) / MESSAGE_OVERHEAD
            }
            Self::Messages(capacity) if bytes < QUEUE_BYTES => {
                capacity.max(1).saturating_sub(messages)
            }
            Self::Messages(_) => 0,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    messages: usize,
    bytes: usize,
    waker: Option<Waker>,
}

/// How many events were queued and how many were dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Pushed {
    pub(super) queued: usize,
    pub(super) dropped: usize,
}

impl Queue {
    pub(super) fn new(limit: Limit, others_only: bool, backpressure: bool) -> Self {
        Self {
            state: Mutex::default(),
            closed: AtomicBool::new(false),
            drained: Notify::new(),
            limit,
            others_only,
            backpressure,
        }
    }

    /// Queues as many events as fit, and counts the rest as dropped.
    pub(super) fn push(&self, chunk: &Arc<Chunk>) -> Pushed {
        let mut state = self.state.lock();
        if self.is_closed() || chunk.len() == 0 {
            return Pushed::default();
        }

        let queued =
            if self.backpressure { chunk.len() } else { state.prefix_that_fits(chunk, self.limit) };
        if self.limit == Limit::Bytes && state.messages >= MAX_UNCOPIED && queued > 0 {
            let copies = chunk.events.iter().take(queued).map(Event::copied).collect();
            state.push_prefix(&Chunk::new(copies), queued);
        } else {
            state.push_prefix(chunk, queued);
        }
        let dropped = chunk.events.get(queued..).unwrap_or_default();
        if !dropped.is_empty() {
            state.drop_newest(dropped);
        }

        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Pushed { queued, dropped: dropped.len() }
    }

    /// Pops the oldest item, or returns `None` if the queue is closed.
    pub(super) fn poll_pop(&self, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        let mut state = self.state.lock();
        if self.is_closed() {
            return Poll::Ready(None);
        }
        let Some(item) = state.items.pop_front() else {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        if let Item::Events { chunk, range } = &item {
            state.messages -= range.len();
            state.bytes -= payload_bytes(chunk, range);
        }
        drop(state);
        self.drained.notify_one();
        Poll::Ready(Some(item))
    }

    /// Waits for capacity and returns how many messages fit. Used by feeds that apply backpressure.
    pub(super) async fn room(&self) -> usize {
        loop {
            let drained = self.drained.notified();
            let room = {
                let state = self.state.lock();
                self.limit.room(state.messages, state.bytes)
            };
            if room > 0 {
                return room;
            }
            drained.await;
        }
    }

    /// Removes all queued events.
    pub(super) fn clear(&self) {
        let mut state = self.state.lock();
        state.items.clear();
        state.messages = 0;
        state.bytes = 0;
    }

    /// Closes the queue and discards its contents.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.clear();
        let waker = self.state.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }
}

impl State {
    fn push_prefix(&mut self, chunk: &Arc<Chunk>, count: usize) {
        if count > 0 {
            self.messages += count;
            self.bytes += payload_bytes(chunk, &(0..count));
            self.items.push_back(Item::Events { chunk: chunk.clone(), range: 0..count });
        }
    }

    /// Returns how many of the chunk's events fit.
    fn prefix_that_fits(&self, chunk: &Chunk, limit: Limit) -> usize {
        if limit.admits(self.messages + chunk.len(), self.bytes + chunk.bytes) {
            return chunk.len();
        }
        let mut count = 0;
        let mut total = self.bytes;
        for event in &chunk.events {
            total += event.bytes();
            if !limit.admits(self.messages + count + 1, total) {
                break;
            }
            count += 1;
        }
        count
    }

    fn drop_newest(&mut self, dropped: &[Event]) {
        let missing = dropped.iter().map(Event::message_count).fold(Some(0_u64), add_counts);
        match self.items.back_mut() {
            Some(Item::Slow(total)) => *total = add_counts(*total, missing),
            Some(Item::Events { .. }) | None if missing != Some(0) => {
                self.items.push_back(Item::Slow(missing));
            }
            Some(Item::Events { .. }) | None => {}
        }
    }
}

fn add_counts(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    Some(a?.saturating_add(b?))
}

fn payload_bytes(chunk: &Chunk, range: &Range<usize>) -> usize {
    if *range == (0..chunk.len()) {
        return chunk.bytes;
    }
    let events = chunk.events.get(range.clone()).unwrap_or_default();
    events.iter().map(Event::bytes).sum()
}

#[cfg(test)]
mod tests {
    use coordinator_core::GapCause;

    use super::*;

    fn messages(count: usize, size: usize) -> Arc<Chunk> {
        let message = Event::Message {
            origin: MemberId::from("a"),
            own: false,
            cursor: None,
            payload: vec![0; size].into(),
        };
        Chunk::new(vec![message; count])
    }

    /// Empties the queue. Returns the number of messages and the size of each gap.
    fn drain(queue: &Queue) -> (usize, Vec<Option<u64>>) {
        let mut cx = Context::from_waker(Waker::noop());
        let (mut came, mut missing) = (0, Vec::new());
        while let Poll::Ready(Some(item)) = queue.poll_pop(&mut cx) {
            match item {
                Item::Events { range, .. } => came += range.len(),
                Item::Slow(count) => missing.push(count),
            }
        }
        (came, missing)
    }

    /// U8, B11.
    #[test]
    fn overflow_drops_the_newest_and_counts_them() {
        let queue = Queue::new(Limit::Messages(5), false, false);
        let (queued, dropped) = (3, 0);
        assert_eq!(queue.push(&messages(3, 1)), Pushed { queued, dropped });
        let (queued, dropped) = (2, 1);
        assert_eq!(queue.push(&messages(3, 1)), Pushed { queued, dropped });
        queue.push(&messages(4, 1));
        assert_eq!(drain(&queue), (5, vec![Some(5)]));
        queue.push(&messages(2, 1));
        assert_eq!(drain(&queue), (2, vec![]));
    }

    /// U8.
    #[test]
    fn a_queue_is_bounded_in_bytes_too_but_one_message_always_fits() {
        let queue = Queue::new(Limit::Messages(1_000), false, false);
        queue.push(&messages(1, QUEUE_BYTES + 1));
        queue.push(&messages(1, 1));
        assert_eq!(drain(&queue), (1, vec![Some(1)]));
        queue.push(&messages(9, QUEUE_BYTES / 8));
        assert_eq!(drain(&queue), (8, vec![Some(1)]));
    }

    #[test]
    fn a_dropped_gap_adds_its_missing_count() {
        let queue = Queue::new(Limit::Messages(1), false, false);
        queue.push(&messages(1, 1));
        let mut gap = Gap::new(GapCause::Lost);
        gap.missing = Some(7);
        queue.push(&Chunk::new(vec![Event::Gap(Box::new(gap))]));
        queue.push(&messages(1, 1));
        assert_eq!(drain(&queue), (1, vec![Some(8)]));
        queue.push(&messages(1, 1));
        queue.push(&Chunk::new(vec![Event::Gap(Box::new(Gap::new(GapCause::Disconnected)))]));
        assert_eq!(drain(&queue), (1, vec![None]));
    }

    /// B2.
    #[test]
    fn own_messages_can_be_filtered_out() {
        let own = Event::Message {
            origin: MemberId::from("me"),
            own: true,
            cursor: None,
            payload: Bytes::new(),
        };
        let mut events = messages(2, 1).events.clone();
        events.insert(1, own);
        let chunk = Chunk::new(events);
        assert_eq!(chunk.len(), 3);
        assert_eq!(chunk.without_own().len(), 2);
    }

    /// H17.
    #[test]
    fn closing_discards_queued_events() {
        let queue = Queue::new(Limit::Messages(5), false, false);
        queue.push(&messages(3, 1));
        queue.close();
        queue.push(&messages(1, 1));
        assert_eq!(drain(&queue), (0, vec![]));
    }
}
