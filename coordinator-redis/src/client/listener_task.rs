//! Drives a subscriber connection. It reports disconnects with their cause, and reconnects
//! indefinitely.
//!
//! An ACL denial on one channel doesn't affect the others. A new subscription without permission
//! fails immediately. If permission is revoked later, the channel is retried periodically.
//!
//! Subscription changes are sent in batches. If the server refuses a batch, its channels are retried
//! one at a time to find the cause. Unsubscribes are deferred, so that a backlog of them can't delay
//! a new subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::pin::pin;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::__private::{PATIENCE, lenient_sleep, timeout_without_progress};
use coordinator_backend_kit::{Outage, StoreError, lenient_timeout};
use coordinator_core::{Backoff, with_causes};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use super::dialer::Dialer;
use super::library::{Connector, MessageStream as _, SubscribeError, SubscriptionSink};
use super::listener_command::{ListenerCommand, Reply, command_queue};
use super::{EventSender, ListenEvent, Listener, PubSubMode, event_queue};
use crate::store_error::is_denied;

/// Timeout for a liveness probe (U5).
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Backoff between reconnect attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
/// How often to retry a denied channel.
pub(super) const RETRY_DENIED_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of plain channels to change in one round trip.
const MAX_BATCH: usize = 256;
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
        leaving: BTreeMap::new(),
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
    /// Unwanted channels that the current connection is still subscribed to, with the reply to each
    /// one's unsubscribe command.
    leaving: BTreeMap<Bytes, Reply>,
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
                    Some(command) => self.handle_commands(&mut connection, command).await?,
                    None => return Ok(()),
                },
                () = ready(()), if !self.leaving.is_empty() => {
                    self.unsubscribe(&mut connection, self.batch_size()).await?;
                }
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
        self.leaving.clear();
        let channels: Vec<Bytes> = self.channels.iter().cloned().collect();
        for batch in channels.chunks(self.batch_size()) {
            if batch.len() > 1 {
                match self.with_timeout(sink.set_subscribed(batch, true)).await {
                    Ok(()) => continue,
                    Err(SubscribeError::Refused(_)) => {}
                    Err(SubscribeError::Broken(error)) => return Err(error),
                }
            }
            self.resubscribe_each(&mut sink, batch).await?;
        }
        Ok((sink, stream))
    }

    /// Returns how many channels to change in one round trip. Sharded channels aren't batched,
    /// because a moved slot can close the connection without identifying its channel.
    fn batch_size(&self) -> usize {
        match self.mode {
            PubSubMode::Plain => MAX_BATCH,
            PubSubMode::Sharded => 1,
        }
    }

    /// Resubscribes to one channel at a time. Returns an error only if the connection broke.
    async fn resubscribe_each(
        &mut self,
        sink: &mut C::Sink,
        channels: &[Bytes],
    ) -> Result<(), StoreError> {
        for channel in channels.iter().cloned() {
            match self.with_timeout(sink.set_subscribed(slice::from_ref(&channel), true)).await {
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
        Ok(())
    }

    /// Drops a sharded channel whose slot may have moved.
    fn drop_channel(&mut self, channel: Bytes, error: &StoreError) {
        tracing::debug!(?error, "dropped a channel whose slot may have moved");
        self.channels.remove(&channel);
        self.events.send(ListenEvent::SlotMoved(channel));
    }

    /// Runs `first` and the commands queued behind it, up to one batch of subscribes. Returns an
    /// error only if the connection broke.
    async fn handle_commands(
        &mut self,
        connection: &mut Connection<C>,
        first: ListenerCommand,
    ) -> Result<(), StoreError> {
        let mut batch: Vec<ListenerCommand> = Vec::new();
        let mut next = Some(first);
        // Stop at an unsubscribe from one of the batch's channels, which must run after the batch.
        while let Some(command) = next.take_if(|command| {
            command.subscribe || batch.iter().all(|other| other.channel != command.channel)
        }) {
            if command.subscribe {
                batch.push(command);
            } else {
                self.leave(command);
            }
            if batch.len() < self.batch_size() {
                next = self.commands.try_recv().ok();
            }
        }

        let count = batch.len();
        let status = self.subscribe_batch(connection, batch).await;
        if let Some(command) = next {
            self.leave(command);
        }
        status?;
        // Keep pace, so that constant subscribing can't grow the backlog.
        self.unsubscribe(connection, count).await
    }

    /// Defers an unsubscribe command.
    fn leave(&mut self, ListenerCommand { channel, reply, .. }: ListenerCommand) {
        self.end_denial(&channel);
        if self.channels.remove(&channel) {
            self.leaving.insert(channel, reply);
        } else {
            // If subscribing failed, there is nothing to undo on the server.
            reply.send(Ok(())).ok();
        }
    }

    /// Runs subscribe commands and replies to each. Returns an error only if the connection broke.
    async fn subscribe_batch(
        &mut self,
        connection: &mut Connection<C>,
        batch: Vec<ListenerCommand>,
    ) -> Result<(), StoreError> {
        let channels: Vec<Bytes> = batch.iter().map(|command| command.channel.clone()).collect();
        let mut batch_result = self.subscribe(connection, &channels).await;
        for command in batch {
            let result = match &batch_result {
                Err(SubscribeError::Refused(_)) if channels.len() > 1 => {
                    self.subscribe(connection, slice::from_ref(&command.channel)).await
                }
                result => result.clone(),
            };
            if matches!(result, Err(SubscribeError::Broken(_))) {
                batch_result.clone_from(&result);
            }
            respond(command.reply, result);
        }
        connection_status(batch_result)
    }

    async fn probe(
        &self,
        (sink, stream): &mut Connection<C>,
        limit: Duration,
    ) -> Result<(), StoreError> {
        // The reply arrives after any messages that the server is still sending.
        let received = || self.events.received();
        let subscribed = self.channels.len() + self.leaving.len();
        let probed = timeout_without_progress(limit, received, sink.probe(subscribed));
        self.while_forwarding(stream, probed)
            .await?
            .ok_or_else(|| StoreError::unavailable("liveness probe timed out"))?
    }

    /// Retries denied channels. Returns an error only if the connection broke.
    async fn retry_denied(&mut self, connection: &mut Connection<C>) -> Result<(), StoreError> {
        for channel in self.denied.clone() {
            connection_status(self.subscribe(connection, &[channel]).await)?;
        }
        Ok(())
    }

    async fn subscribe(
        &mut self,
        connection: &mut Connection<C>,
        channels: &[Bytes],
    ) -> Result<(), SubscribeError> {
        self.set_subscribed(connection, channels, true).await?;
        for channel in channels {
            self.end_denial(channel);
            if let Some(superseded) = self.leaving.remove(channel) {
                respond(superseded, Ok(()));
            }
            self.channels.insert(channel.clone());
        }
        Ok(())
    }

    /// Unsubscribes from up to `limit` unwanted channels. Returns an error only if the connection
    /// broke.
    async fn unsubscribe(
        &mut self,
        connection: &mut Connection<C>,
        limit: usize,
    ) -> Result<(), StoreError> {
        let (channels, replies): (Vec<_>, Vec<_>) =
            (0..limit).map_while(|_| self.leaving.pop_first()).unzip();
        let result = self.set_subscribed(connection, &channels, false).await;
        for reply in replies {
            respond(reply, result.clone());
        }
        connection_status(result)
    }

    async fn set_subscribed(
        &mut self,
        (sink, stream): &mut Connection<C>,
        channels: &[Bytes],
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        // `UNSUBSCRIBE` without arguments would drop every channel.
        if channels.is_empty() {
            return Ok(());
        }
        let request = self.with_timeout(sink.set_subscribed(channels, subscribe));
        self.while_forwarding(stream, request).await.map_err(SubscribeError::Broken)?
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

fn respond(reply: Reply, result: Result<(), SubscribeError>) {
    let result =
        result.map_err(|(SubscribeError::Refused(error) | SubscribeError::Broken(error))| error);
    if let Err(Err(error)) = reply.send(result) {
        tracing::debug!(?error, "background subscription change failed");
    }
}

/// Returns an error only if the connection broke.
fn connection_status(result: Result<(), SubscribeError>) -> Result<(), StoreError> {
    match result {
        Ok(()) | Err(SubscribeError::Refused(_)) => Ok(()),
        Err(SubscribeError::Broken(error)) => Err(error),
    }
}
