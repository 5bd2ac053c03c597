//! The queue between a subscriber connection and its consumer, bounded by size.
//!
//! Messages that don't fit are dropped and replaced by a `Disconnected`/`Connected` pair. The
//! consumer therefore sees the loss at the right position, even if no further message arrives.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::Mutex;
use tokio::sync::Notify;

use super::ListenEvent;

/// Bytes added to each message's size to account for bookkeeping.
const MESSAGE_OVERHEAD: usize = 128;

/// Creates a queue that holds up to `bytes` of messages.
pub(crate) fn event_queue(bytes: usize) -> (EventSender, EventReceiver) {
    let shared =
        Arc::new(Shared { max_bytes: bytes, buffer: Mutex::default(), changed: Notify::new() });
    (EventSender(shared.clone()), EventReceiver(shared))
}

#[derive(Debug)]
struct Shared {
    max_bytes: usize,
    buffer: Mutex<Buffer>,
    changed: Notify,
}

/// The sending half, owned by the connection.
#[derive(Debug)]
pub(crate) struct EventSender(Arc<Shared>);

impl EventSender {
    /// Queues an event without blocking. Messages are dropped if the queue is full.
    pub(crate) fn send(&self, event: ListenEvent) {
        let mut buffer = self.0.buffer.lock();
        match event {
            ListenEvent::Message { channel, payload } => {
                buffer.received += 1;
                buffer.push_message(self.0.max_bytes, channel, payload);
            }
            other => buffer.push_event(other),
        }
        drop(buffer);
        self.0.changed.notify_one();
    }

    /// Reports that messages were lost before they reached the queue.
    #[cfg(feature = "client-fred")]
    pub(crate) fn report_overflow(&self) {
        self.0.buffer.lock().overflow();
        self.0.changed.notify_one();
    }

    /// Returns how many messages the connection has received.
    pub(crate) fn received(&self) -> u64 {
        self.0.buffer.lock().received
    }

    /// Returns whether the receiver was dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.buffer.lock().receiver_dropped
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        self.0.buffer.lock().sender_dropped = true;
        self.0.changed.notify_one();
    }
}

/// The receiving half.
#[derive(Debug)]
pub(crate) struct EventReceiver(Arc<Shared>);

impl EventReceiver {
    /// Returns the next event, or `None` once the sender is dropped and the queue is empty. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Option<ListenEvent> {
        loop {
            {
                let mut buffer = self.0.buffer.lock();
                if let Some(event) = buffer.pop() {
                    return Some(event);
                }
                if buffer.sender_dropped {
                    return None;
                }
            }
            self.0.changed.notified().await;
        }
    }
}

impl Drop for EventReceiver {
    fn drop(&mut self) {
        let mut buffer = self.0.buffer.lock();
        *buffer = Buffer { receiver_dropped: true, ..Buffer::default() };
    }
}

#[derive(Debug, Default)]
struct Buffer {
    events: VecDeque<ListenEvent>,
    /// Count and total size of the `Message` events.
    messages: usize,
    bytes: usize,
    /// Counts every message that was sent, even if it was dropped.
    received: u64,
    /// Whether the current run of dropped messages has already been reported.
    has_overflowed: bool,
    sender_dropped: bool,
    receiver_dropped: bool,
}

fn weight(channel: &Bytes, payload: &Bytes) -> usize {
    channel.len() + payload.len() + MESSAGE_OVERHEAD
}

impl Buffer {
    fn push_message(&mut self, max_bytes: usize, channel: Bytes, payload: Bytes) {
        if self.receiver_dropped {
            return;
        }
        let weight = weight(&channel, &payload);
        // An empty queue accepts a message of any size.
        if self.bytes + weight <= max_bytes || self.messages == 0 {
            self.has_overflowed = false;
            self.messages += 1;
            self.bytes += weight;
            self.events.push_back(ListenEvent::Message { channel, payload });
        } else {
            self.overflow();
        }
    }

    fn overflow(&mut self) {
        if self.has_overflowed {
            return;
        }
        self.has_overflowed = true;
        tracing::warn!(
            messages = self.messages,
            bytes = self.bytes,
            "subscriber queue is full; dropping messages, which subscribers will see as a gap"
        );
        self.push_event(ListenEvent::Disconnected(Arc::from("subscriber queue overflowed")));
        self.push_event(ListenEvent::Connected);
    }

    fn push_event(&mut self, event: ListenEvent) {
        if self.receiver_dropped {
            return;
        }
        let before_last = self.events.iter().nth_back(1);
        let was_disconnected = matches!(before_last, Some(ListenEvent::Disconnected(_)));
        match (self.events.back_mut(), event) {
            // Keep only the newest reason.
            (Some(ListenEvent::Disconnected(why)), ListenEvent::Disconnected(newer)) => {
                *why = newer;
            }
            // The receiver hasn't seen the last reconnect yet, so merge the two outages.
            (Some(ListenEvent::Connected), ListenEvent::Disconnected(newer))
                if was_disconnected =>
            {
                self.events.pop_back();
                if let Some(ListenEvent::Disconnected(why)) = self.events.back_mut() {
                    *why = newer;
                }
            }
            (Some(ListenEvent::Connected), ListenEvent::Connected) => {}
            (_, event) => self.events.push_back(event),
        }
    }

    fn pop(&mut self) -> Option<ListenEvent> {
        let event = self.events.pop_front()?;
        if let ListenEvent::Message { channel, payload } = &event {
            self.messages -= 1;
            self.bytes -= weight(channel, payload);
        }
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    fn message(bytes: usize) -> ListenEvent {
        ListenEvent::Message {
            channel: Bytes::from_static(b"c"),
            payload: vec![b'x'; bytes].into(),
        }
    }

    fn disconnected(why: &str) -> ListenEvent {
        ListenEvent::Disconnected(why.into())
    }

    /// Drains the queue into a string: each message's size, `-` for a disconnect, `+` for a
    /// reconnect, and `!` for anything else.
    async fn drain(receiver: &mut EventReceiver) -> String {
        let mut text = String::new();
        while let Ok(Some(event)) = timeout(Duration::from_millis(10), receiver.next()).await {
            match event {
                ListenEvent::Message { payload, .. } => {
                    text.push_str(&payload.len().to_string());
                    text.push(' ');
                }
                ListenEvent::Disconnected(_) => text.push('-'),
                ListenEvent::Connected => text.push('+'),
                ListenEvent::Denied { .. }
                | ListenEvent::Allowed(_)
                | ListenEvent::SlotMoved(_) => {
                    text.push('!');
                }
            }
        }
        text
    }

    /// U8: the loss is reported in order, without waiting for another message.
    #[tokio::test(start_paused = true)]
    async fn overflow_is_reported_immediately_and_in_order() {
        let (sender, mut receiver) = event_queue(1_000);
        for bytes in [1, 2, 900, 900] {
            sender.send(message(bytes));
        }
        assert_eq!(drain(&mut receiver).await, "1 2 -+");
        for bytes in [3, 900, 5] {
            sender.send(message(bytes));
        }
        assert_eq!(drain(&mut receiver).await, "3 -+5 ");
    }

    #[tokio::test(start_paused = true)]
    async fn empty_messages_are_bounded_and_one_oversized_message_fits() {
        const MAX_MESSAGES: usize = 20_000;
        let (sender, mut receiver) = event_queue(MAX_MESSAGES * (1 + MESSAGE_OVERHEAD));
        for _ in 0..MAX_MESSAGES + 10 {
            sender.send(message(0));
        }
        let events = drain(&mut receiver).await;
        assert_eq!(
            (events.matches("0 ").count(), &events[events.len() - 2..]),
            (MAX_MESSAGES, "-+")
        );
        let (sender, mut receiver) = event_queue(10);
        sender.send(message(5_000));
        sender.send(message(1));
        assert_eq!(drain(&mut receiver).await, "5000 -+");
        assert_eq!(receiver.0.buffer.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_disconnects_are_merged_with_the_latest_reason() {
        let (sender, mut receiver) = event_queue(1_000);
        for number in 0..100 {
            sender.send(disconnected("first"));
            sender.send(disconnected(&number.to_string()));
            sender.send(ListenEvent::Connected);
        }
        sender.send(disconnected("last"));
        assert_eq!(receiver.next().await, Some(disconnected("last")));
        sender.send(ListenEvent::Connected);
        assert_eq!(drain(&mut receiver).await, "+");
        drop(sender);
        assert_eq!(receiver.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_queued_after_the_receiver_is_dropped() {
        let (sender, receiver) = event_queue(1_000);
        drop(receiver);
        sender.send(message(1));
        assert!(sender.is_closed() && sender.0.buffer.lock().events.is_empty());
    }
}
