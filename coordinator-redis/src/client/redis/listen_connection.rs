//! A subscriber connection that uses the `redis` crate, split into a sink and a stream.
//!
//! Plain channels use the crate's `PubSub` type. Sharded channels need a multiplexed connection
//! with a push queue. A slot migration causes an unsolicited unsubscribe there, which we treat as a
//! broken connection.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use redis::aio::{MultiplexedConnection, PubSubSink, PubSubStream};
use redis::{PushInfo, PushKind, RedisError, Value};
use tokio::sync::mpsc::UnboundedReceiver;

use super::connection::request;
use super::errors::subscription_error;
use crate::client::library::{MessageStream, SubscribeError, SubscriptionSink};
use crate::client::{EventSender, ListenEvent, PubSubMode};
use crate::store_error::is_denied;

/// The sending half.
pub(super) enum Sink {
    Plain(PubSubSink),
    Sharded { connection: MultiplexedConnection, unsubscribing: PendingUnsubscribes },
}

/// The receiving half.
pub(super) enum Stream {
    Plain(PubSubStream),
    Sharded { pushes: UnboundedReceiver<PushInfo>, unsubscribing: PendingUnsubscribes },
}

/// Channels whose unsubscribe confirmation the stream hasn't seen yet. A channel can appear more
/// than once if the stream is lagging.
pub(super) type PendingUnsubscribes = Arc<Mutex<Vec<Vec<u8>>>>;

/// Removes one pending unsubscribe for a channel. Returns `false` if none was pending.
fn take_pending(unsubscribing: &PendingUnsubscribes, channel: &[u8]) -> bool {
    let mut pending = unsubscribing.lock();
    let Some(index) = pending.iter().position(|other| other == channel) else {
        return false;
    };
    pending.swap_remove(index);
    true
}

impl SubscriptionSink for Sink {
    async fn set_subscribed(
        &mut self,
        channels: &[Bytes],
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        match self {
            Self::Plain(sink) => set_plain(sink, channels, subscribe).await,
            Self::Sharded { connection, unsubscribing } => {
                for channel in channels {
                    if subscribe {
                        subscribe_sharded(connection, channel).await?;
                    } else {
                        unsubscribe_sharded(connection, unsubscribing, channel).await?;
                    }
                }
                Ok(())
            }
        }
    }

    /// An error reply still proves that the connection is alive.
    async fn probe(&mut self, _channels: usize) -> Result<(), StoreError> {
        let reply = match self {
            Self::Plain(sink) => sink.ping::<Value>().await,
            Self::Sharded { connection, .. } => request(connection, &redis::cmd("PING")).await,
        };
        match reply {
            Err(error) if error.code().is_none() => Err(StoreError::unavailable(error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

const UNEXPECTED_UNSUBSCRIBE: &str = "the server dropped a subscription unexpectedly";

/// Pipelines one command per channel, because some versions of the crate expect exactly one
/// confirmation per command.
async fn set_plain(
    sink: &PubSubSink,
    channels: &[Bytes],
    subscribe: bool,
) -> Result<(), SubscribeError> {
    let mut requests = Vec::new();
    for channel in channels {
        let mut sink = sink.clone();
        let channel = channel.as_ref();
        requests.push(async move {
            if subscribe { sink.subscribe(channel).await } else { sink.unsubscribe(channel).await }
        });
    }
    let replies: Result<(), RedisError> = join_all(requests).await.into_iter().collect();
    replies.map_err(|error| classify(error, PubSubMode::Plain))
}

/// The crate only passes the confirmation to the stream, so a `PING` behind it provides the reply.
async fn unsubscribe_sharded(
    connection: &mut MultiplexedConnection,
    unsubscribing: &PendingUnsubscribes,
    channel: &Bytes,
) -> Result<(), SubscribeError> {
    unsubscribing.lock().push(channel.to_vec());
    let mut commands = redis::pipe();
    commands.cmd("SUNSUBSCRIBE").arg(channel.as_ref()).cmd("PING");
    let replies = connection.send_packed_commands(&commands, 0, 1).await;
    match &replies.map_err(|error| SubscribeError::Broken(subscription_error(error)))?[..] {
        [reply] if answers_ping(reply) => Ok(()),
        // The slot has probably moved. The reply to `PING` would go to the next request.
        _ => Err(SubscribeError::Broken(StoreError::unavailable(UNEXPECTED_UNSUBSCRIBE))),
    }
}

/// An ACL may deny `PING`, and the error then names it.
fn answers_ping(reply: &Value) -> bool {
    match reply {
        Value::SimpleString(text) => text == "PONG",
        Value::ServerError(error) => error.details().is_some_and(|it| it.contains("'ping'")),
        _ => false,
    }
}

async fn subscribe_sharded(
    connection: &mut MultiplexedConnection,
    channel: &Bytes,
) -> Result<(), SubscribeError> {
    let reply = request(connection, redis::cmd("SSUBSCRIBE").arg(channel.as_ref())).await;
    match reply.map_err(|error| classify(error, PubSubMode::Sharded))? {
        Value::Push { kind: PushKind::SSubscribe, data }
            if channel_of(&data) == Some(channel.as_ref()) =>
        {
            Ok(())
        }
        _ => Err(SubscribeError::Broken(StoreError::unavailable("unexpected reply to SSUBSCRIBE"))),
    }
}

fn channel_of(data: &[Value]) -> Option<&[u8]> {
    match data.first() {
        Some(Value::BulkString(text)) => Some(text),
        _ => None,
    }
}

/// Decides whether an error affects just one channel (an ACL denial or a moved slot) or the whole
/// connection.
fn classify(error: RedisError, mode: PubSubMode) -> SubscribeError {
    let is_error_reply = error.code().is_some();
    match subscription_error(error) {
        error if is_denied(&error) => SubscribeError::Refused(error),
        error if is_error_reply && mode == PubSubMode::Sharded => SubscribeError::Refused(error),
        error => SubscribeError::Broken(error),
    }
}

impl MessageStream for Stream {
    async fn forward(&mut self, events: &EventSender) -> Result<(), StoreError> {
        let (channel, payload) = self.next().await.map_err(StoreError::unavailable)?;
        events.send(ListenEvent::Message { channel, payload });
        Ok(())
    }
}

impl Stream {
    /// Returns the next channel and payload, or the reason the connection closed. Cancel safe.
    async fn next(&mut self) -> Result<(Bytes, Bytes), String> {
        let closed = || "connection closed".to_owned();
        match self {
            Self::Plain(stream) => loop {
                let message = stream.next().await.ok_or_else(closed)?;
                if let Ok(channel) = message.get_channel::<Vec<u8>>() {
                    let payload = Bytes::copy_from_slice(message.get_payload_bytes());
                    return Ok((channel.into(), payload));
                }
            },
            Self::Sharded { pushes, unsubscribing } => loop {
                let PushInfo { kind, data } = pushes.recv().await.ok_or_else(closed)?;
                match kind {
                    PushKind::SMessage => {
                        if let Some(message) = message(data) {
                            return Ok(message);
                        }
                    }
                    PushKind::SUnsubscribe => {
                        let channel = channel_of(&data).unwrap_or_default();
                        if !take_pending(unsubscribing, channel) {
                            return Err("a channel's slot moved to another node".to_owned());
                        }
                    }
                    PushKind::Disconnection => return Err(closed()),
                    _ => {}
                }
            },
        }
    }
}

fn message(data: Vec<Value>) -> Option<(Bytes, Bytes)> {
    let mut data = data.into_iter();
    match (data.next()?, data.next()?) {
        (Value::BulkString(channel), Value::BulkString(payload)) => {
            Some((channel.into(), payload.into()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    fn text(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    fn push(kind: PushKind, channel: &str) -> PushInfo {
        let data = vec![text(channel), text("payload")];
        PushInfo { kind, data }
    }

    /// When a slot moves, the server unsubscribes clients from all channels in it.
    #[tokio::test]
    async fn an_unsolicited_unsubscribe_breaks_the_connection() {
        let (sender, pushes) = unbounded_channel();
        let unsubscribing = PendingUnsubscribes::default();
        unsubscribing.lock().extend(vec![b"left".to_vec(); 2]);
        let mut stream = Stream::Sharded { pushes, unsubscribing };
        for (kind, channel) in [
            (PushKind::SSubscribe, "kept"),
            (PushKind::SUnsubscribe, "left"),
            (PushKind::SSubscribe, "left"),
            (PushKind::SUnsubscribe, "left"),
            (PushKind::SMessage, "kept"),
            (PushKind::SUnsubscribe, "kept"),
        ] {
            sender.send(push(kind, channel)).unwrap();
        }
        let (channel, payload) = stream.next().await.unwrap();
        assert_eq!((&channel[..], &payload[..]), (&b"kept"[..], &b"payload"[..]));
        let end = stream.next().await.unwrap_err();
        assert!(end.contains("slot"), "{end}");
    }

    #[test]
    fn only_a_reply_to_ping_confirms_an_unsubscribe() {
        let answers =
            |reply: &str| answers_ping(&redis::parse_redis_value(reply.as_bytes()).unwrap());
        assert!(answers("+PONG\r\n"));
        assert!(answers("-NOPERM this user has no permissions to run the 'ping' command\r\n"));
        assert!(!answers(
            "-NOPERM this user has no permissions to run the 'sunsubscribe' command\r\n"
        ));
        assert!(!answers("-MOVED 1 127.0.0.1:7000\r\n"));
    }
}
