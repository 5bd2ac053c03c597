//! A `fred` subscriber connection, split into a sink and a stream.
//!
//! `fred` treats a subscription as complete once the request is written, and discards the reply. If
//! the server rejects the request, `fred` attributes the error to whichever command is in flight.
//! We therefore follow each request with a numbered `PING`: an echo confirms the request, and an
//! error means it was rejected. After an error the echo still arrives, so stale numbers are
//! skipped. If a rejection is missed anyway, the periodic subscription count catches it.
//!
//! With sharded channels, only the reply to `SUNSUBSCRIBE` is discarded. If that command is
//! rejected because the slot has moved, we close the connection. The server also drops
//! subscriptions when their slot moves, and `fred` doesn't report that, so we poll the subscription
//! count.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use fred::types::{Resp3Frame as Frame, Value};

use super::connect_options::{ConnectOptions, connect_error};
use super::connection::Connection;
use super::messages::{Messages, drain};
use super::value::{error_text, read, server_error};
use crate::client::library::{MessageStream, PROBE_INTERVAL, SubscribeError, SubscriptionSink};
use crate::client::{EventSender, ListenEvent, PubSubMode};
use crate::error::ConnectError;
use crate::store_error::{Redirect, is_denied};

/// How often to check whether the server has dropped a sharded subscription.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Capacity of `fred`'s message buffer. It is kept small because it is preallocated and drained
/// continuously.
const MAX_BUFFERED: usize = 1_024;

/// The sending half. Handles one request at a time.
pub(super) struct Sink {
    connection: Arc<Connection>,
    mode: PubSubMode,
    /// The sequence number sent with the last `PING`.
    last_ping: u64,
}

/// The receiving half.
pub(super) struct Stream {
    connection: Arc<Connection>,
    messages: Messages,
}

pub(super) async fn connect(
    options: &ConnectOptions,
    mode: PubSubMode,
) -> Result<(Sink, Stream), ConnectError> {
    let connection = Connection::connect(options, options.limits.connect, MAX_BUFFERED)
        .await
        .map(Arc::new)
        .map_err(|error| connect_error(&options.host, error))?;
    let stream = Stream { connection: connection.clone(), messages: drain(connection.messages()) };
    let sink = Sink { connection, mode, last_ping: 0 };
    Ok((sink, stream))
}

impl MessageStream for Stream {
    async fn forward(&mut self, events: &EventSender) -> Result<(), StoreError> {
        let received = tokio::select! {
            biased;
            received = self.messages.recv() => received,
            // The last message may have arrived since the first branch was polled.
            () = self.connection.ended() => if self.messages.is_empty() {
                None
            } else {
                self.messages.recv().await
            },
        };
        let first = received.ok_or_else(|| StoreError::unavailable("connection closed"))?;

        // Only `events` has a size limit. Awaiting each message would move fewer per turn than
        // `fred` parses, so the backlog could grow forever.
        let backlog = (0..self.messages.len()).map_while(|_| self.messages.try_recv().ok());
        for message in std::iter::once(first).chain(backlog) {
            let Some(message) = message else {
                events.report_overflow();
                continue;
            };
            let payload = match message.value {
                Value::Bytes(bytes) => bytes,
                Value::String(text) => text.into_inner(),
                // Payloads are always byte strings.
                _ => continue,
            };
            let channel = message.channel.into_inner();
            events.send(ListenEvent::Message { channel, payload });
        }
        Ok(())
    }
}

impl SubscriptionSink for Sink {
    /// For plain channels, any error other than an ACL denial breaks the connection.
    async fn set_subscribed(
        &mut self,
        channels: &[Bytes],
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        let ended = self.connection.ended();
        // Boxed because `fred`'s futures are large.
        let request = Box::pin(async {
            if self.mode == PubSubMode::Plain {
                return self.set_plain(channels, subscribe).await;
            }
            for channel in channels {
                if subscribe {
                    self.subscribe_sharded(channel).await?;
                } else {
                    self.unsubscribe_sharded(channel).await?;
                }
            }
            Ok(())
        });
        let result = tokio::select! {
            biased;
            result = request => result,
            () = ended => Err(StoreError::unavailable("subscriber connection lost")),
        };

        let is_redirected = Redirect::of(&result).is_some();
        result.map_err(|error| {
            let is_error_reply = is_redirected || error.kind() == ErrorKind::Rejected;
            let is_sharded_refusal = is_error_reply && self.mode == PubSubMode::Sharded;
            if is_denied(&error) || is_sharded_refusal {
                SubscribeError::Refused(error)
            } else {
                SubscribeError::Broken(error)
            }
        })
    }

    /// An ACL error still proves that the connection is alive.
    async fn probe(&mut self, channels: usize) -> Result<(), StoreError> {
        if self.mode == PubSubMode::Plain {
            match confirm(&self.connection, &mut self.last_ping).await {
                Err(error) if is_denied(&error) => return Ok(()),
                confirmed => confirmed?,
            }
        }
        self.check_count(channels).await
    }

    fn probe_interval(&self) -> Duration {
        match self.mode {
            PubSubMode::Plain => PROBE_INTERVAL,
            PubSubMode::Sharded => COUNT_INTERVAL,
        }
    }

    fn may_close_on_refusal(&self) -> bool {
        self.mode == PubSubMode::Sharded
    }
}

impl Sink {
    async fn set_plain(&mut self, channels: &[Bytes], subscribe: bool) -> Result<(), StoreError> {
        // The `PING` must immediately follow the request.
        let (sent, confirmed) = tokio::join!(
            biased;
            self.connection.set_subscribed(channels.to_vec(), subscribe),
            confirm(&self.connection, &mut self.last_ping),
        );
        sent.map_err(StoreError::unavailable)?;
        confirmed
    }

    async fn subscribe_sharded(&mut self, channel: &Bytes) -> Result<(), StoreError> {
        let reply = command(&self.connection, vec!["SSUBSCRIBE".into(), channel.clone()]).await?;
        if let Some(error) = error_text(&reply) {
            return Err(server_error(&error).error);
        }
        match &reply {
            Frame::Push { data, .. }
                if data.get(1).is_some_and(|frame| is_channel(frame, channel)) =>
            {
                Ok(())
            }
            other => {
                Err(StoreError::unavailable(format!("unexpected reply to SSUBSCRIBE: {other:?}")))
            }
        }
    }

    async fn unsubscribe_sharded(&mut self, channel: &Bytes) -> Result<(), StoreError> {
        self.connection
            .unsubscribe_sharded(channel.clone())
            .await
            .map_err(|error| StoreError::unavailable(error.to_string()))?;
        confirm(&self.connection, &mut self.last_ping)
            .await
            .map_err(|error| StoreError::unavailable(error.to_string()))
    }

    /// Compares the server's subscription count with ours. Redis before 7.0.3 doesn't report
    /// sharded subscriptions, so a slot that moves away and back between two slot map refreshes
    /// goes unnoticed.
    async fn check_count(&self, channels: usize) -> Result<(), StoreError> {
        let reply = command(&self.connection, vec!["CLIENT".into(), "INFO".into()]).await?;
        if error_text(&reply).is_some() {
            return Ok(());
        }
        let count = parse_count(read(reply)?.text()?, self.mode);
        if count.is_some_and(|count| count != channels) {
            return Err(StoreError::unavailable(
                "the server dropped a subscription; its slot may have moved",
            ));
        }
        Ok(())
    }
}

/// Waits until the server has processed all earlier requests.
async fn confirm(connection: &Connection, last_ping: &mut u64) -> Result<(), StoreError> {
    let first_ping = *last_ping + 1;
    loop {
        *last_ping += 1;
        let words = vec!["PING".into(), last_ping.to_string().into()];
        let reply = command(connection, words).await?;
        if read(reply)?.number()? >= first_ping {
            return Ok(());
        }
    }
}

async fn command(connection: &Connection, words: Vec<Bytes>) -> Result<Frame, StoreError> {
    match connection.wait(connection.command(words)).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(_)) | Err(_) => Err(StoreError::unavailable("subscriber connection lost")),
    }
}

fn parse_count(info: &str, mode: PubSubMode) -> Option<usize> {
    let name = match mode {
        PubSubMode::Plain => "sub=",
        PubSubMode::Sharded => "ssub=",
    };
    info.split_whitespace().find_map(|field| field.strip_prefix(name))?.parse().ok()
}

fn is_channel(frame: &Frame, channel: &Bytes) -> bool {
    matches!(frame, Frame::BlobString { data, .. } if data == channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subscription_count_is_parsed_if_present() {
        let info =
            "id=5 addr=127.0.0.1:3 flags=N db=0 sub=0 psub=0 ssub=12 multi=-1 cmd=client|info";
        assert_eq!(parse_count(info, PubSubMode::Sharded), Some(12));
        assert_eq!(parse_count(info, PubSubMode::Plain), Some(0));
        assert_eq!(parse_count("id=5 sub=0 psub=0 multi=-1", PubSubMode::Sharded), None);
    }
}
