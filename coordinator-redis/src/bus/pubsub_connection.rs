//! The subscriber connection shared by all of a backend's feeds.
//!
//! To give a subscription a precise starting point, the process sends itself a *marker* once the
//! server has confirmed the channels. The subscriber receives only messages that arrive after the
//! marker. In a cluster the channels may be on several nodes, so the subscription starts after the
//! last of several markers (U17). The client layer detects dead connections with probes (U5).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::__private::RuntimeShutdown;
use coordinator_backend_kit::{StoreError, lenient_timeout};
use tokio::sync::watch;

use super::channel_users::{ChannelSubscription, ChannelUsers, DeniedChannels};
use super::subscribe_barrier::{OnReady, RoundId, SubscribeBarrier};
use crate::client::{EventReceiver, ListenEvent, PubSubModeReceiver, StoreClient};
use crate::names::Names;
use crate::store_error::closed;

/// Timeout for each step of [`PubSubConnection::listen`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Receives the connection's events in order. Implementations must not block.
pub(super) trait MessageHandler: Send + Sync {
    /// Handles a message on a channel.
    fn message(&self, channel: &Bytes, payload: Bytes);
    /// Called when the connection is lost or restored.
    fn set_connected(&self, connected: bool);
    /// Called when the subscription to a single channel is lost or restored. The same change may be
    /// reported more than once.
    fn set_subscribed(&self, channel: &Bytes, subscribed: bool);
}

/// A subscriber connection. It closes once this handle and all its subscriptions are dropped.
pub(super) struct PubSubConnection {
    client: StoreClient,
    mode: PubSubModeReceiver,
    users: Arc<ChannelUsers>,
    barrier: Arc<SubscribeBarrier>,
    state: watch::Receiver<State>,
    pub(super) shutdown: RuntimeShutdown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Up,
    /// Holds the reason for the disconnect.
    Down(Arc<str>),
}

impl PubSubConnection {
    pub(super) async fn open(
        client: StoreClient,
        names: Names,
        mode: PubSubModeReceiver,
        handler: Arc<dyn MessageHandler>,
    ) -> Result<Self, StoreError> {
        let listener = client.listen(mode.clone()).await?;
        let barrier = Arc::new(SubscribeBarrier::new(&names, client.is_cluster()));
        if let Some(channel) = barrier.shared_channel() {
            listener.control.subscribe(channel.clone()).await?;
        }

        let (state_sender, state) = watch::channel(State::Up);
        let denied = DeniedChannels::default();
        let users = ChannelUsers::new(listener.control, denied.clone());
        let task = EventTask { handler, barrier: barrier.clone(), denied, state: state_sender };
        tokio::spawn(task.run(listener.events));
        Ok(Self { client, mode, users, barrier, state, shutdown: RuntimeShutdown::of_current() })
    }

    /// Subscribes to `channels` and calls `on_ready` at the subscription's starting point, before
    /// any later message is dispatched.
    ///
    /// Cancellation releases the channels, but `on_ready` may already have run.
    pub(super) async fn listen(
        &self,
        mut channels: BTreeSet<Bytes>,
        on_ready: OnReady,
    ) -> Result<ChannelSubscription, StoreError> {
        if self.shutdown.has_begun() {
            return Err(StoreError::rejected(RuntimeShutdown::MESSAGE));
        }
        self.with_timeout(self.wait_until_up()).await?;

        let marker_channels = self.barrier.marker_channels(&channels);
        // `open` has already subscribed to the shared marker channel. A cluster has none, so each
        // subscription includes its own marker channels.
        if self.barrier.shared_channel().is_none() {
            channels.extend(marker_channels.iter().cloned());
        }
        let subscription = self.with_timeout(self.users.subscribe(channels)).await?;

        self.exchange_markers(&marker_channels, on_ready).await?;
        Ok(subscription)
    }

    async fn wait_until_up(&self) -> Result<(), StoreError> {
        let mut state = self.state.clone();
        state.wait_for(|state| *state == State::Up).await.map(drop).map_err(|_| closed())
    }

    /// Publishes a marker on each marker channel and waits for all of them to come back. `on_ready`
    /// runs when the last one arrives.
    async fn exchange_markers(
        &self,
        marker_channels: &BTreeSet<Bytes>,
        on_ready: OnReady,
    ) -> Result<(), StoreError> {
        if marker_channels.is_empty() {
            on_ready();
            return Ok(());
        }

        let (round_id, completed) = self.barrier.add(marker_channels, on_ready);
        let exchange = async {
            // Retry once because the first call after a disconnect may hit the stale connection.
            // Duplicate markers are harmless.
            if self.publish_markers(marker_channels, round_id).await.is_err() {
                self.publish_markers(marker_channels, round_id).await?;
            }
            completed.await.map_err(|_| StoreError::unavailable("subscriber connection lost"))
        };
        let result = self.with_timeout(exchange).await;
        self.barrier.forget(round_id);
        result
    }

    async fn publish_markers(
        &self,
        marker_channels: &BTreeSet<Bytes>,
        round_id: RoundId,
    ) -> Result<(), StoreError> {
        let batch =
            marker_channels.iter().map(|channel| (channel.clone(), round_id.marker())).collect();
        let mode = *self.mode.borrow();
        self.client.publish(mode, batch).await.into_iter().collect()
    }

    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        lenient_timeout(RESPONSE_TIMEOUT, work).await.map_err(|_| match &*self.state.borrow() {
            State::Up => StoreError::unavailable("subscriber connection timed out"),
            State::Down(why) => {
                StoreError::unavailable(format!("subscriber connection is down: {why}"))
            }
        })?
    }
}

/// Dispatches the connection's events to the handler.
struct EventTask {
    handler: Arc<dyn MessageHandler>,
    barrier: Arc<SubscribeBarrier>,
    denied: DeniedChannels,
    state: watch::Sender<State>,
}

impl EventTask {
    async fn run(self, mut events: EventReceiver) {
        while let Some(event) = events.next().await {
            self.handle_event(event);
        }
        self.set_state(State::Down("listener task exited".into()));
    }

    fn handle_event(&self, event: ListenEvent) {
        match event {
            ListenEvent::Message { channel, payload }
                if self.barrier.is_marker_channel(&channel) =>
            {
                // Report channels that were already denied to the new subscription as well.
                self.barrier.marker_received(&channel, &payload, || self.report_denied());
            }
            ListenEvent::Message { channel, payload } => self.handler.message(&channel, payload),
            ListenEvent::Disconnected(why) => self.set_state(State::Down(why)),
            ListenEvent::Connected => self.set_state(State::Up),
            ListenEvent::Denied { channel, why } => {
                tracing::warn!(
                    channel = %String::from_utf8_lossy(&channel),
                    why = &*why,
                    "Redis denied a subscription; check the user's channel permissions"
                );
                self.handler.set_subscribed(&channel, false);
                self.denied.lock().insert(channel);
            }
            ListenEvent::Allowed(channel) => {
                self.denied.lock().remove(&channel);
                self.handler.set_subscribed(&channel, true);
            }
            ListenEvent::SlotMoved(_) => {}
        }
    }

    fn set_state(&self, state: State) {
        let is_up = state == State::Up;
        let was_up = self.state.send_replace(state) == State::Up;
        // Skip this if the connection was already down and only the reason changed.
        if is_up || was_up {
            self.barrier.clear();
            self.handler.set_connected(is_up);
        }
    }

    fn report_denied(&self) {
        for channel in &*self.denied.lock() {
            self.handler.set_subscribed(channel, false);
        }
    }
}

#[cfg(test)]
mod tests;
