//! A subscriber connection that uses the `redis` crate, split into a sink and a stream.
//!
//! Plain channels use the crate's `PubSub` type. Sharded channels need a multiplexed connection
//! with a push queue. On that connection, the crate matches any confirmation to the oldest pending
//! request, even an unsolicited unsubscribe caused by a slot migration. We therefore check each
//! reply against its request, and treat an unsolicited unsubscribe as a broken connection.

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
                        let reply = send(connection, "SSUBSCRIBE", channel).await?;
                        check_confirmation(&reply, &PushKind::SSubscribe, channel)?;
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
            Ok(Value::Push { .. }) => Err(StoreError::unavailable(UNEXPECTED_UNSUBSCRIBE)),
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

async fn unsubscribe_sharded(
    connection: &mut MultiplexedConnection,
    unsubscribing: &PendingUnsubscribes,
    channel: &Bytes,
) -> Result<(), SubscribeError> {
    unsubscribing.lock().push(channel.to_vec());
    match send(connection, "SUNSUBSCRIBE", channel).await {
        Ok(reply) => check_confirmation(&reply, &PushKind::SUnsubscribe, channel),
        // The slot has moved, so the subscription is already gone.
        Err(SubscribeError::Refused(_)) => {
            take_pending(unsubscribing, channel);
            Ok(())
        }
        Err(broken @ SubscribeError::Broken(_)) => Err(broken),
    }
}

async fn send(
    connection: &mut MultiplexedConnection,
    command: &str,
    channel: &Bytes,
) -> Result<Value, SubscribeError> {
    request(connection, redis::cmd(command).arg(channel.as_ref()))
        .await
        .map_err(|error| classify(error, PubSubMode::Sharded))
}

/// Checks that the reply matches the request.
fn check_confirmation(
    reply: &Value,
    expected: &PushKind,
    channel: &Bytes,
) -> Result<(), SubscribeError> {
    match reply {
        Value::Push { kind, data }
            if kind == expected && channel_of(data) == Some(channel.as_ref()) =>
        {
            Ok(())
        }
        _ => Err(SubscribeError::Broken(StoreError::unavailable(UNEXPECTED_UNSUBSCRIBE))),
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
    fn a_mismatched_reply_breaks_the_connection() {
        let reply = |kind| Value::Push { kind, data: vec![text("c"), Value::Int(1)] };
        let (expected, channel) = (PushKind::SSubscribe, Bytes::from_static(b"c"));
        assert!(check_confirmation(&reply(PushKind::SSubscribe), &expected, &channel).is_ok());
        let other = Bytes::from_static(b"d");
        assert!(check_confirmation(&reply(PushKind::SSubscribe), &expected, &other).is_err());
        for unexpected in [reply(PushKind::SUnsubscribe), text("PONG")] {
            assert!(check_confirmation(&unexpected, &expected, &channel).is_err());
        }
    }
}
