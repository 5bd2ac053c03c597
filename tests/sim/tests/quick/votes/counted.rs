//! Interceptors that count messages or imitate a future release.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use coordinator_intercept::{Action, Call, Interceptor};
use coordinator_node::BusError;
use coordinator_node::core::{ClusterBus, Feed, FeedEvent, Frame, async_trait};

/// Election message counts.
#[derive(Default)]
pub(crate) struct Count {
    sent: AtomicU64,
    delivered: AtomicU64,
}

impl Count {
    /// Returns the number of messages sent and delivered so far, excluding deliveries to the
    /// sender.
    pub(crate) fn so_far(&self) -> (u64, u64) {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (read(&self.sent), read(&self.delivered))
    }
}

/// Counts election messages.
pub(crate) struct Counted {
    pub(crate) name: String,
    pub(crate) count: Arc<Count>,
}

fn is_vote(frame: &Frame) -> bool {
    let name = frame.topic.name();
    name.contains("/votes/") || name.contains("/ballots/")
}

#[async_trait]
impl Interceptor for Counted {
    fn before(&self, call: Call<'_>) -> Action {
        if let Call::Publish(batch) = call {
            let votes = batch.iter().filter(|frame| is_vote(frame)).count();
            self.count.sent.fetch_add(votes as u64, Ordering::Relaxed);
        }
        Action::Forward
    }

    async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
        let event = feed.next().await;
        if let Some(FeedEvent::Frame { frame, .. }) = &event
            && is_vote(frame)
            && frame.origin.as_str() != self.name
        {
            self.count.delivered.fetch_add(1, Ordering::Relaxed);
        }
        event
    }
}

/// Encodes votes as a future release might, with a higher version and unknown trailing fields.
pub(crate) struct Later;

#[async_trait]
impl Interceptor for Later {
    async fn publish(&self, bus: &dyn ClusterBus, batch: &[Frame]) -> Result<(), BusError> {
        let later = |frame: &Frame| {
            let mut frame = frame.clone();
            if is_vote(&frame) {
                let mut bytes = frame.payload.to_vec();
                bytes[0] += 1;
                bytes.extend(b"of a later release");
                frame.payload = bytes.into();
            }
            frame
        };
        let batch: Vec<_> = batch.iter().map(later).collect();
        bus.publish(&batch).await
    }
}
