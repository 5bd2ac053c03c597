//! The queue between a listening connection and the task that takes its events, for all client
//! libraries. It is bounded by count and by bytes.
//!
//! A message that does not fit is dropped. The loss is reported in its place, as if the connection
//! had been interrupted there, and as soon as the events before it are taken: that does not depend
//! on another message.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::Mutex;
use tokio::sync::Notify;

use super::ListenEvent;

/// The maximum number of messages.
const MAX_MESSAGES: usize = 8_192;
/// The size that each message counts in addition to its bytes.
const MESSAGE_OVERHEAD: usize = 128;

/// A queue for messages of up to this many bytes in total.
pub(crate) fn event_queue(bytes: usize) -> (EventSender, EventReceiver) {
    let shared = Arc::new(Shared {
        max_bytes: bytes,
        buffer: Mutex::default(),
        changed: Notify::new(),
    });
    (EventSender(shared.clone()), EventReceiver(shared))
}

#[derive(Debug)]
struct Shared {
    max_bytes: usize,
    buffer: Mutex<Buffer>,
    changed: Notify,
}

/// The end of the listening connection.
#[derive(Debug)]
pub(crate) struct EventSender(Arc<Shared>);

impl EventSender {
    /// Queues an event, if there is room. Never waits.
    pub(crate) fn send(&self, event: ListenEvent) {
        let mut buffer = self.0.buffer.lock();
        match event {
            ListenEvent::Message { channel, payload } => {
                buffer.message(self.0.max_bytes, channel, payload);
            }
            other => buffer.event(other),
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

    /// Whether the receiver was dropped.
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

/// The end that takes the events.
#[derive(Debug)]
pub(crate) struct EventReceiver(Arc<Shared>);

impl EventReceiver {
    /// The next event, in order of arrival. `None`: the sender was dropped. Cancel safe.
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
        *buffer = Buffer {
            receiver_dropped: true,
            ..Buffer::default()
        };
    }
}

#[derive(Debug, Default)]
struct Buffer {
    events: VecDeque<ListenEvent>,
    /// The number of messages among the events, and their total size.
    messages: usize,
    bytes: usize,
    /// Messages were dropped since the last one that was queued, and the loss is already reported
    /// behind that one.
    has_overflowed: bool,
    sender_dropped: bool,
    receiver_dropped: bool,
}

fn weight(channel: &Bytes, payload: &Bytes) -> usize {
    channel.len() + payload.len() + MESSAGE_OVERHEAD
}

impl Buffer {
    fn message(&mut self, max_bytes: usize, channel: Bytes, payload: Bytes) {
        if self.receiver_dropped {
            return;
        }
        let weight = weight(&channel, &payload);
        // A single message always fits, however large it is.
        let fits = self.messages < MAX_MESSAGES && self.bytes + weight <= max_bytes;
        if fits || self.messages == 0 {
            self.has_overflowed = false;
            self.messages += 1;
            self.bytes += weight;
            let message = ListenEvent::Message { channel, payload };
            self.events.push_back(message);
        } else {
            self.overflow();
        }
    }

    fn overflow(&mut self) {
        if std::mem::replace(&mut self.has_overflowed, true) {
            return;
        }
        tracing::warn!(
            messages = self.messages,
            bytes = self.bytes,
            "messages arrive faster than this process takes them: what has no room is dropped, and told as lost"
        );
        let why = Arc::from("more messages came than this process could take");
        self.event(ListenEvent::Disconnected(why));
        self.event(ListenEvent::Connected);
    }

    fn event(&mut self, event: ListenEvent) {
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
            // The receiver has not seen the last reconnection, so one longer disconnection is
            // enough.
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

    /// The queued events as a text: the size of each message, `-` for a disconnection, `+` for a
    /// reconnection, `!` for others.
    async fn taken(receiver: &mut EventReceiver) -> String {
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

    /// U8: the loss is reported without another message, behind the earlier ones and before the
    /// later ones.
    #[tokio::test(start_paused = true)]
    async fn what_has_no_room_is_told_where_it_is_missing_and_at_once() {
        let (sender, mut receiver) = event_queue(1_000);
        for bytes in [1, 2, 900, 900] {
            sender.send(message(bytes));
        }
        assert_eq!(taken(&mut receiver).await, "1 2 -+");
        for bytes in [3, 900, 5] {
            sender.send(message(bytes));
        }
        assert_eq!(taken(&mut receiver).await, "3 -+5 ");
    }

    #[tokio::test(start_paused = true)]
    async fn messages_are_bounded_in_number_too_and_a_large_one_passes_alone() {
        let (sender, mut receiver) = event_queue(usize::MAX);
        for _ in 0..MAX_MESSAGES + 10 {
            sender.send(message(0));
        }
        let told = taken(&mut receiver).await;
        assert_eq!(
            (told.matches("0 ").count(), &told[told.len() - 2..]),
            (MAX_MESSAGES, "-+")
        );
        let (sender, mut receiver) = event_queue(10);
        sender.send(message(5_000));
        sender.send(message(1));
        assert_eq!(taken(&mut receiver).await, "5000 -+");
        assert_eq!(receiver.0.buffer.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn one_who_sleeps_through_many_cuts_hears_of_one_and_of_its_newest_reason() {
        let (sender, mut receiver) = event_queue(1_000);
        for number in 0..100 {
            sender.send(disconnected("first"));
            sender.send(disconnected(&number.to_string()));
            sender.send(ListenEvent::Connected);
        }
        sender.send(disconnected("last"));
        assert_eq!(receiver.next().await, Some(disconnected("last")));
        sender.send(ListenEvent::Connected);
        assert_eq!(taken(&mut receiver).await, "+");
        drop(sender);
        assert_eq!(receiver.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_kept_for_one_who_has_gone() {
        let (sender, receiver) = event_queue(1_000);
        drop(receiver);
        sender.send(message(1));
        assert!(sender.is_closed() && sender.0.buffer.lock().events.is_empty());
    }
}
