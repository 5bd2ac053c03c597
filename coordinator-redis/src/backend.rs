//! The backend that users connect.

use std::sync::Arc;

use coordinator_backend_kit::StoreAdapter;
use coordinator_core::{Backend, StoreId};
use futures_util::future::BoxFuture;

use crate::bus::RedisBus;
use crate::client;
use crate::config::RedisConfig;
use crate::connections::Connections;
use crate::error::ConnectError;
use crate::janitor;
use crate::requests::Requests;
use crate::server_monitor;

/// A connection to one namespace of one Redis server.
///
/// Cheap to clone. Its connections close when the last clone, and every part made from it, is
/// dropped.
///
/// All connections and background tasks run on the tokio runtime that called `connect`, so keep that
/// runtime running. You can use the backend from any other runtime.
///
/// ```no_run
/// use coordinator_node::Node;
/// use coordinator_node::redis::RedisBackend;
///
/// # async fn start() -> anyhow::Result<()> {
/// let redis = RedisBackend::connect("redis://localhost?namespace=staging").await?;
/// // The node gets a clone, so `redis` remains available for fenced writes.
/// let node = Node::builder("billing").backend(redis.clone()).start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct RedisBackend {
    pub(crate) connections: Arc<Connections>,
}

impl RedisBackend {
    /// Connects, and reads what the server guarantees.
    ///
    /// # Errors
    /// See [`ConnectError`]: each variant says what to do.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped call closes the connections that it has opened.
    pub async fn connect(config: impl Into<RedisConfig>) -> Result<Self, ConnectError> {
        let connections = Connections::connect(config.into()).await?;
        Ok(Self::start(connections))
    }

    /// Connects with a client of the application: to its server, and with its login, TLS and TCP
    /// settings. The URL of the configuration is ignored, also its parameters such as `namespace`,
    /// unless [`RedisConfig::from_url`] has read them.
    ///
    /// The backend opens its own connections through that client and shares none, because a lease's
    /// renewal must not wait behind an application's blocking command or large reply. The client
    /// must belong to a single server, the primary. For Sentinel or Cluster, use a URL.
    ///
    /// # Errors
    /// See [`ConnectError`]: each variant says what to do.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped call closes the connections that it has opened.
    pub async fn connect_with(
        client: redis::Client,
        config: impl Into<RedisConfig>,
    ) -> Result<Self, ConnectError> {
        let config = warn_of_url_parameters(config.into());
        let login = client.get_connection_info().redis_settings();
        let user = login.username().unwrap_or_default().to_owned();
        let database = login.db();
        let (theirs, limits) = (client, config.clone());
        let context = client::DialContext::new(None, &config);
        let open_client = Box::new(move || {
            let client = client::from_application(theirs.clone(), &limits, context.clone());
            Box::pin(async move { Ok(client) }) as BoxFuture<'static, _>
        });
        let connections = Connections::connect_with(open_client, &user, database, config).await?;
        Ok(Self::start(connections))
    }

    /// Connects with a client of the `fred` crate: to the server, Sentinels or Cluster of its
    /// configuration, with its login and TLS settings. The client need not be connected. The URL of
    /// the configuration is ignored, as in [`connect_with`](Self::connect_with).
    ///
    /// Needs the feature `client-fred`.
    ///
    /// # Errors
    /// See [`ConnectError`]: each variant says what to do.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped call closes the connections that it has opened.
    #[cfg(feature = "client-fred")]
    #[cfg_attr(docsrs, doc(cfg(feature = "client-fred")))]
    pub async fn connect_with_fred(
        client: &fred::clients::Client,
        config: impl Into<RedisConfig>,
    ) -> Result<Self, ConnectError> {
        let config = warn_of_url_parameters(config.into());
        let (endpoint, factory) = client::FredClientFactory::from_application(client, &config)?;
        let connections = Connections::connect_to(endpoint, Arc::new(factory), config).await?;
        Ok(Self::start(connections))
    }

    /// Starts the tasks that run until the connections are dropped.
    fn start(connections: Arc<Connections>) -> Self {
        let clean_every = connections.config.clean_every;
        tokio::spawn(janitor::run(Arc::downgrade(&connections), clean_every));
        tokio::spawn(janitor::sweep_leases(
            Arc::downgrade(&connections),
            clean_every,
        ));
        let reconnects = connections.notifier.reconnects();
        let monitor = server_monitor::run(Arc::downgrade(&connections), reconnects);
        tokio::spawn(monitor);
        Self { connections }
    }

    /// The store and namespace of this backend.
    pub fn store(&self) -> StoreId {
        self.connections.store.clone()
    }
}

/// Warns of parameters that will not count: with another `namespace` than its peers, a process
/// elects a leader of its own. Applying them would split a fleet while it is upgraded.
fn warn_of_url_parameters(config: RedisConfig) -> RedisConfig {
    let applied = config.clone().with_url_parameters();
    if applied.is_ok_and(|applied| applied.url != config.url) {
        tracing::warn!(
            namespace = config.namespace,
            "the parameters of the URL are ignored with a client of the application: \
             read them by `RedisConfig::from_url`"
        );
    }
    config
}

impl From<RedisBackend> for Backend {
    fn from(backend: RedisBackend) -> Self {
        let connections = backend.connections;
        let requests = Requests {
            connections: connections.clone(),
        };
        let store = StoreAdapter::new(requests, connections.clone());
        Self::from_store(store).with_bus(RedisBus::new(connections))
    }
}
