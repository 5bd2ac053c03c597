//! A connection that receives messages, and reconnects by itself. It never gives up, and reports
//! when it was disconnected, and why.
//!
//! A channel that the user may not receive does not affect the others. If the right is missing from
//! the start, the subscription fails at once. If it is taken away later, the channel is tried again
//! and again.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Outage, StoreError, lenient_timeout};
use coordinator_core::{Backoff, with_causes};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::dialer::Dialer;
use super::library::{Connector, MessageStream as _, SubscribeError, SubscriptionSink};
use super::listener_command::{ListenerCommand, command_queue};
use super::{EventSender, ListenEvent, Listener, PubSubMode, event_queue};
use crate::store_error::is_denied;

/// How long the answer to a probe may take (U5).
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses before the attempts to reconnect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Connects, and receives messages until the listener is dropped.
pub(super) async fn open<C: Connector>(
    dialer: Dialer<C>,
    mode: PubSubMode,
) -> Result<Listener, StoreError> {
    let connection = dialer.listen(mode).await?;
    let (event_sender, events) = event_queue(dialer.limits().listen_bytes);
    let (control, commands) = command_queue();
    let task = ListenerTask {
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
    mode: PubSubMode,
    /// The channels that are subscribed, or will be after reconnecting.
    channels: BTreeSet<Bytes>,
    /// The channels that were subscribed, and that the user may no longer receive.
    denied: BTreeSet<Bytes>,
    commands: mpsc::UnboundedReceiver<ListenerCommand>,
    events: EventSender,
}

/// Both halves of a listening connection.
type Connection<C> = (<C as Connector>::Sink, <C as Connector>::Stream);

impl<C: Connector> ListenerTask<C> {
    async fn run(mut self, mut connection: Connection<C>) {
        while let Err(error) = self.listen(connection).await {
            match self.reconnect(error).await {
                Some(next) => connection = next,
                None => return,
            }
        }
    }

    /// Returns `Ok` when the listener is dropped, and an error when the connection no longer works.
    async fn listen(&mut self, mut connection: Connection<C>) -> Result<(), StoreError> {
        let mut ticks = interval(connection.0.probe_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                forwarded = connection.1.forward(&self.events) => forwarded?,
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(&mut connection, command).await?,
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    self.probe(&mut connection).await?;
                    self.retry_denied(&mut connection).await?;
                }
            }
        }
    }

    /// Reports the disconnection, and returns when all channels are subscribed again. `None`: the
    /// listener was dropped.
    async fn reconnect(&mut self, mut error: StoreError) -> Option<Connection<C>> {
        let host = self.dialer.address();
        let (mut outage, mut attempts) = (Outage::begin(BACKOFF), 0_u64);
        loop {
            attempts += 1;
            let why = with_causes(&error);
            if outage.should_report(&why) {
                tracing::warn!(host, why, attempts, since = ?outage.elapsed(), "the subscriber connection to Redis is lost: reconnecting until it works");
            }
            self.events.send(ListenEvent::Disconnected(why.into()));
            if self.commands.is_closed() || self.events.is_closed() {
                return None;
            }
            outage.pause().await;
            match self.connect().await {
                Ok(connection) => {
                    tracing::info!(host, attempts, after = ?outage.elapsed(), "the subscriber connection to Redis is back");
                    self.events.send(ListenEvent::Connected);
                    return Some(connection);
                }
                Err(newer) => error = newer,
            }
        }
    }

    /// Opens a connection, and subscribes to all channels that the user may receive. Forwards no
    /// messages yet, because they must follow the report of the reconnection.
    async fn connect(&mut self) -> Result<Connection<C>, StoreError> {
        let (mut sink, stream) = self.dialer.listen(self.mode).await?;
        for channel in self.channels.clone() {
            match self.in_time(sink.set_subscribed(&channel, true)).await {
                Ok(()) => {}
                Err(SubscribeError::Refused(why)) if is_denied(&why) => {
                    self.channels.remove(&channel);
                    self.denied.insert(channel.clone());
                    let why = why.to_string().into();
                    self.events.send(ListenEvent::Denied { channel, why });
                }
                Err(SubscribeError::Refused(error)) => self.give_up(channel, &error),
                Err(SubscribeError::Broken(error)) => {
                    // Otherwise this channel could break each attempt, and block the others.
                    if sink.may_close_on_refusal() {
                        self.give_up(channel, &error);
                    }
                    return Err(error);
                }
            }
        }
        Ok((sink, stream))
    }

    /// Gives up a sharded channel that may belong to another server now.
    fn give_up(&mut self, channel: Bytes, error: &StoreError) {
        tracing::debug!(?error, "gave up a channel that may have moved");
        self.channels.remove(&channel);
        self.events.send(ListenEvent::SlotMoved(channel));
    }

    /// Fails if the connection no longer works.
    async fn handle_command(
        &mut self,
        connection: &mut Connection<C>,
        command: ListenerCommand,
    ) -> Result<(), StoreError> {
        let changed = self.set_subscribed(connection, command.channel, command.subscribe);
        let (outcome, answer) = match changed.await {
            Ok(()) => (Ok(()), Ok(())),
            Err(SubscribeError::Refused(error)) => (Ok(()), Err(error)),
            Err(SubscribeError::Broken(error)) => (Err(error.clone()), Err(error)),
        };
        if let Err(Err(error)) = command.reply.send(answer) {
            tracing::debug!(
                ?error,
                "a change of subscriptions has failed, and nobody waits for it"
            );
        }
        outcome
    }

    async fn probe(&self, (sink, stream): &mut Connection<C>) -> Result<(), StoreError> {
        let probed = lenient_timeout(PROBE_TIMEOUT, sink.probe(self.channels.len()));
        let late = |_| StoreError::unavailable("the server did not answer a probe in time");
        self.while_forwarding(stream, probed).await?.map_err(late)?
    }

    /// Tries denied channels again. Fails if the connection no longer works.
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
        // An unwanted channel is forgotten whatever the answer, so that a later denial is reported
        // again.
        if !subscribe {
            self.end_denial(&channel);
            // The subscription may have failed. Then the server has nothing to undo.
            if !self.channels.remove(&channel) {
                return Ok(());
            }
        }
        let request = self.in_time(sink.set_subscribed(&channel, subscribe));
        let answer = self.while_forwarding(stream, request).await;
        answer.map_err(SubscribeError::Broken)??;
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

    /// Forwards messages while a request is under way, because a library's buffer may be small. If
    /// the connection ends, the request may never be answered; the end is noticed here, and not
    /// only at the timeout.
    async fn while_forwarding<T>(
        &self,
        stream: &mut C::Stream,
        request: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let mut request = pin!(request);
        loop {
            tokio::select! {
                biased;
                // The request comes first, so that a flood of messages cannot starve it.
                answer = &mut request => return Ok(answer),
                forwarded = stream.forward(&self.events) => forwarded?,
            }
        }
    }

    /// Waits for the server's confirmation until the timeout.
    async fn in_time(
        &self,
        request: impl Future<Output = Result<(), SubscribeError>>,
    ) -> Result<(), SubscribeError> {
        let answer = lenient_timeout(self.dialer.limits().connect, request).await;
        let late = || StoreError::unavailable("the server did not answer in time");
        answer.map_err(|_| SubscribeError::Broken(late()))?
    }
}
