//! Best-effort subscriptions to bus topics and raw channels.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{SharedSubscribers, StoreError, SubscriberQueue};
use coordinator_core::{Feed, FeedEvent, async_trait};

use super::channel_users::ChannelSubscription;
use super::pubsub_connection::PubSubConnection;
use crate::connections::Connections;

/// A feed that yields only messages published after it was opened.
pub(super) struct LiveFeed {
    pub(super) queue: Arc<SubscriberQueue<Bytes>>,
    _subscription: ChannelSubscription,
    /// Keeps the connections open as long as the feed exists.
    _connections: Arc<Connections>,
}

impl LiveFeed {
    /// Opens a feed and waits until its subscription is active.
    pub(super) async fn open(
        connections: &Arc<Connections>,
        pubsub: &PubSubConnection,
        subscribers: SharedSubscribers<Bytes>,
        channels: BTreeSet<Bytes>,
    ) -> Result<Self, StoreError> {
        let queue = Arc::new(SubscriberQueue::new(channels.clone()));
        let on_ready = Box::new({
            let queue = queue.clone();
            move || subscribers.lock().add(&queue)
        });
        Ok(Self {
            queue,
            _subscription: pubsub.listen(channels, on_ready).await?,
            _connections: connections.clone(),
        })
    }
}

#[async_trait]
impl Feed for LiveFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            if let Some(event) = self.queue.pop() {
                return Some(event);
            }
            self.queue.arrived().await;
        }
    }
}
