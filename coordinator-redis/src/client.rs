//! The interface between the rest of the crate and the client libraries.
//!
//! A client library provides only individual connections (see [`library`]). Reconnection, primary
//! discovery and cluster routing are built on top, behind the [`Client`] trait, and shared by all
//! libraries.

mod cluster;
mod dialer;
mod error_codes;
mod event_queue;
#[cfg(feature = "client-fred")]
mod fred;
mod freshness;
mod gather;
mod library;
mod link;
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
#[cfg(feature = "_tls")]
mod tls;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::__private::Closer;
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

/// Returns the factory for the configured client library.
#[cfg_attr(
    all(feature = "client-fred", feature = "_tls"),
    allow(clippy::unnecessary_wraps, reason = "fails when a feature is disabled")
)]
pub(crate) fn factory(
    endpoint: &Endpoint,
    config: &RedisConfig,
) -> Result<Arc<dyn ClientFactory>, ConnectError> {
    #[cfg(not(feature = "_tls"))]
    if endpoint.tls.is_some() {
        return Err(ConnectError::MissingFeature { wanted: "rediss://", feature: "rustls" });
    }
    match config.client {
        ClientKind::Redis => Ok(Arc::new(redis::RedisClientFactory::new(endpoint, config))),
        // `fred` can't use TLS without selecting a crypto provider for the whole program.
        #[cfg(all(feature = "client-fred", not(feature = "tls")))]
        ClientKind::Fred if endpoint.tls.is_some() => {
            tracing::info!(
                "using the `redis` client, because `fred` needs the `tls` feature for TLS"
            );
            Ok(Arc::new(redis::RedisClientFactory::new(endpoint, config)))
        }
        #[cfg(feature = "client-fred")]
        ClientKind::Fred => Ok(Arc::new(FredClientFactory::new(endpoint, config))),
        #[cfg(not(feature = "client-fred"))]
        ClientKind::Fred => {
            Err(ConnectError::MissingFeature { wanted: "client=fred", feature: "client-fred" })
        }
    }
}

#[cfg(feature = "client-fred")]
pub(crate) use fred::FredClientFactory;
pub(crate) use redis::from_application;

/// Creates single-server clients.
pub(crate) trait ClientFactory: Send + Sync {
    /// Creates a client for the server at this address. It connects lazily and reconnects as
    /// needed.
    fn client(&self, host: &Host, kind: ServerKind) -> Result<Arc<dyn Client>, ConnectError>;

    /// Returns the closer that all of these clients share.
    fn closer(&self) -> Closer;
}

/// The kind of server expected at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// A server that accepts writes. Each new connection checks its role.
    Primary,
    /// A cluster node, or another server whose role doesn't matter.
    Node,
    /// A Sentinel, which has its own password and no databases.
    Sentinel,
}

impl ServerKind {
    /// Returns the credentials and database number for this kind of server.
    fn login(self, endpoint: &Endpoint) -> (&Login, i64) {
        match (&endpoint.topology, self) {
            (Topology::Sentinel { login, .. }, Self::Sentinel) => (login, 0),
            _ => (&endpoint.login, endpoint.database),
        }
    }
}

/// Returns whether `INFO replication` output describes a replica.
fn is_replica(info: &str) -> bool {
    info.contains("role:slave")
}

/// Connects with the client that matches the endpoint's topology.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    factory: Arc<dyn ClientFactory>,
    config: &RedisConfig,
) -> Result<Arc<dyn Client>, ConnectError> {
    let listen_bytes = config.listen_bytes;
    match (&endpoint.topology, endpoint.hosts.as_slice()) {
        (Topology::Server, [only]) => {
            let kind = if config.accepts_replica { ServerKind::Node } else { ServerKind::Primary };
            let client = factory.client(only, kind)?;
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

/// A client for a single server, a replicated primary or a cluster.
///
/// Dropping a future leaves the client usable, but the request may still take effect.
#[async_trait]
pub(crate) trait Client: Send + Sync {
    /// Returns the address, for logs and errors.
    fn address(&self) -> String;

    /// Connects if not already connected.
    async fn ensure_connected(&self) -> Result<(), ConnectError>;

    /// Runs a script, loading it if the server hasn't cached it. In a cluster, the first key
    /// selects the node.
    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError>;

    /// Publishes `(channel, payload)` pairs using one pipeline per server. Returns a result for
    /// each pair, in order.
    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>>;

    /// Runs commands using one pipeline per server, routing each by its first argument. Returns the
    /// replies in order.
    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value>;

    /// Opens a subscriber connection that reconnects automatically. Multi-server clients follow
    /// changes to `mode`, while a single-server client reads it once.
    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError>;

    /// Runs keyless commands on every primary.
    async fn run_on_primaries(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<ServerReply>, StoreError> {
        let results = self.pipeline(commands).await?;
        Ok(vec![ServerReply { host: self.address(), results }])
    }

    /// Tells the client about a lease's or member's TTL, which limits how long it may take to
    /// notice a failover.
    fn note_ttl(&self, _ttl: Duration) {}

    /// Returns a client for each primary of a cluster, or none outside a cluster.
    fn cluster_primaries(&self) -> Vec<Arc<dyn Client>> {
        Vec::new()
    }

    /// Returns whether this is a Redis Cluster client.
    fn is_cluster(&self) -> bool {
        false
    }
}

impl dyn Client + '_ {
    /// Runs one command, routed by its first argument.
    pub(crate) async fn command(&self, words: Vec<Bytes>) -> Result<Value, StoreError> {
        let mut replies = self.pipeline(vec![words]).await?;
        replies.pop().unwrap_or_else(|| Err(StoreError::unreadable("empty reply")))
    }

    /// Runs commands as one pipeline. Fails if any of them does.
    async fn query(&self, commands: &[&[&str]]) -> Result<Vec<Value>, StoreError> {
        let commands = commands.iter().copied().map(words).collect();
        self.pipeline(commands).await?.into_iter().collect()
    }
}

/// Converts strings to command arguments.
pub(crate) fn words(texts: &[&str]) -> Vec<Bytes> {
    texts.iter().map(|&text| text.to_owned().into()).collect()
}

/// One result per pipelined command, or an error if the whole pipeline failed.
pub(crate) type PipelineResults<T> = Result<Vec<Result<T, StoreError>>, StoreError>;

/// One server's address and replies.
#[derive(Debug)]
pub(crate) struct ServerReply {
    pub(crate) host: String,
    pub(crate) results: Vec<Result<Value, StoreError>>,
}

/// An event from a [`Listener`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListenEvent {
    /// A message on one of the channels.
    Message { channel: Bytes, payload: Bytes },
    /// The connection was lost. May be repeated with an updated reason.
    Disconnected(Arc<str>),
    /// All channels except denied ones have been resubscribed. Messages published since
    /// `Disconnected` are lost.
    Connected,
    /// The user's permission for a channel was revoked. The listener keeps retrying.
    Denied {
        channel: Bytes,
        /// The server's error message.
        why: Arc<str>,
    },
    /// A denied channel has been resubscribed or is no longer needed.
    Allowed(Bytes),
    /// The channel's slot has moved off this node. The cluster-wide listener handles this by
    /// resubscribing on the new node and reporting a disconnect.
    SlotMoved(Bytes),
}

/// A subscriber connection, which is closed on drop.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) control: SubscriptionControl,
    pub(crate) events: EventReceiver,
}
