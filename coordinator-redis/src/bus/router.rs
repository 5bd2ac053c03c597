//! Decodes each incoming packet once and fans its frames out to the topic's subscribers.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{PendingPayload, SharedSubscribers, Subscribers};
use coordinator_core::relay::{Packed, Reference, Unpacker};
use coordinator_core::{BadFrame, FrameError};

use super::database::DatabaseHeader;
use super::pubsub_connection::MessageHandler;

/// A message whose payload must be fetched.
pub(super) type PendingFetch = PendingPayload<Bytes, Reference>;

/// Fetches a spilled payload and passes it to [`Subscribers::fetched`]. Must not block.
pub(super) type Fetch = Box<dyn Fn(SharedSubscribers<Bytes>, PendingFetch) + Send + Sync>;

/// Distributes frames to the feeds.
pub(super) struct Router {
    pub(super) subscribers: SharedSubscribers<Bytes>,
    fetch: Fetch,
    database: DatabaseHeader,
}

impl Router {
    pub(super) fn new(fetch: Fetch, database: DatabaseHeader) -> Arc<Self> {
        Arc::new(Self { subscribers: Arc::default(), fetch, database })
    }
}

impl MessageHandler for Router {
    fn message(&self, channel: &Bytes, payload: Bytes) {
        if self.database.is_foreign(&payload) {
            return;
        }
        let mut subscribers = self.subscribers.lock();
        let mut pending = Vec::new();
        if let Err(error) = deliver_packet(&mut subscribers, channel, payload, &mut pending) {
            let error = error.to_string();
            tracing::warn!(error, "received a malformed bus packet");
            for queue in subscribers.of(channel) {
                queue.malformed(BadFrame::new(error.clone()));
            }
        }
        drop(subscribers);
        for payload in pending {
            (self.fetch)(self.subscribers.clone(), payload);
        }
    }

    fn set_connected(&self, connected: bool) {
        self.subscribers.lock().set_connected(connected);
    }

    fn set_subscribed(&self, channel: &Bytes, subscribed: bool) {
        self.subscribers.lock().set_subscribed(channel, subscribed);
    }
}

/// Delivers a packet's frames, stopping at the first malformed one.
fn deliver_packet(
    subscribers: &mut Subscribers<Bytes>,
    channel: &Bytes,
    packet: Bytes,
    pending: &mut Vec<PendingFetch>,
) -> Result<(), FrameError> {
    if !subscribers.has(channel) {
        return Ok(());
    }
    let mut unpacker = Unpacker::new(packet)?;
    let mut frames = Vec::new();
    let result = loop {
        match unpacker.next_frame() {
            Ok(Some(Packed::Whole(frame))) => frames.extend(subscribers.unless_pending(frame)),
            Ok(Some(Packed::Away(frame, reference))) => {
                subscribers.deliver(channel, std::mem::take(&mut frames));
                pending.extend(subscribers.await_payload(channel, frame, reference));
            }
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    subscribers.deliver(channel, frames);
    result
}

#[cfg(test)]
mod tests;
