//! A bus that maps each topic to a NATS subject.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use async_nats::{Client, ConnectOptions, Event, RequestErrorKind};
use coordinator_backend_kit::{ConnectionState, check_batch, check_topic, safe_name};
use coordinator_core::{
    BoxError, BusError, Bytes, Capabilities, ClusterBus, Feed, Frame, MAX_FRAME_OVERHEAD, Start,
    Topic, async_trait,
};
use futures_util::StreamExt as _;
use futures_util::stream::select_all;
use tokio::sync::mpsc;

/// A NATS bus to pass to `Backend::from_bus` or `Backend::with_bus`.
#[derive(Debug)]
pub struct NatsBus {
    client: Arc<Client>,
    state: ConnectionState,
    prefix: String,
    payload_limit: usize,
}

impl NatsBus {
    /// Connects to a server. Buses in different namespaces don't receive each other's messages.
    pub async fn connect(url: &str, namespace: &str) -> Result<Self, BoxError> {
        let (sender, events) = mpsc::unbounded_channel();
        let options = ConnectOptions::new().event_callback(move |event| {
            sender.send(event).ok();
            async {}
        });
        let client = Arc::new(options.connect(url).await?);
        let state = ConnectionState::default();
        tokio::spawn(report(events, Arc::downgrade(&client), state.clone()));
        let payload_limit = client.server_info().max_payload.saturating_sub(MAX_FRAME_OVERHEAD);
        Ok(Self { client, state, prefix: safe_name(namespace), payload_limit })
    }

    fn subject(&self, topic: &Topic) -> String {
        format!("bus.{}.{}", self.prefix, safe_name(topic.name()))
    }

    async fn send(&self, batch: &[Frame]) -> Result<(), BoxError> {
        for frame in batch {
            self.client.publish(self.subject(&frame.topic), frame.to_bytes()).await?;
        }
        round_trip(&self.client).await
    }

    async fn listen(&self, topics: &[Topic]) -> Result<Box<dyn Feed>, BoxError> {
        let subjects: BTreeSet<_> = topics.iter().map(|topic| self.subject(topic)).collect();
        let mut subscribers = Vec::new();
        for subject in subjects {
            subscribers.push(self.client.subscribe(subject).await?);
        }
        let messages = select_all(subscribers).map(|message| message.payload);
        let feed = self.state.feed(messages);
        round_trip(&self.client).await?;
        Ok(feed)
    }
}

#[async_trait]
impl ClusterBus for NatsBus {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        check_batch(batch, self.payload_limit)?;
        let Some(first) = batch.first() else {
            return Ok(());
        };
        self.send(batch)
            .await
            .map_err(|error| BusError::indeterminate("publish", &first.topic, error))
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        start.must_be_now()?;
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let Some(first) = topics.first() else {
            return Err(BusError::rejected(
                "subscribe to",
                Topic::new(""),
                "at least one topic is required",
            ));
        };
        self.listen(topics)
            .await
            .map_err(|error| BusError::unavailable("subscribe to", first, error))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new().payload_limit(self.payload_limit)
    }
}

/// Waits until the server has processed everything sent so far. The client's `flush` only empties
/// its local buffer, so we send a request to a subject with no responders instead.
async fn round_trip(client: &Client) -> Result<(), BoxError> {
    match client.request(client.new_inbox(), Bytes::new()).await {
        Err(error) if error.kind() != RequestErrorKind::NoResponders => Err(error.into()),
        _ => Ok(()),
    }
}

async fn report(
    mut events: mpsc::UnboundedReceiver<Event>,
    client: Weak<Client>,
    state: ConnectionState,
) {
    while let Some(event) = events.recv().await {
        state.set_connected(event != Event::Disconnected);
        // The client reconnects and resubscribes automatically. A round trip confirms that the
        // subscription is active again.
        while let Some(client) = client.upgrade()
            && !state.is_connected()
        {
            state.set_connected(round_trip(&client).await.is_ok());
        }
    }
}
