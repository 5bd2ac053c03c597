//! Adapter for the `fred` crate.

mod connect_options;
mod connection;
mod listen_connection;
mod messages;
mod value;

use std::sync::Arc;

use coordinator_backend_kit::__private::Closer;
use fred::interfaces::ClientLike as _;
use fred::types::config::Config;

use super::dialer::{DialContext, Dialer};
use super::library::{Connector, Limits};
use super::secrets::Secrets;
use super::server::ServerClient;
use super::{Client, ClientFactory, PubSubMode, ServerKind};
use crate::config::RedisConfig;
use crate::endpoint::{Endpoint, Host};
use crate::error::ConnectError;
use connect_options::ConnectOptions;
use connection::Connection;
use listen_connection::{Sink, Stream};

/// Message buffer capacity for connections that never subscribe.
const UNUSED_BUFFER_CAPACITY: usize = 8;

/// Creates clients backed by `fred`.
pub(crate) struct FredClientFactory {
    /// Base settings for every server, from the user's client or `fred`'s defaults.
    template: Config,
    /// The parsed URL, which supplies the credentials. If `None`, they come from `template`.
    endpoint: Option<Endpoint>,
    limits: Limits,
    context: Arc<DialContext>,
}

impl FredClientFactory {
    pub(crate) fn new(endpoint: &Endpoint, config: &RedisConfig) -> Self {
        Self {
            template: Config::default(),
            endpoint: Some(endpoint.clone()),
            limits: config.into(),
            context: DialContext::new(Some(endpoint), config),
        }
    }

    /// Copies the settings of a user-supplied client, and also returns its endpoint.
    pub(crate) fn from_application(
        client: &fred::clients::Client,
        config: &RedisConfig,
    ) -> Result<(Endpoint, Self), ConnectError> {
        let factory = Self {
            template: client.client_config(),
            endpoint: None,
            context: DialContext::new(None, config),
            limits: config.into(),
        };
        // Without a TLS feature, `fred` ignores the scheme, and we can't tell what it was.
        let supports_tls =
            Config::from_url("rediss://localhost").is_ok_and(|parsed| parsed.uses_tls());
        if !supports_tls && factory.template.password.is_some() {
            tracing::warn!(
                "`fred` was built without TLS, so this client sends its password unencrypted even \
                 if its URL is `rediss://`; to use TLS, enable the `tls` feature or one of `fred`'s"
            );
        }
        Ok((connect_options::endpoint(&factory.template)?, factory))
    }
}

impl ClientFactory for FredClientFactory {
    fn client(&self, host: &Host, kind: ServerKind) -> Result<Arc<dyn Client>, ConnectError> {
        let config = match &self.endpoint {
            Some(endpoint) => connect_options::from_endpoint(&self.template, endpoint, host, kind)?,
            None => connect_options::from_application(&self.template, host, kind)?,
        };
        let options = ConnectOptions { config, host: host.clone(), limits: self.limits };
        let dialer = Dialer::new(options, kind, self.context.clone());
        Ok(Arc::new(ServerClient::new(dialer)))
    }

    fn closer(&self) -> Closer {
        self.context.closer.clone()
    }
}

impl Connector for ConnectOptions {
    type Connection = Connection;
    type Sink = Sink;
    type Stream = Stream;

    fn address(&self) -> String {
        self.host.to_string()
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn with_secrets(&self, secrets: Secrets) -> Result<Self, ConnectError> {
        let mut options = self.clone();
        if let Some(credentials) = secrets.credentials {
            options.config.password = Some(connect_options::quoted(&credentials.password));
            if let Some(user) = credentials.user {
                options.config.username = Some(connect_options::quoted(&user));
            }
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = secrets.tls {
            options.config.tls = Some(tokio_rustls::TlsConnector::from(tls).into());
        }
        Ok(options)
    }

    async fn connect(&self, kind: ServerKind) -> Result<Connection, ConnectError> {
        let connection = Connection::connect(self, self.limits.response, UNUSED_BUFFER_CAPACITY)
            .await
            .map_err(|error| connect_options::connect_error(&self.host, error))?;
        // Query the role even when it doesn't matter, to verify the connection. Some servers close
        // it after the first command, and `fred` treats that as a successful handshake.
        let is_replica = connection.is_replica(self.address()).await?;
        if is_replica && kind == ServerKind::Primary {
            return Err(ConnectError::Replica { host: self.address() });
        }
        Ok(connection)
    }

    async fn listen(&self, mode: PubSubMode) -> Result<(Sink, Stream), ConnectError> {
        listen_connection::connect(self, mode).await
    }
}
