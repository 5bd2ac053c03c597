//! A connection that receives messages, in two halves: one subscribes, the other receives.
//!
//! For plain channels, the library has such a connection. Sharded channels need an ordinary
//! connection whose messages go to a queue of ours. There, the library takes any confirmation for
//! the answer to the oldest request, even if the server dropped a channel by itself because its
//! slot has moved. So an answer must match its request, and a channel that is dropped without a
//! request ends the connection.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use futures_util::StreamExt as _;
use redis::aio::{MultiplexedConnection, PubSubSink, PubSubStream};
use redis::{PushInfo, PushKind, RedisError, Value};
use tokio::sync::mpsc::UnboundedReceiver;

use super::connection::request;
use super::errors::connect_failed;
use crate::client::library::{MessageStream, SubscribeError, SubscriptionSink};
use crate::client::{EventSender, ListenEvent, PubSubMode};
use crate::store_error::is_denied;

/// The half that subscribes.
pub(super) enum Sink {
    Plain(PubSubSink),
    Sharded(MultiplexedConnection, PendingUnsubscribes),
}

/// The half that receives.
pub(super) enum Stream {
    Plain(PubSubStream),
    Sharded(UnboundedReceiver<PushInfo>, PendingUnsubscribes),
}

/// The requests to unsubscribe whose confirmations the stream has not reached yet. While the stream
/// lags behind, a channel may occur more than once.
pub(super) type PendingUnsubscribes = Arc<Mutex<Vec<Vec<u8>>>>;

/// Removes one request for a channel. Returns whether there was one.
fn take_pending(unsubscribing: &PendingUnsubscribes, channel: &[u8]) -> bool {
    let mut pending = unsubscribing.lock();
    let index = pending.iter().position(|other| other == channel);
    index.map(|index| pending.swap_remove(index)).is_some()
}

impl SubscriptionSink for Sink {
    async fn set_subscribed(
        &mut self,
        channel: &Bytes,
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        let failed = |error| classify(error, PubSubMode::Plain);
        match self {
            Self::Plain(sink) if subscribe => sink.subscribe(&**channel).await.map_err(failed),
            Self::Plain(sink) => sink.unsubscribe(&**channel).await.map_err(failed),
            Self::Sharded(connection, _) if subscribe => {
                let answer = ask(connection, "SSUBSCRIBE", channel).await?;
                confirmed(&answer, &PushKind::SSubscribe, channel)
            }
            Self::Sharded(connection, unsubscribing) => {
                unsubscribing.lock().push(channel.to_vec());
                match ask(connection, "SUNSUBSCRIBE", channel).await {
                    Ok(answer) => confirmed(&answer, &PushKind::SUnsubscribe, channel),
                    // The server no longer has the slot, and sends nothing in any case.
                    Err(SubscribeError::Refused(_)) => {
                        take_pending(unsubscribing, channel);
                        Ok(())
                    }
                    Err(broken @ SubscribeError::Broken(_)) => Err(broken),
                }
            }
        }
    }

    /// A server's error is an answer, too.
    async fn probe(&mut self, _channels: usize) -> Result<(), StoreError> {
        let answer = match self {
            Self::Plain(sink) => sink.ping::<Value>().await,
            Self::Sharded(connection, _) => request(connection, &redis::cmd("PING")).await,
        };
        match answer {
            Ok(Value::Push { .. }) => Err(StoreError::unavailable(UNEXPECTED_UNSUBSCRIBE)),
            Err(error) if error.code().is_none() => Err(StoreError::unavailable(error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

const UNEXPECTED_UNSUBSCRIBE: &str = "the server gave a channel up by itself";

async fn ask(
    connection: &mut MultiplexedConnection,
    word: &str,
    channel: &Bytes,
) -> Result<Value, SubscribeError> {
    let answer = request(connection, redis::cmd(word).arg(channel.as_ref())).await;
    answer.map_err(|error| classify(error, PubSubMode::Sharded))
}

/// Checks that the answer belongs to this request.
fn confirmed(answer: &Value, expected: &PushKind, channel: &Bytes) -> Result<(), SubscribeError> {
    match answer {
        Value::Push { kind, data } if kind == expected && first(data) == Some(channel.as_ref()) => {
            Ok(())
        }
        _ => Err(SubscribeError::Broken(StoreError::unavailable(
            UNEXPECTED_UNSUBSCRIBE,
        ))),
    }
}

fn first(data: &[Value]) -> Option<&[u8]> {
    match data.first() {
        Some(Value::BulkString(text)) => Some(text),
        _ => None,
    }
}

/// Classifies an error. A user who may not receive one channel may receive others. Where channels
/// are sharded, the server may have lost the slot of this one only.
fn classify(error: RedisError, mode: PubSubMode) -> SubscribeError {
    let is_answer = error.code().is_some();
    match connect_failed(error) {
        error if is_denied(&error) => SubscribeError::Refused(error),
        other if is_answer && mode == PubSubMode::Sharded => SubscribeError::Refused(other),
        other => SubscribeError::Broken(other),
    }
}

impl MessageStream for Stream {
    async fn forward(&mut self, to: &EventSender) -> Result<(), StoreError> {
        let (channel, payload) = self.next().await.map_err(StoreError::unavailable)?;
        to.send(ListenEvent::Message { channel, payload });
        Ok(())
    }
}

impl Stream {
    /// The next channel and payload, or the reason why the connection has ended. Cancel safe.
    async fn next(&mut self) -> Result<(Bytes, Bytes), String> {
        let closed = || "the connection was closed".to_owned();
        match self {
            Self::Plain(stream) => loop {
                let message = stream.next().await.ok_or_else(closed)?;
                if let Ok(channel) = message.get_channel::<Vec<u8>>() {
                    let payload = Bytes::copy_from_slice(message.get_payload_bytes());
                    return Ok((channel.into(), payload));
                }
            },
            Self::Sharded(pushes, unsubscribing) => loop {
                let PushInfo { kind, data } = pushes.recv().await.ok_or_else(closed)?;
                match kind {
                    PushKind::SMessage => {
                        if let Some(message) = message(data) {
                            return Ok(message);
                        }
                    }
                    PushKind::SUnsubscribe => {
                        let channel = first(&data).unwrap_or_default();
                        if !take_pending(unsubscribing, channel) {
                            return Err("another server has a channel's slot now".to_owned());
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

    /// When a slot moves, the server drops all of its channels without a request.
    #[tokio::test]
    async fn a_channel_that_is_given_up_unasked_is_the_end() {
        let (sender, pushes) = unbounded_channel();
        let unsubscribing = PendingUnsubscribes::default();
        unsubscribing.lock().extend(vec![b"left".to_vec(); 2]);
        let mut stream = Stream::Sharded(pushes, unsubscribing);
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
        assert_eq!(
            (&channel[..], &payload[..]),
            (&b"kept"[..], &b"payload"[..])
        );
        let end = stream.next().await.unwrap_err();
        assert!(end.contains("slot"), "{end}");
    }

    #[test]
    fn an_answer_to_another_question_is_the_end_too() {
        let answer = |kind| Value::Push {
            kind,
            data: vec![text("c"), Value::Int(1)],
        };
        let (expected, channel) = (PushKind::SSubscribe, Bytes::from_static(b"c"));
        assert!(confirmed(&answer(PushKind::SSubscribe), &expected, &channel).is_ok());
        let other = Bytes::from_static(b"d");
        assert!(confirmed(&answer(PushKind::SSubscribe), &expected, &other).is_err());
        for unexpected in [answer(PushKind::SUnsubscribe), text("PONG")] {
            assert!(confirmed(&unexpected, &expected, &channel).is_err());
        }
    }
}
