//! One connection of the `fred` crate. The library's own reconnecting is not used: it resends
//! commands that may have run, gives up by a policy of its own, and leaves a command that comes
//! after the end of a connection without an answer. Here, all calls end with their connection, and
//! the caller opens another one.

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
use crate::client::library::CallConnection;
use crate::client::{Answers, PubSubMode, error_codes, is_replica};
use crate::error::ConnectError;
use crate::reply::Value;

/// Boxed, because the library's futures take kilobytes each.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A connection. Dropping it closes it.
pub(super) struct Connection {
    client: Client,
    /// How long an answer may take.
    timeout: Duration,
    is_broken: AtomicBool,
    /// Held while sending.
    send_lock: Mutex<()>,
    ended: watch::Receiver<bool>,
    _driver: Driver,
}

/// The library's task that reads and writes. Aborted on drop, because it would outlive its client.
struct Driver(AbortHandle);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Connection {
    /// Connects. `timeout` limits each answer. Up to `waiting` received messages are buffered;
    /// older ones are dropped. Cancel safe.
    pub(super) async fn connect(
        options: &ConnectOptions,
        timeout: Duration,
        waiting: usize,
    ) -> Result<Self, Error> {
        let performance = PerformanceConfig {
            broadcast_channel_capacity: waiting,
            ..PerformanceConfig::default()
        };
        let config = options.config.clone();
        let connection = options.connection();
        let client = Client::new(config, Some(performance), Some(connection), None);
        // Subscribe to the event before connecting, so as not to miss it.
        let mut up = client.reconnect_rx();
        let mut task = client.connect();
        let driver = Driver(task.abort_handle());
        let timeout_message = |_| Error::new(ErrorKind::Timeout, options.timeout_message());
        let outcome = async {
            tokio::select! {
                biased;
                up = up.recv() => up.map(drop).map_err(|_| closed()),
                ended = &mut task => match ended {
                    Ok(Err(error)) => Err(error),
                    Ok(Ok(())) | Err(_) => Err(closed()),
                },
            }
        };
        lenient_timeout(options.limits.connect, outcome)
            .await
            .map_err(timeout_message)?
            .map_err(without_arguments)?;
        let (ends, ended) = watch::channel(false);
        tokio::spawn(async move {
            let end = task.await;
            tracing::debug!(?end, "a connection has ended");
            ends.send_replace(true);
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

    /// Whether the server is a read-only replica. If it does not tell, its first refusal of a write
    /// will.
    pub(super) async fn is_replica(&self, host: String) -> Result<bool, ConnectError> {
        let question = self.command(vec!["INFO".into(), "replication".into()]);
        match self.wait(question).await {
            Ok(Ok(answer)) => Ok(read(answer).is_ok_and(|info| info.text().is_ok_and(is_replica))),
            Ok(Err(error)) => Err(error_codes::broken_off(host, error.into())),
            Err(_) if self.has_ended() => {
                let source = "it was closed as soon as it was there".into();
                Err(error_codes::broken_off(host, source))
            }
            Err(_) => {
                let source = "no answer came in time".into();
                Err(ConnectError::Unreachable { host, source })
            }
        }
    }

    fn has_ended(&self) -> bool {
        *self.ended.borrow()
    }

    /// Returns when the connection has ended. Cancel safe.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut ended = self.ended.clone();
        // An error means that the connection has ended, too.
        async move { drop(ended.wait_for(|ended| *ended).await) }
    }

    /// Waits for answers until the timeout, or the end of the connection.
    pub(super) async fn wait<T>(&self, answers: impl Future<Output = T>) -> Result<T, StoreError> {
        tokio::select! {
            biased;
            answers = answers => Ok(answers),
            () = self.ended() => Err(StoreError::indeterminate("the connection was lost")),
            () = sleep(self.timeout) => Err(StoreError::indeterminate("no answer came in time")),
        }
    }

    /// Polls each call once, in order, which sends it. Nobody else can send in between. Then waits
    /// for all answers.
    async fn together<F: Future>(&self, calls: Vec<F>) -> Result<Vec<F::Output>, StoreError> {
        let calls = calls.into_iter();
        let mut calls: Vec<_> = calls.map(|call| Box::pin(maybe_done(call))).collect();
        poll_fn(|context| {
            let _alone = self.send_lock.lock();
            for call in &mut calls {
                // Answers that are ready now are kept until all are.
                let _is_ready = call.as_mut().poll(context).is_ready();
            }
            Poll::Ready(())
        })
        .await;
        let mut answers = Vec::with_capacity(calls.len());
        let answered = self.wait(async {
            for mut call in calls {
                call.as_mut().await;
                answers.extend(call.as_mut().take_output());
            }
            answers
        });
        answered
            .await
            .map_err(|error| self.handle_error((error, true)))
    }

    /// Records whether the connection must be closed, and returns the error.
    fn handle_error(&self, (error, is_broken): (StoreError, bool)) -> StoreError {
        self.is_broken.fetch_or(is_broken, Ordering::Relaxed);
        error
    }

    fn parse_answer(&self, answer: Result<Frame, Error>) -> Result<Value, StoreError> {
        let frame = answer.map_err(|error| self.handle_error(library_error(error)))?;
        match error_text(&frame) {
            Some(error) => Err(self.handle_error(server_error(&error))),
            None => read(frame),
        }
    }

    /// Sends a command when first polled. Its words are sent unchanged.
    pub(super) fn command(&self, command: Vec<Bytes>) -> Boxed<'_, Frame> {
        Box::pin(async move {
            let mut words = command.into_iter();
            let name = Str::from_inner(words.next().unwrap_or_default())
                .map_err(|_| Error::new(ErrorKind::InvalidCommand, "a command that is no text"))?;
            let command = CustomCommand::new(name, ClusterHash::Random, false);
            let words: Vec<fred::types::Value> = words.map(Into::into).collect();
            self.client.custom_raw(command, words).await
        })
    }

    /// Publishes when first polled. Messages that are published together leave in one packet; that
    /// never happens with [`command`].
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

    /// Sends the request when first polled, without waiting for the server's answer. After the end
    /// of the connection, the call never returns. See [`super::listen_connection`].
    pub(super) fn set_subscribed(&self, channel: Bytes, subscribe: bool) -> Boxed<'_, ()> {
        Box::pin(async move {
            let channel = text(channel)?;
            if subscribe {
                self.client.subscribe(channel).await
            } else {
                self.client.unsubscribe(channel).await
            }
        })
    }

    /// Unsubscribes from a sharded channel, in the same way.
    pub(super) fn unsubscribe_sharded(&self, channel: Bytes) -> Boxed<'_, ()> {
        Box::pin(async move { self.client.sunsubscribe(text(channel)?).await })
    }

    /// The messages that arrive from now on.
    pub(super) fn messages(&self) -> broadcast::Receiver<Message> {
        self.client.message_rx()
    }
}

impl CallConnection for Connection {
    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed) || self.has_ended()
    }

    async fn eval(&self, words: Vec<Bytes>) -> Result<Option<Value>, StoreError> {
        let answer = self.together(vec![self.command(words)]).await?.pop();
        let answer = answer.ok_or_else(|| StoreError::unreadable("nothing"))?;
        match answer.as_ref().ok().and_then(error_text) {
            Some(error) if code_of(&error) == "NOSCRIPT" => Ok(None),
            Some(_) | None => self.parse_answer(answer).map(Some),
        }
    }

    async fn publish(&self, mode: PubSubMode, batch: Vec<(Bytes, Bytes)>) -> Answers<()> {
        let calls = batch.into_iter();
        let calls = calls.map(|(channel, payload)| self.publish_one(mode, channel, payload));
        let answers = self.together(calls.collect()).await?.into_iter();
        let handle_error = |error| self.handle_error(library_error(error));
        Ok(answers.map(|answer| answer.map_err(handle_error)).collect())
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> Answers<Value> {
        let calls = commands.into_iter().map(|words| self.command(words));
        let answers = self.together(calls.collect()).await?.into_iter();
        Ok(answers.map(|answer| self.parse_answer(answer)).collect())
    }
}

/// Removes the arguments of an unknown command from an error.
fn without_arguments(error: Error) -> Error {
    match error_codes::before_arguments(error.details()) {
        Some(said) => Error::new(error.kind().clone(), said.to_owned()),
        None => error,
    }
}

fn text(channel: Bytes) -> Result<Str, Error> {
    Str::from_inner(channel)
        .map_err(|_| Error::new(ErrorKind::InvalidArgument, "CHANNEL is no text"))
}

fn closed() -> Error {
    Error::new(ErrorKind::IO, "the connection was closed")
}
