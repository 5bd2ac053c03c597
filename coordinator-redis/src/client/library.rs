//! The traits each client library adapter implements. They cover individual connections only.
//! Sharing, reconnecting, script loading and resubscribing are handled by the layers above.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use super::secrets::Secrets;
use super::{EventSender, PipelineResults, PubSubMode, ServerKind};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::reply::Value;

/// How often to probe a subscriber connection. Without probes, a listener can't distinguish an idle
/// channel from a dead peer (U5).
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Timeouts and queue capacity from the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) connect: Duration,
    pub(super) response: Duration,
    pub(super) listen_bytes: usize,
}

impl From<&RedisConfig> for Limits {
    fn from(config: &RedisConfig) -> Self {
        Self {
            connect: config.connect_timeout,
            response: config.response_timeout,
            listen_bytes: config.listen_bytes,
        }
    }
}

/// Opens connections to one server.
pub(super) trait Connector: Clone + Send + Sync + 'static {
    type Connection: CallConnection;
    type Sink: SubscriptionSink;
    type Stream: MessageStream;

    /// Returns the server's address, for logs and errors.
    fn address(&self) -> String;

    fn limits(&self) -> Limits;

    /// Returns a copy that connects with `secrets`.
    fn with_secrets(&self, secrets: Secrets) -> Result<Self, ConnectError>;

    /// Opens a command connection. Fails if a primary is expected but the server is a replica.
    fn connect(
        &self,
        kind: ServerKind,
    ) -> impl Future<Output = Result<Self::Connection, ConnectError>> + Send;

    /// Opens a subscriber connection.
    fn listen(
        &self,
        mode: PubSubMode,
    ) -> impl Future<Output = Result<(Self::Sink, Self::Stream), ConnectError>> + Send;
}

/// A multiplexed command connection, which is closed on drop.
pub(super) trait CallConnection: Send + Sync + 'static {
    /// Returns whether the connection has failed or its server has been demoted.
    fn is_broken(&self) -> bool;

    /// Sends `EVAL` or `EVALSHA`. Returns `None` on `NOSCRIPT`, in which case nothing was executed.
    fn eval(
        &self,
        words: Vec<Bytes>,
    ) -> impl Future<Output = Result<Option<Value>, StoreError>> + Send;

    /// Publishes `(channel, payload)` pairs in order, without interleaving other commands.
    fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> impl Future<Output = PipelineResults<()>> + Send;

    /// Sends commands in order, without interleaving others.
    fn pipeline(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> impl Future<Output = PipelineResults<Value>> + Send;
}

/// The sending half of a subscriber connection. The caller applies timeouts.
pub(super) trait SubscriptionSink: Send {
    /// Subscribes or unsubscribes, and waits for the server's confirmation. `channels` must not be
    /// empty. If the server refuses one channel, the others may or may not have changed.
    fn set_subscribed(
        &mut self,
        channels: &[Bytes],
        subscribe: bool,
    ) -> impl Future<Output = Result<(), SubscribeError>> + Send;

    /// Checks that the connection is alive. `channels` is the expected subscription count.
    fn probe(&mut self, channels: usize) -> impl Future<Output = Result<(), StoreError>> + Send;

    fn probe_interval(&self) -> Duration {
        PROBE_INTERVAL
    }

    /// Returns whether a single rejected channel can make the library close the connection.
    fn may_close_on_refusal(&self) -> bool {
        false
    }
}

/// The receiving half of a subscriber connection.
pub(super) trait MessageStream: Send {
    /// Forwards the next message. Fails once the connection is closed and drained. Cancel safe.
    fn forward(
        &mut self,
        events: &EventSender,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Why a subscription failed.
#[derive(Clone)]
pub(super) enum SubscribeError {
    /// The user lacks permission, or the sharded channel belongs to another node. The connection is
    /// still usable.
    Refused(StoreError),
    /// The connection is no longer usable.
    Broken(StoreError),
}
