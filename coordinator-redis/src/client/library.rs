//! The traits that a client library implements. They cover single connections only: sharing,
//! reconnecting, loading scripts and restoring subscriptions are implemented once, above them.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use super::secrets::Secrets;
use super::{Answers, EventSender, PubSubMode, ServerKind};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::reply::Value;

/// Without probes, a listener cannot tell silence from a dead peer (U5).
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Timeouts, and the size of a listener's queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) connect: Duration,
    pub(super) answer: Duration,
    pub(super) listen_bytes: usize,
}

impl From<&RedisConfig> for Limits {
    fn from(config: &RedisConfig) -> Self {
        Self {
            connect: config.connect_timeout,
            answer: config.response_timeout,
            listen_bytes: config.listen_bytes,
        }
    }
}

/// Opens connections to one server.
pub(super) trait Connector: Clone + Send + Sync + 'static {
    type Connection: CallConnection;
    type Sink: SubscriptionSink;
    type Stream: MessageStream;

    /// The server's address, for logs and errors.
    fn address(&self) -> String;

    fn limits(&self) -> Limits;

    /// A copy that connects with these secrets.
    fn with_secrets(&self, secrets: Secrets) -> Result<Self, ConnectError>;

    /// Opens a connection for calls. Fails if a primary is expected and the server is a replica.
    fn connect(
        &self,
        kind: ServerKind,
    ) -> impl Future<Output = Result<Self::Connection, ConnectError>> + Send;

    /// Opens a connection that receives messages.
    fn listen(
        &self,
        mode: PubSubMode,
    ) -> impl Future<Output = Result<(Self::Sink, Self::Stream), ConnectError>> + Send;
}

/// A connection that many calls use at once. Dropping it closes it.
pub(super) trait CallConnection: Send + Sync {
    /// Whether the connection has failed, or leads to a server that is no longer the primary.
    fn is_broken(&self) -> bool;

    /// Sends an `EVAL` or `EVALSHA` command. `None`: the server does not know the script, and the
    /// call had no effect.
    fn eval(
        &self,
        words: Vec<Bytes>,
    ) -> impl Future<Output = Result<Option<Value>, StoreError>> + Send;

    /// Publishes (channel, payload) pairs in order, with nothing between them.
    fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> impl Future<Output = Answers<()>> + Send;

    /// Sends commands in order, with nothing between them.
    fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> impl Future<Output = Answers<Value>> + Send;
}

/// The half of a listening connection that sends requests. The caller limits their time.
pub(super) trait SubscriptionSink: Send {
    /// Subscribes or unsubscribes. Returns when the server has confirmed that.
    fn set_subscribed(
        &mut self,
        channel: &Bytes,
        subscribe: bool,
    ) -> impl Future<Output = Result<(), SubscribeError>> + Send;

    /// Fails if the connection no longer works. `channels` is the number of channels that should be
    /// subscribed.
    fn probe(&mut self, channels: usize) -> impl Future<Output = Result<(), StoreError>> + Send;

    fn probe_interval(&self) -> Duration {
        PROBE_INTERVAL
    }

    /// Whether the library may close the connection because the server refuses one channel.
    fn may_close_on_refusal(&self) -> bool {
        false
    }
}

/// The half of a listening connection that receives messages.
pub(super) trait MessageStream: Send {
    /// Waits for a message, and forwards it. Fails when the connection has ended and all of its
    /// messages are forwarded. Cancel safe.
    fn forward(&mut self, to: &EventSender) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Why a subscription failed.
pub(super) enum SubscribeError {
    /// The user lacks the right, or the server does not serve this sharded channel. The connection
    /// still works.
    Refused(StoreError),
    /// The connection no longer works.
    Broken(StoreError),
}
