//! A connection that receives messages: the half that subscribes, and the messages.
//!
//! The library considers a subscription complete as soon as it is written, and drops the server's
//! answer. If the server refuses it while another command is under way, the library takes the
//! refusal for the answer to that command. So each request is sent together with a numbered `PING`.
//! Its echo proves that the server has handled the request; an error in its place is the refusal.
//! In that case the echo is still to come, so echoes with lower numbers are skipped. A refusal that
//! is lost nevertheless shows when the channels are counted.
//!
//! For sharded channels, only `SUNSUBSCRIBE` has no answer; if the server refuses it because the
//! slot has moved, the connection ends. When a slot moves, the server drops its channels by itself,
//! and the library does not report that. So the server is asked for the number of channels that it
//! serves.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use fred::types::{Message, Resp3Frame as Frame, Value};
use tokio::sync::broadcast::{self, error::RecvError};

use super::connect_options::{ConnectOptions, connect_error};
use super::connection::Connection;
use super::value::{error_text, read, server_error};
use crate::client::library::{MessageStream, PROBE_INTERVAL, SubscribeError, SubscriptionSink};
use crate::client::{EventSender, ListenEvent, PubSubMode};
use crate::error::ConnectError;
use crate::store_error::{Redirect, is_denied};

/// How long it may take to notice that the server has dropped a sharded channel.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How many messages the library buffers. They are taken as soon as they come, and the library
/// allocates the whole buffer in advance.
const MAX_BUFFERED: usize = 1_024;

/// The half that subscribes. It handles one request at a time.
pub(super) struct Sink {
    connection: Arc<Connection>,
    mode: PubSubMode,
    /// The number of the last `PING`.
    last_ping: u64,
}

/// The half that receives.
pub(super) struct Stream {
    connection: Arc<Connection>,
    messages: broadcast::Receiver<Message>,
}

pub(super) async fn connect(
    options: &ConnectOptions,
    mode: PubSubMode,
) -> Result<(Sink, Stream), ConnectError> {
    let opened = Connection::connect(options, options.limits.connect, MAX_BUFFERED).await;
    let connection = Arc::new(opened.map_err(|error| connect_error(&options.host, error))?);
    let stream = Stream {
        connection: connection.clone(),
        messages: connection.messages(),
    };
    let sink = Sink {
        connection,
        mode,
        last_ping: 0,
    };
    Ok((sink, stream))
}

impl MessageStream for Stream {
    async fn forward(&mut self, to: &EventSender) -> Result<(), StoreError> {
        let received = tokio::select! {
            biased;
            received = self.messages.recv() => received,
            // The last message may have arrived since the first branch was polled.
            () = self.connection.ended() => if self.messages.is_empty() {
                Err(RecvError::Closed)
            } else {
                self.messages.recv().await
            },
        };
        match received {
            Ok(message) => {
                let payload = match message.value {
                    Value::Bytes(bytes) => bytes,
                    Value::String(text) => text.into_inner(),
                    // Payloads are always byte strings.
                    _ => return Ok(()),
                };
                let channel = message.channel.into_inner();
                to.send(ListenEvent::Message { channel, payload });
            }
            Err(RecvError::Lagged(_)) => to.report_overflow(),
            Err(RecvError::Closed) => {
                return Err(StoreError::unavailable("the connection was closed"));
            }
        }
        Ok(())
    }
}

impl SubscriptionSink for Sink {
    /// For a plain channel, any error but a denial means the end of the connection.
    async fn set_subscribed(
        &mut self,
        channel: &Bytes,
        subscribe: bool,
    ) -> Result<(), SubscribeError> {
        let ended = self.connection.ended();
        // Boxed, because the library's futures are large.
        let done = Box::pin(async {
            match (self.mode, subscribe) {
                (PubSubMode::Plain, _) => self.set_plain(channel, subscribe).await,
                (PubSubMode::Sharded, true) => self.subscribe_sharded(channel).await,
                (PubSubMode::Sharded, false) => self.unsubscribe_sharded(channel).await,
            }
        });
        let done = tokio::select! {
            biased;
            done = done => done,
            () = ended => Err(StoreError::unavailable("the listening connection was lost")),
        };
        let is_redirected = Redirect::of(&done).is_some();
        done.map_err(|error| {
            let is_answer = is_redirected || error.kind() == ErrorKind::Rejected;
            if is_denied(&error) || (is_answer && self.mode == PubSubMode::Sharded) {
                SubscribeError::Refused(error)
            } else {
                SubscribeError::Broken(error)
            }
        })
    }

    /// A denial is an answer, too.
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
    async fn set_plain(&mut self, channel: &Bytes, subscribe: bool) -> Result<(), StoreError> {
        // Send the request first and the `PING` second, with nothing between them.
        let (wished, confirmed) = tokio::join!(
            biased;
            self.connection.set_subscribed(channel.clone(), subscribe),
            confirm(&self.connection, &mut self.last_ping),
        );
        wished.map_err(StoreError::unavailable)?;
        confirmed
    }

    async fn subscribe_sharded(&mut self, channel: &Bytes) -> Result<(), StoreError> {
        let answer = command(&self.connection, vec!["SSUBSCRIBE".into(), channel.clone()]).await?;
        if let Some(error) = error_text(&answer) {
            return Err(server_error(&error).0);
        }
        match &answer {
            Frame::Push { data, .. }
                if data.get(1).is_some_and(|told| is_channel(told, channel)) =>
            {
                Ok(())
            }
            other => Err(StoreError::unavailable(format!(
                "the server confirmed something else: {other:?}"
            ))),
        }
    }

    async fn unsubscribe_sharded(&mut self, channel: &Bytes) -> Result<(), StoreError> {
        let lost = |why: String| StoreError::unavailable(why);
        let left = self.connection.unsubscribe_sharded(channel.clone()).await;
        left.map_err(|error| lost(error.to_string()))?;
        let done = confirm(&self.connection, &mut self.last_ping).await;
        done.map_err(|refused| lost(refused.to_string()))
    }

    /// Checks how many channels the server serves. Redis before 7.0.3 does not report the number of
    /// sharded ones: there, a slot that leaves and returns between two refreshes of the slot map
    /// goes unnoticed.
    async fn check_count(&self, channels: usize) -> Result<(), StoreError> {
        let answer = command(&self.connection, vec!["CLIENT".into(), "INFO".into()]).await?;
        if error_text(&answer).is_none()
            && let Some(count) = parse_count(read(answer)?.text()?, self.mode)
            && count != channels
        {
            return Err(StoreError::unavailable(
                "the server does not send what comes on a channel: another one may have its slot now",
            ));
        }
        Ok(())
    }
}

/// Returns when the server has handled all earlier requests.
async fn confirm(connection: &Connection, last_ping: &mut u64) -> Result<(), StoreError> {
    let since = *last_ping + 1;
    loop {
        *last_ping += 1;
        let words = vec!["PING".into(), last_ping.to_string().into()];
        let answer = command(connection, words).await?;
        if read(answer)?.number()? >= since {
            return Ok(());
        }
    }
}

async fn command(connection: &Connection, words: Vec<Bytes>) -> Result<Frame, StoreError> {
    let answer = connection.wait(connection.command(words)).await;
    let lost = || StoreError::unavailable("the listening connection was lost");
    answer.map_err(|_| lost())?.map_err(|_| lost())
}

fn parse_count(info: &str, mode: PubSubMode) -> Option<usize> {
    let name = match mode {
        PubSubMode::Plain => "sub=",
        PubSubMode::Sharded => "ssub=",
    };
    let mut fields = info.split_whitespace();
    let count = fields.find_map(|field| field.strip_prefix(name));
    count?.parse().ok()
}

fn is_channel(told: &Frame, channel: &Bytes) -> bool {
    matches!(told, Frame::BlobString { data, .. } if data == channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_of_channels_is_read_where_it_is_told() {
        let told =
            "id=5 addr=127.0.0.1:3 flags=N db=0 sub=0 psub=0 ssub=12 multi=-1 cmd=client|info";
        assert_eq!(parse_count(told, PubSubMode::Sharded), Some(12));
        assert_eq!(parse_count(told, PubSubMode::Plain), Some(0));
        assert_eq!(
            parse_count("id=5 sub=0 psub=0 multi=-1", PubSubMode::Sharded),
            None
        );
    }
}
