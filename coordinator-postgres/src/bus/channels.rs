//! Raw LISTEN/NOTIFY channels, for exchanging messages with triggers, `psql` and other programs.

use std::sync::Arc;

use coordinator_core::{BusError, Feed, FeedEvent, Frame, FrameKind, Topic, async_trait};
use futures_util::future::try_join_all;
use tokio::sync::Mutex;

use super::{LiveFeed, PostgresBus};
use crate::connections::{Connections, quote_identifier};
use crate::store_error::StoreError;

/// The maximum length of a channel name. `LISTEN` truncates longer names, and `pg_notify` rejects
/// them.
const MAX_CHANNEL_NAME: usize = 63;
const MAX_NOTIFY_PAYLOAD: usize = 7_999;

const NOTIFY: &str = "select pg_catalog.pg_notify($1, $2)";

/// A subscription to channels.
struct ChannelFeed {
    live: LiveFeed,
    _subscriptions: Vec<ChannelSubscription>,
}

#[async_trait]
impl Feed for ChannelFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            if let Some(event) = self.live.queue.pop() {
                return Some(event);
            }
            self.live.queue.arrived().await;
        }
    }
}

/// Listens on a channel until this is dropped.
struct ChannelSubscription {
    channel: String,
    connections: Arc<Connections>,
    listen_mutex: Arc<Mutex<()>>,
}

impl ChannelSubscription {
    async fn open(bus: &PostgresBus, channel: &str) -> Result<Self, StoreError> {
        let _guard = bus.listen_mutex.lock().await;
        // Register the channel first, so that a reconnected session also listens on it.
        bus.connections.notifier.add_channel(channel);
        let subscription = Self {
            channel: channel.to_owned(),
            connections: bus.connections.clone(),
            listen_mutex: bus.listen_mutex.clone(),
        };
        execute_on_listener(&bus.connections, "listen", channel).await?;
        Ok(subscription)
    }
}

impl Drop for ChannelSubscription {
    fn drop(&mut self) {
        self.connections.notifier.remove_channel(&self.channel);
        let connections = self.connections.clone();
        let listen_mutex = self.listen_mutex.clone();
        let channel = std::mem::take(&mut self.channel);
        self.connections.runtime.spawn(async move {
            let _guard = listen_mutex.lock().await;
            if !connections.notifier.channels().contains(&channel)
                && let Err(error) = execute_on_listener(&connections, "unlisten", &channel).await
            {
                tracing::debug!(%error, channel, "cannot stop listening on an unused channel");
            }
        });
    }
}

/// Executes `listen` or `unlisten` in the listening session.
async fn execute_on_listener(
    connections: &Connections,
    command: &str,
    channel: &str,
) -> Result<(), StoreError> {
    let statement = format!("{command} {}", quote_identifier(channel));
    let session = connections.listening_session().await?;
    session.confirm(session.client().batch_execute(&statement)).await
}

impl PostgresBus {
    /// Subscribes to channels. The subscription is live when this returns.
    pub(super) async fn subscribe_to_channels(
        &self,
        topics: &[Topic],
        first_topic: &Topic,
    ) -> Result<Box<dyn Feed>, BusError> {
        let failed = |error: StoreError| error.into_bus_error("subscribe to", first_topic);
        let mut subscriptions = Vec::with_capacity(topics.len());
        for topic in topics {
            self.check_name("subscribe to", topic)?;
            let subscription =
                ChannelSubscription::open(self, topic.name()).await.map_err(failed)?;
            subscriptions.push(subscription);
        }
        let (live, _) = self.open_live_feed(topics).await.map_err(failed)?;
        Ok(Box::new(ChannelFeed { live, _subscriptions: subscriptions }))
    }

    /// Validates the frames and returns only the messages. Beacons are dropped because raw channels
    /// have no sequence numbers.
    pub(super) fn check_notifications(&self, frames: Vec<Frame>) -> Result<Vec<Frame>, BusError> {
        frames
            .into_iter()
            .filter(|frame| frame.kind == FrameKind::Message)
            .map(|frame| {
                self.check_name("publish to", &frame.topic)?;
                text_of(&frame)?;
                Ok(frame)
            })
            .collect()
    }

    /// Sends each notification in its own transaction because Postgres deduplicates notifications
    /// within a transaction.
    pub(super) async fn notify(&self, messages: Vec<Frame>) -> Result<(), BusError> {
        let notified = messages.iter().map(async |frame| {
            let text = text_of(frame)?;
            let channel = frame.topic.name();
            self.connections
                .call(NOTIFY, &[&channel, &text])
                .await
                .map_err(|error| error.into_bus_error("publish to", &frame.topic))
        });
        // The statements are pipelined and execute in order.
        try_join_all(notified).await.map(drop)
    }

    fn check_name(&self, operation: &'static str, topic: &Topic) -> Result<(), BusError> {
        let reason = match topic.name().len() {
            1..=MAX_CHANNEL_NAME if topic.name() == self.connections.schema.channel() => {
                "this channel is reserved for Coordinator; use a topic instead".to_owned()
            }
            1..=MAX_CHANNEL_NAME => return Ok(()),
            length => {
                format!(
                    "channel name is {length} bytes; Postgres allows 1 to {MAX_CHANNEL_NAME} bytes"
                )
            }
        };
        Err(BusError::rejected(operation, topic, reason))
    }
}

/// Returns the payload as text, or an error if it can't be sent with NOTIFY.
fn text_of(frame: &Frame) -> Result<&str, BusError> {
    let rejected = |reason: String| BusError::rejected("publish to", &frame.topic, reason);
    let text = std::str::from_utf8(&frame.payload).ok().filter(|text| !text.contains('\0'));
    let Some(text) = text else {
        let reason = "NOTIFY only accepts text; encode the message, for example as base64";
        return Err(rejected(reason.to_owned()));
    };
    let length = text.len();
    if length > MAX_NOTIFY_PAYLOAD {
        return Err(rejected(format!(
            "message is {length} bytes, but the NOTIFY limit is {MAX_NOTIFY_PAYLOAD}; store \
             it in a table and send its ID"
        )));
    }
    Ok(text)
}
