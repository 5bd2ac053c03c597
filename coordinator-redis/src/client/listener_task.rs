//! Drives a subscriber connection. It reports disconnects with their cause, and reconnects
//! indefinitely.
//!
//! An ACL denial on one channel doesn't affect the others. A new subscription without permission
//! fails immediately. If permission is revoked later, the channel is retried periodically.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::__private::{PATIENCE, lenient_sleep, timeout_without_progress};
use coordinator_backend_kit::{Outage, StoreError, lenient_timeout};
use coordinator_core::{Backoff, with_causes};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use super::dialer::Dialer;
use super::library::{Connector, MessageStream as _, SubscribeError, SubscriptionSink};
use super::listener_command::{ListenerCommand, command_queue};
use super::{EventSender, ListenEvent, Listener, PubSubMode, event_queue};
use crate::store_error::is_denied;

/// Timeout for a liveness probe (U5).
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Backoff between reconnect attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
/// How often to retry a denied channel.
pub(super) const RETRY_DENIED_INTERVAL: Duration = Duration::from_secs(1);
const CLOSED: &str = "the node that opened this backend has shut down";

/// Connects and spawns a task that runs until the listener is dropped.
pub(super) async fn open<C: Connector>(
    dialer: Dialer<C>,
    mode: PubSubMode,
) -> Result<Listener, StoreError> {
    if dialer.closer().is_closed() {
        return Err(StoreError::unavailable(CLOSED));
    }
    let connection = dialer.listen(mode).await?;
    let (event_sender, events) = event_queue(dialer.limits().listen_bytes);
    let (control, commands) = command_queue();
    let task = ListenerTask {
        silences: dialer.silences(),
        dialer,
        mode,
        channels: BTreeSet::new(),
        denied: BTreeSet::new(),
        commands,
        events: event_sender,
    };
    tokio::spawn(task.run(connection));
    Ok(Listener { control, events })
}

struct ListenerTask<C> {
    dialer: Dialer<C>,
    silences: watch::Receiver<()>,
    mode: PubSubMode,
    /// The channels that are subscribed, or will be after reconnecting.
    channels: BTreeSet<Bytes>,
    /// Previously subscribed channels for which permission was revoked.
    denied: BTreeSet<Bytes>,
    commands: mpsc::UnboundedReceiver<ListenerCommand>,
    events: EventSender,
}

/// Both halves of a subscriber connection.
type Connection<C> = (<C as Connector>::Sink, <C as Connector>::Stream);

impl<C: Connector> ListenerTask<C> {
    async fn run(mut self, connection: Connection<C>) {
        let closer = self.dialer.closer().clone();
        let mut was_dropped = false;
        let listening = async {
            self.keep_listening(connection).await;
            was_dropped = true;
        };
        closer.until_closed(listening).await;
        if was_dropped {
            return;
        }

        self.events.send(ListenEvent::Disconnected(CLOSED.into()));
        let dropped = async {
            // Only an unsubscribe can succeed without a connection.
            while let Some(command) = self.commands.recv().await {
                if !command.subscribe {
                    self.channels.remove(&command.channel);
                }
            }
        };
        tokio::select! {
            biased;
            _ = closer.reopened() => {}
            () = dropped => return,
        }

        let connection = match self.connect().await {
            Ok(connection) => {
                self.events.send(ListenEvent::Connected);
                Some(connection)
            }
            Err(error) => self.reconnect(error).await,
        };
        if let Some(connection) = connection {
            self.keep_listening(connection).await;
        }
    }

    async fn keep_listening(&mut self, mut connection: Connection<C>) {
        while let Err(error) = self.listen(connection).await {
            match self.reconnect(error).await {
                Some(next) => connection = next,
                None => return,
            }
        }
    }

    /// Returns `Ok` when the listener is dropped, or an error when the connection fails.
    async fn listen(&mut self, mut connection: Connection<C>) -> Result<(), StoreError> {
        let (sink, _) = &connection;
        let mut probes = interval(sink.probe_interval());
        probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut retries = interval(RETRY_DENIED_INTERVAL);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.silences.mark_unchanged();
        loop {
            let (_, stream) = &mut connection;
            tokio::select! {
                forwarded = stream.forward(&self.events) => forwarded?,
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(&mut connection, command).await?,
                    None => return Ok(()),
                },
                _ = probes.tick() => self.probe(&mut connection, PROBE_TIMEOUT).await?,
                Ok(()) = self.silences.changed() => {
                    self.probe(&mut connection, PATIENCE).await?;
                }
                _ = retries.tick(), if !self.denied.is_empty() => {
                    self.retry_denied(&mut connection).await?;
                }
            }
        }
    }

    /// Reports the disconnect and retries until all channels are resubscribed. Returns `None` if
    /// the listener was dropped.
    async fn reconnect(&mut self, mut error: StoreError) -> Option<Connection<C>> {
        let host = self.dialer.address();
        let mut outage = Outage::begin(BACKOFF);
        let mut attempts = 0_u64;
        loop {
            attempts += 1;
            let why = with_causes(&error);
            if outage.should_report(&why) {
                tracing::warn!(
                    host,
                    why,
                    attempts,
                    since = ?outage.elapsed(),
                    "lost the subscriber connection to Redis; reconnecting"
                );
            }
            self.events.send(ListenEvent::Disconnected(why.into()));
            if self.commands.is_closed() || self.events.is_closed() {
                return None;
            }

            outage.pause().await;
            match self.connect().await {
                Ok(connection) => {
                    tracing::info!(
                        host,
                        attempts,
                        after = ?outage.elapsed(),
                        "restored the subscriber connection to Redis"
                    );
                    self.events.send(ListenEvent::Connected);
                    return Some(connection);
                }
                Err(newer) => error = newer,
            }
        }
    }

    /// Connects and resubscribes to all permitted channels. Doesn't forward messages yet, because
    /// `Connected` must be delivered first.
    async fn connect(&mut self) -> Result<Connection<C>, StoreError> {
        let (mut sink, stream) = self.dialer.listen(self.mode).await?;
        for channel in self.channels.clone() {
            match self.with_timeout(sink.set_subscribed(&channel, true)).await {
                Ok(()) => {}
                Err(SubscribeError::Refused(why)) if is_denied(&why) => {
                    self.channels.remove(&channel);
                    self.denied.insert(channel.clone());
                    let why = why.to_string().into();
                    self.events.send(ListenEvent::Denied { channel, why });
                }
                Err(SubscribeError::Refused(error)) => self.drop_channel(channel, &error),
                Err(SubscribeError::Broken(error)) => {
                    // Drop the channel. Otherwise it could make every reconnect fail and block the
                    // other channels.
                    if sink.may_close_on_refusal() {
                        self.drop_channel(channel, &error);
                    }
                    return Err(error);
                }
            }
        }
        Ok((sink, stream))
    }

    /// Drops a sharded channel whose slot may have moved.
    fn drop_channel(&mut self, channel: Bytes, error: &StoreError) {
        tracing::debug!(?error, "dropped a channel whose slot may have moved");
        self.channels.remove(&channel);
        self.events.send(ListenEvent::SlotMoved(channel));
    }

    /// Runs a command. Returns an error only if the connection broke.
    async fn handle_command(
        &mut self,
        connection: &mut Connection<C>,
        command: ListenerCommand,
    ) -> Result<(), StoreError> {
        let result = self.set_subscribed(connection, command.channel, command.subscribe).await;
        let (connection_status, reply) = match result {
            Ok(()) => (Ok(()), Ok(())),
            Err(SubscribeError::Refused(error)) => (Ok(()), Err(error)),
            Err(SubscribeError::Broken(error)) => (Err(error.clone()), Err(error)),
        };
        if let Err(Err(error)) = command.reply.send(reply) {
            tracing::debug!(?error, "background subscription change failed");
        }
        connection_status
    }

    async fn probe(
        &self,
        (sink, stream): &mut Connection<C>,
        limit: Duration,
    ) -> Result<(), StoreError> {
        // The reply arrives after any messages that the server is still sending.
        let received = || self.events.received();
        let probed = timeout_without_progress(limit, received, sink.probe(self.channels.len()));
        self.while_forwarding(stream, probed)
            .await?
            .ok_or_else(|| StoreError::unavailable("liveness probe timed out"))?
    }

    /// Retries denied channels. Returns an error only if the connection broke.
    async fn retry_denied(&mut self, connection: &mut Connection<C>) -> Result<(), StoreError> {
        for channel in self.denied.clone() {
            match self.set_subscribed(connection, channel, true).await {
                Ok(()) | Err(SubscribeError::Refused(_)) => {}
                Err(SubscribeError::Broken(error)) => return Err(error),
            }
        }
        Ok(())
    }

    async fn set_subscribed(
        &mut self,
        (sink, stream): &mut Connection<C>,
        channel: Bytes,
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        // Clear the state even if unsubscribing fails, so that a later denial is reported again.
        if !subscribe {
            self.end_denial(&channel);
            // If subscribing failed, there is nothing to undo on the server.
            if !self.channels.remove(&channel) {
                return Ok(());
            }
        }
        let request = self.with_timeout(sink.set_subscribed(&channel, subscribe));
        self.while_forwarding(stream, request).await.map_err(SubscribeError::Broken)??;
        if subscribe {
            self.end_denial(&channel);
            self.channels.insert(channel);
        }
        Ok(())
    }

    fn end_denial(&mut self, channel: &Bytes) {
        if let Some(channel) = self.denied.take(channel) {
            self.events.send(ListenEvent::Allowed(channel));
        }
    }

    /// Keeps forwarding messages while `request` is in flight, because the library's buffer may be
    /// small. This also detects a closed connection without waiting for the request to time out.
    async fn while_forwarding<T>(
        &self,
        stream: &mut C::Stream,
        request: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let mut silences = self.silences.clone();
        let mut silent = pin!(async move {
            // The sender lives as long as the dialer.
            silences.changed().await.ok();
            lenient_sleep(PATIENCE).await;
        });
        let mut request = pin!(request);
        loop {
            tokio::select! {
                biased;
                // Poll the request first, so that a flood of messages can't starve it.
                result = &mut request => return Ok(result),
                forwarded = stream.forward(&self.events) => forwarded?,
                () = &mut silent => {
                    return Err(StoreError::unavailable("the connection stopped responding"));
                }
            }
        }
    }

    /// Applies the connect timeout to a subscription request.
    async fn with_timeout(
        &self,
        request: impl Future<Output = Result<(), SubscribeError>>,
    ) -> Result<(), SubscribeError> {
        lenient_timeout(self.dialer.limits().connect, request).await.map_err(|_| {
            SubscribeError::Broken(StoreError::unavailable("subscription request timed out"))
        })?
    }
}
