//! A single `fred` connection.
//!
//! `fred`'s own reconnect logic is disabled because it resends commands that may already have run,
//! applies its own retry limit, and never completes commands sent after a disconnect. Instead,
//! pending calls fail when the connection closes, and the caller opens a new connection.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError, lenient_timeout};
use fred::bytes_utils::Str;
use fred::clients::Client;
use fred::error::{Error, ErrorKind};
use fred::interfaces::{ClientLike as _, EventInterface as _, PubsubInterface as _};
use fred::types::config::PerformanceConfig;
use fred::types::{ClusterHash, CustomCommand, Message, Resp3Frame as Frame};
use futures_util::future::maybe_done;
use tokio::sync::{broadcast, watch};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::connect_options::ConnectOptions;
use super::value::{code_of, error_text, library_error, read, server_error};
use crate::client::error_codes::ClassifiedError;
use crate::client::library::CallConnection;
use crate::client::{PipelineResults, PubSubMode, error_codes, is_replica};
use crate::error::ConnectError;
use crate::reply::Value;

/// Boxed because `fred`'s futures are several kilobytes each.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A connection, which is closed on drop.
pub(super) struct Connection {
    client: Client,
    /// The response timeout.
    timeout: Duration,
    is_broken: AtomicBool,
    /// Held while sending a batch, so that commands from different batches aren't interleaved.
    send_lock: Mutex<()>,
    ended: watch::Receiver<bool>,
    _driver: Driver,
}

/// Aborts `fred`'s I/O task on drop. The task would otherwise outlive the client.
struct Driver(AbortHandle);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Connection {
    /// Connects with the given response timeout. Buffers up to `capacity` pub/sub messages,
    /// dropping the oldest on overflow. Cancel safe.
    pub(super) async fn connect(
        options: &ConnectOptions,
        timeout: Duration,
        capacity: usize,
    ) -> Result<Self, Error> {
        let performance = PerformanceConfig {
            broadcast_channel_capacity: capacity,
            ..PerformanceConfig::default()
        };
        let config = options.config.clone();
        let connection = options.connection();
        let client = Client::new(config, Some(performance), Some(connection), None);

        // Subscribe first, so that we don't miss the connect event.
        let mut connected = client.reconnect_rx();
        let mut task = client.connect();
        let driver = Driver(task.abort_handle());
        let outcome = async {
            tokio::select! {
                biased;
                event = connected.recv() => event.map(drop).map_err(|_| closed()),
                ended = &mut task => match ended {
                    Ok(Err(error)) => Err(error),
                    Ok(Ok(())) | Err(_) => Err(closed()),
                },
            }
        };
        lenient_timeout(options.limits.connect, outcome)
            .await
            .map_err(|_| Error::new(ErrorKind::Timeout, options.timeout_message()))?
            .map_err(without_arguments)?;

        let (ended_sender, ended) = watch::channel(false);
        tokio::spawn(async move {
            let end = task.await;
            tracing::debug!(?end, "connection closed");
            ended_sender.send_replace(true);
        });
        Ok(Self {
            client,
            timeout,
            is_broken: AtomicBool::new(false),
            send_lock: Mutex::default(),
            ended,
            _driver: driver,
        })
    }

    /// Returns whether the server is a replica. A server that rejects `INFO` is assumed to be a
    /// primary. If that assumption is wrong, the first write fails with `READONLY`.
    pub(super) async fn is_replica(&self, host: String) -> Result<bool, ConnectError> {
        let command = self.command(vec!["INFO".into(), "replication".into()]);
        match self.wait(command).await {
            Ok(Ok(reply)) => Ok(read(reply).is_ok_and(|info| info.text().is_ok_and(is_replica))),
            Ok(Err(error)) => Err(error_codes::closed_by_peer(host, error.into())),
            Err(_) if self.has_ended() => {
                Err(error_codes::closed_by_peer(host, "no reply to the first command".into()))
            }
            Err(_) => Err(ConnectError::Unreachable { host, source: "timed out".into() }),
        }
    }

    fn has_ended(&self) -> bool {
        *self.ended.borrow()
    }

    /// Waits for the connection to close. Cancel safe.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut ended = self.ended.clone();
        // A dropped sender also means that the connection is closed.
        async move { drop(ended.wait_for(|ended| *ended).await) }
    }

    /// Waits for replies, failing on timeout or disconnect.
    pub(super) async fn wait<T>(&self, results: impl Future<Output = T>) -> Result<T, StoreError> {
        tokio::select! {
            biased;
            results = results => Ok(results),
            () = self.ended() => Err(StoreError::indeterminate("connection lost")),
            () = sleep(self.timeout) => Err(StoreError::indeterminate("timed out")),
        }
    }

    /// Sends the calls back to back by polling each once under the send lock, then waits for all
    /// replies.
    async fn send_batch<F: Future>(&self, calls: Vec<F>) -> Result<Vec<F::Output>, StoreError> {
        let mut calls: Vec<_> = calls.into_iter().map(|call| Box::pin(maybe_done(call))).collect();
        poll_fn(|context| {
            let _guard = self.send_lock.lock();
            for call in &mut calls {
                // `maybe_done` stores any result that is already available.
                let _is_ready = call.as_mut().poll(context).is_ready();
            }
            Poll::Ready(())
        })
        .await;

        let mut results = Vec::with_capacity(calls.len());
        let completed = async {
            for mut call in calls {
                call.as_mut().await;
                results.extend(call.as_mut().take_output());
            }
            results
        };
        self.wait(completed)
            .await
            .map_err(|error| self.handle_error(ClassifiedError { error, is_broken: true }))
    }

    /// Records whether the connection must be closed, and returns the error.
    fn handle_error(&self, ClassifiedError { error, is_broken }: ClassifiedError) -> StoreError {
        self.is_broken.fetch_or(is_broken, Ordering::Relaxed);
        error
    }

    fn parse_reply(&self, reply: Result<Frame, Error>) -> Result<Value, StoreError> {
        let frame = reply.map_err(|error| self.handle_error(library_error(error)))?;
        match error_text(&frame) {
            Some(error) => Err(self.handle_error(server_error(&error))),
            None => read(frame),
        }
    }

    /// Sends a raw command when first polled.
    pub(super) fn command(&self, command: Vec<Bytes>) -> Boxed<'_, Frame> {
        Box::pin(async move {
            let mut words = command.into_iter();
            let name = Str::from_inner(words.next().unwrap_or_default())
                .map_err(|_| Error::new(ErrorKind::InvalidCommand, "command name is not UTF-8"))?;
            let is_blocking = false;
            let command = CustomCommand::new(name, ClusterHash::Random, is_blocking);
            let words: Vec<fred::types::Value> = words.map(Into::into).collect();
            self.client.custom_raw(command, words).await
        })
    }

    /// Publishes when first polled. Unlike [`command`], this lets `fred` batch several messages
    /// into one write.
    ///
    /// [`command`]: Self::command
    fn publish_one(&self, mode: PubSubMode, channel: Bytes, payload: Bytes) -> Boxed<'_, ()> {
        Box::pin(async move {
            let channel = text(channel)?;
            match mode {
                PubSubMode::Plain => self.client.publish(channel, payload).await,
                PubSubMode::Sharded => self.client.spublish(channel, payload).await,
            }
        })
    }

    /// Sends the request when first polled, without waiting for a reply. Never completes if the
    /// connection is closed. See [`super::listen_connection`].
    pub(super) fn set_subscribed(&self, channels: Vec<Bytes>, subscribe: bool) -> Boxed<'_, ()> {
        Box::pin(async move {
            let channels = channels.into_iter().map(text).collect::<Result<Vec<_>, _>>()?;
            if subscribe {
                self.client.subscribe(channels).await
            } else {
                self.client.unsubscribe(channels).await
            }
        })
    }

    /// Like [`Self::set_subscribed`], but sends `SUNSUBSCRIBE`.
    pub(super) fn unsubscribe_sharded(&self, channel: Bytes) -> Boxed<'_, ()> {
        Box::pin(async move { self.client.sunsubscribe(text(channel)?).await })
    }

    /// Returns a receiver for messages that arrive after this call.
    pub(super) fn messages(&self) -> broadcast::Receiver<Message> {
        self.client.message_rx()
    }
}

impl CallConnection for Connection {
    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed) || self.has_ended()
    }

    async fn eval(&self, words: Vec<Bytes>) -> Result<Option<Value>, StoreError> {
        let mut replies = self.send_batch(vec![self.command(words)]).await?;
        let reply = replies.pop().ok_or_else(|| StoreError::unreadable("empty reply"))?;
        match reply.as_ref().ok().and_then(error_text) {
            Some(error) if code_of(&error) == "NOSCRIPT" => Ok(None),
            Some(_) | None => self.parse_reply(reply).map(Some),
        }
    }

    async fn publish(&self, mode: PubSubMode, batch: Vec<(Bytes, Bytes)>) -> PipelineResults<()> {
        let calls: Vec<_> = batch
            .into_iter()
            .map(|(channel, payload)| self.publish_one(mode, channel, payload))
            .collect();
        let replies = self.send_batch(calls).await?;
        Ok(replies
            .into_iter()
            .map(|reply| reply.map_err(|error| self.handle_error(library_error(error))))
            .collect())
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        let calls: Vec<_> = commands.into_iter().map(|words| self.command(words)).collect();
        let replies = self.send_batch(calls).await?;
        Ok(replies.into_iter().map(|reply| self.parse_reply(reply)).collect())
    }
}

/// Strips the echoed arguments from an "unknown command" error.
fn without_arguments(error: Error) -> Error {
    match error_codes::before_arguments(error.details()) {
        Some(message) => Error::new(error.kind().clone(), message.to_owned()),
        None => error,
    }
}

/// Converts a channel name to a string. The error message starts with an uppercase code so that
/// `library_error` treats it as a rejection.
fn text(channel: Bytes) -> Result<Str, Error> {
    Str::from_inner(channel)
        .map_err(|_| Error::new(ErrorKind::InvalidArgument, "CHANNEL name is not UTF-8"))
}

fn closed() -> Error {
    Error::new(ErrorKind::IO, "connection closed")
}
