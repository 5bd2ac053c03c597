//! Raw Redis pub/sub channels, for exchanging messages with other applications.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{DialOnce, SharedSubscribers, StoreError};
use coordinator_core::{BusError, Feed, Frame, FrameKind, Topic};
use tokio::runtime::Handle;

use super::live_feed::LiveFeed;
use super::pubsub_connection::{MessageHandler, PubSubConnection};
use crate::client::PubSubMode;
use crate::connections::Connections;

/// Subscriptions to raw channels. They need a separate connection because in a cluster the bus may
/// use sharded pub/sub.
pub(super) struct Channels {
    pubsub: DialOnce<PubSubConnection, StoreError>,
    queues: Arc<Queues>,
}

/// The subscribers of each channel.
#[derive(Debug, Default)]
struct Queues(SharedSubscribers<Bytes>);

impl MessageHandler for Queues {
    fn message(&self, channel: &Bytes, payload: Bytes) {
        let name = String::from_utf8_lossy(channel).into_owned();
        let frame = Frame::of_channel(Topic::channel_named(name), payload);
        self.0.lock().deliver(channel, vec![frame]);
    }

    fn set_connected(&self, connected: bool) {
        self.0.lock().set_connected(connected);
    }

    fn set_subscribed(&self, channel: &Bytes, subscribed: bool) {
        self.0.lock().set_subscribed(channel, subscribed);
    }
}

impl Channels {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { pubsub: DialOnce::on(runtime), queues: Arc::default() }
    }

    /// Subscribes to raw channels and waits until the subscription is active.
    pub(super) async fn subscribe(
        &self,
        connections: &Arc<Connections>,
        topics: &[Topic],
    ) -> Result<Box<dyn Feed>, StoreError> {
        let open = || {
            PubSubConnection::open(
                connections.client.clone(),
                connections.names.clone(),
                PubSubMode::Plain.fixed(),
                self.queues.clone(),
            )
        };
        let pubsub = self.pubsub.get(open).await?;
        let channels = topics.iter().map(name_of).collect();
        let feed = LiveFeed::open(connections, pubsub, self.queues.0.clone(), channels).await?;
        Ok(pubsub.shutdown.guard_feed(Box::new(feed)))
    }
}

/// Publishes to raw channels. Beacon frames are skipped, since other applications can't interpret
/// them.
pub(super) async fn publish(connections: &Connections, frames: &[Frame]) -> Result<(), BusError> {
    let (topics, batch): (Vec<&Topic>, Vec<(Bytes, Bytes)>) = frames
        .iter()
        .filter(|frame| frame.kind == FrameKind::Message)
        .map(|frame| (&frame.topic, (name_of(&frame.topic), frame.payload.clone())))
        .unzip();
    let bytes = batch.iter().map(|(_, payload)| payload.len()).sum();
    let failed = |error: StoreError, topic| error.into_bus_error("publish to", topic);
    let Some(first) = topics.first() else {
        return Ok(());
    };

    let client = connections.client_for(bytes).await.map_err(|error| failed(error, first))?;
    let results = client.publish(PubSubMode::Plain, batch).await;
    for (result, topic) in results.into_iter().zip(topics) {
        result.map_err(|error| failed(error, topic))?;
    }
    Ok(())
}

fn name_of(topic: &Topic) -> Bytes {
    Bytes::copy_from_slice(topic.name().as_bytes())
}
