//! The interface between the rest of the crate and the client libraries.
//!
//! A client library provides connections: see [`library`]. The [`Client`] of one server, and how
//! several servers work together (a primary and its replicas, a cluster), are implemented once for
//! all libraries.

mod cluster;
mod dialer;
mod error_codes;
mod event_queue;
#[cfg(feature = "client-fred")]
mod fred;
mod gather;
mod library;
mod listener_command;
mod listener_task;
mod login_backoff;
mod primary;
mod pubsub;
mod redis;
mod refresher;
mod secrets;
mod sentinel;
mod server;
mod store_client;
mod subscription_router;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "tls")]
mod tls;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::config::{ClientKind, RedisConfig};
use crate::endpoint::{Endpoint, Host, Login, Topology};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;

pub(crate) use dialer::DialContext;
pub(crate) use event_queue::{EventReceiver, EventSender, event_queue};
pub(crate) use listener_command::{Confirmation, SubscriptionControl, has_failed};
pub(crate) use pubsub::{PubSubMode, PubSubModeReceiver};
pub(crate) use store_client::StoreClient;

/// The factory for the configured client library.
#[cfg_attr(
    all(feature = "client-fred", feature = "tls"),
    allow(clippy::unnecessary_wraps, reason = "a client may be left out")
)]
pub(crate) fn factory(
    endpoint: &Endpoint,
    config: &RedisConfig,
) -> Result<Arc<dyn ClientFactory>, ConnectError> {
    #[cfg(not(feature = "tls"))]
    if endpoint.tls.is_some() {
        return Err(ConnectError::MissingFeature {
            wanted: "rediss://",
            feature: "tls",
        });
    }
    match config.client {
        ClientKind::Redis => Ok(Arc::new(redis::RedisClientFactory::new(endpoint, config))),
        #[cfg(feature = "client-fred")]
        ClientKind::Fred => Ok(Arc::new(FredClientFactory::new(endpoint, config))),
        #[cfg(not(feature = "client-fred"))]
        ClientKind::Fred => Err(ConnectError::MissingFeature {
            wanted: "client=fred",
            feature: "client-fred",
        }),
    }
}

#[cfg(feature = "client-fred")]
pub(crate) use fred::FredClientFactory;
pub(crate) use redis::from_application;

/// Makes clients, each of one server.
pub(crate) trait ClientFactory: Send + Sync {
    /// A client of the server at this address. It connects on first use, and reconnects when
    /// necessary.
    fn client(&self, at: &Host, kind: ServerKind) -> Result<Arc<dyn Client>, ConnectError>;
}

/// The kind of server that is expected at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// A server that accepts writes. Each new connection checks its role.
    Primary,
    /// A cluster node.
    Node,
    /// A Sentinel, which has its own password and no databases.
    Sentinel,
}

impl ServerKind {
    /// The login and the database for a server of this kind.
    fn login(self, endpoint: &Endpoint) -> (&Login, i64) {
        match (&endpoint.topology, self) {
            (Topology::Sentinel { login, .. }, Self::Sentinel) => (login, 0),
            _ => (&endpoint.login, endpoint.database),
        }
    }
}

/// Whether the answer to `INFO replication` is that of a replica.
fn is_replica(info: &str) -> bool {
    info.contains("role:slave")
}

/// Connects to the store at an endpoint, whatever its topology.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    factory: Arc<dyn ClientFactory>,
    listen_bytes: usize,
) -> Result<Arc<dyn Client>, ConnectError> {
    match (&endpoint.topology, endpoint.hosts.as_slice()) {
        (Topology::Server, [only]) => {
            let client = factory.client(only, ServerKind::Primary)?;
            client.ensure_connected().await?;
            Ok(client)
        }
        (Topology::Server | Topology::Sentinel { .. }, _) => {
            Ok(primary::PrimaryClient::connect(endpoint, factory, listen_bytes).await?)
        }
        (Topology::Cluster, _) => {
            Ok(cluster::Cluster::connect(endpoint, factory, listen_bytes).await?)
        }
    }
}

/// A client of one server, or of several that form one store. Cancel safe, but a dropped call may
/// have taken effect.
#[async_trait]
pub(crate) trait Client: Send + Sync {
    /// The address, for logs and errors.
    fn address(&self) -> String;

    /// Connects, unless it is connected.
    async fn ensure_connected(&self) -> Result<(), ConnectError>;

    /// Runs a script, and loads it if the server does not know it. In a cluster, the first key
    /// selects the node.
    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError>;

    /// Publishes (channel, payload) pairs, as one pipeline per server. Returns for each pair, in
    /// order, whether its server has accepted it.
    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>>;

    /// Runs commands, as one pipeline per server. The second word of each command is its key. The
    /// answers are in order.
    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> Answers<Value>;

    /// Opens a connection that receives messages and reconnects by itself. A cluster follows
    /// changes of `mode`; cluster nodes and other servers use its current value.
    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError>;

    /// Runs commands without keys on each server that accepts writes.
    async fn run_on_primaries(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<ServerReply>, StoreError> {
        let answers = self.pipeline(commands).await?;
        let host = self.address();
        Ok(vec![ServerReply { host, answers }])
    }

    /// Whether keys and channels are spread over several servers by their slots.
    fn is_cluster(&self) -> bool {
        false
    }
}

impl dyn Client + '_ {
    /// Runs one command. Its second word is its key.
    pub(crate) async fn command(&self, words: Vec<Bytes>) -> Result<Value, StoreError> {
        let answer = self.pipeline(vec![words]).await?.pop();
        answer.unwrap_or_else(|| Err(StoreError::unreadable("nothing")))
    }

    /// Runs commands as one pipeline. Fails if any of them does.
    async fn query(&self, commands: &[&[&str]]) -> Result<Vec<Value>, StoreError> {
        let commands = commands.iter().copied().map(words).collect();
        self.pipeline(commands).await?.into_iter().collect()
    }
}

/// A command whose words are all texts.
pub(crate) fn words(texts: &[&str]) -> Vec<Bytes> {
    texts.iter().map(|&text| text.to_owned().into()).collect()
}

/// The answers to the commands of a pipeline, in order, or the error that has failed all of them.
pub(crate) type Answers<T> = Result<Vec<Result<T, StoreError>>, StoreError>;

/// The answers of one server, and its address.
#[derive(Debug)]
pub(crate) struct ServerReply {
    pub(crate) host: String,
    pub(crate) answers: Vec<Result<Value, StoreError>>,
}

/// An event of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListenEvent {
    /// A message on one of the channels.
    Message {
        /// The channel.
        channel: Bytes,
        /// The payload.
        payload: Bytes,
    },
    /// From now on, no messages arrive, for this reason. May be repeated with a newer reason.
    Disconnected(Arc<str>),
    /// All channels are subscribed again, except for denied ones. Messages since `Disconnected` are
    /// lost.
    Connected,
    /// The user may no longer receive the channel. The listener keeps trying.
    Denied {
        /// The channel.
        channel: Bytes,
        /// The server's answer.
        why: Arc<str>,
    },
    /// A denied channel is subscribed again, or is no longer wanted.
    Allowed(Bytes),
    /// A cluster node no longer has the channel's slot, so the channel must be subscribed to on the
    /// node that has it. A listener of a whole cluster does that by itself, and reports a
    /// disconnection.
    SlotMoved(Bytes),
}

/// A connection that receives messages. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) control: SubscriptionControl,
    pub(crate) events: EventReceiver,
}
