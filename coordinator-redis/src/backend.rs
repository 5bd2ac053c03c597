//! The public entry point, [`RedisBackend`].

use std::sync::Arc;

use coordinator_backend_kit::__private::{Closable, Closer, Sharing};
use coordinator_backend_kit::StoreAdapter;
use coordinator_core::{Backend, StoreId};
use futures_util::future::BoxFuture;

use crate::bus::RedisBus;
use crate::client;
use crate::config::RedisConfig;
use crate::connections::Connections;
use crate::controls_monitor;
use crate::error::ConnectError;
use crate::identity_monitor;
use crate::janitor;
use crate::requests::Requests;
use crate::server_monitor;

/// A backend that keeps its state in one Redis namespace.
///
/// Cloning is cheap. The connections close once all clones, and any [`Backend`] created from them,
/// have been dropped.
///
/// All connections and background tasks run on the tokio runtime that called `connect`, so keep
/// that runtime running. You can use the backend from any other runtime.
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
    sharing: Sharing,
}

impl RedisBackend {
    /// Connects to Redis and checks the server's settings and the user's permissions.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, or the server is unreachable or unsuitable. See
    /// [`ConnectError`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future closes any connections it has opened.
    pub async fn connect(config: impl Into<RedisConfig>) -> Result<Self, ConnectError> {
        let connections = Connections::connect(config.into()).await?;
        Ok(Self::start(connections))
    }

    /// Connects using the address, credentials, TLS and TCP settings of an existing `redis` client.
    ///
    /// The URL in `config` is ignored. Its parameters, such as `namespace`, apply only if `config`
    /// was created with [`RedisConfig::from_url`].
    ///
    /// The backend opens its own connections, so lease renewals never queue behind your blocking
    /// commands or large replies. The client must point directly at the primary. For Sentinel or
    /// Cluster, use [`connect`](Self::connect) with a URL.
    ///
    /// # Errors
    /// Same as [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future closes any connections it has opened.
    pub async fn connect_with(
        client: redis::Client,
        config: impl Into<RedisConfig>,
    ) -> Result<Self, ConnectError> {
        let config = warn_of_url_parameters(config.into());
        let login = client.get_connection_info().redis_settings();
        let user = login.username().unwrap_or_default().to_owned();
        let database = login.db();

        let client_config = config.clone();
        let context = client::DialContext::new(None, &config);
        let closer = context.closer.clone();
        let open_client = Box::new(move || {
            let client = client::from_application(client.clone(), &client_config, context.clone());
            Box::pin(async move { Ok(client) }) as BoxFuture<'static, _>
        });
        let connections =
            Connections::connect_with(open_client, closer, &user, database, false, config).await?;
        Ok(Self::start(connections))
    }

    /// Connects using the hosts, credentials and TLS settings of an existing `fred` client.
    ///
    /// The client can be configured for a single server, Sentinel or Cluster, and doesn't need to
    /// be connected. As with [`connect_with`](Self::connect_with), the backend opens its own
    /// connections and ignores the URL in `config`.
    ///
    /// Requires the `client-fred` feature.
    ///
    /// # Errors
    /// Same as [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future closes any connections it has opened.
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

    /// Spawns the background tasks, which exit after `connections` is dropped.
    fn start(connections: Arc<Connections>) -> Self {
        let weak = Arc::downgrade(&connections);
        let clean_every = connections.config.clean_every;
        let reconnects = connections.notifier.reconnects();
        let events = connections.identity_check.events.clone();
        tokio::spawn(connections.closer.while_open(move || {
            let tasks = futures_util::future::join5(
                janitor::run(weak.clone(), clean_every),
                janitor::sweep_leases(weak.clone(), clean_every),
                controls_monitor::run(weak.clone()),
                server_monitor::run(weak.clone(), reconnects.clone()),
                identity_monitor::run(weak.clone(), events.clone(), reconnects.clone()),
            );
            Box::pin(futures_util::FutureExt::map(tasks, drop))
        }));
        Self { connections, sharing: Sharing::default() }
    }

    /// Returns the ID of this store and namespace. It is the same whichever address you connect to.
    pub fn store(&self) -> StoreId {
        self.connections.store.clone()
    }
}

/// Warns about ignored URL parameters because a process in the wrong namespace elects its own
/// leader. Applying the parameters instead would split existing fleets during a rolling upgrade.
fn warn_of_url_parameters(config: RedisConfig) -> RedisConfig {
    let applied = config.clone().with_url_parameters();
    if applied.is_ok_and(|applied| applied.url != config.url) {
        tracing::warn!(
            namespace = config.namespace,
            "URL parameters are ignored when you supply your own client; use \
             `RedisConfig::from_url` to apply them"
        );
    }
    config
}

#[doc(hidden)]
impl Closable for RedisBackend {
    fn closer(&self) -> Option<Closer> {
        self.sharing.is_exclusive().then(|| self.connections.closer.clone())
    }
}

impl From<RedisBackend> for Backend {
    fn from(backend: RedisBackend) -> Self {
        let connections = backend.connections;
        backend.sharing.converted(&connections.closer);
        let requests = Requests::new(connections.clone());
        let store = StoreAdapter::new(requests, connections.clone());
        Self::from_store(store).with_bus(RedisBus::new(connections))
    }
}
