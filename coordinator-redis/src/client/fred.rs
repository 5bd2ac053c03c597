//! The client that uses the `fred` crate.

mod connect_options;
mod connection;
mod listen_connection;
mod value;

use std::sync::Arc;

use fred::interfaces::ClientLike as _;
use fred::types::config::Config;
#[cfg(feature = "tls")]
use fred::types::config::TlsConfig;
#[cfg(feature = "tls")]
use tokio_rustls::TlsConnector;

use super::library::{Connector, Limits};
use super::server::ServerClient;
use super::{Client, ClientFactory, PubSubMode, ServerKind};
use crate::config::RedisConfig;
use crate::endpoint::{Endpoint, Host};
use crate::error::ConnectError;
use crate::store_error::StoreError;
use connection::{ConnectOptions, Connection};
use listen_connection::{Sink, Stream};

/// The message buffer of a connection without subscriptions.
const NO_MESSAGES: usize = 8;

/// The source of the options of new connections.
enum Template {
    /// A URL.
    Url(Box<Endpoint>),
    /// The configuration of the application's client.
    Application(Box<Config>),
}

/// Makes clients that use the `fred` crate.
pub(crate) struct FredClientFactory {
    template: Template,
    limits: Limits,
    #[cfg(feature = "tls")]
    tls: Option<TlsConfig>,
}

impl FredClientFactory {
    #[cfg_attr(
        not(feature = "tls"),
        allow(clippy::unnecessary_wraps, reason = "files are read for TLS alone")
    )]
    pub(crate) fn new(endpoint: &Endpoint, config: &RedisConfig) -> Result<Self, ConnectError> {
        Ok(Self {
            template: Template::Url(Box::new(endpoint.clone())),
            limits: config.into(),
            #[cfg(feature = "tls")]
            tls: match &endpoint.tls {
                Some(files) => {
                    let config = super::tls::config(files)?;
                    Some(TlsConfig::from(TlsConnector::from(config)))
                }
                None => None,
            },
        })
    }

    /// Takes the options from a client of the application. Also returns where that client connects.
    pub(crate) fn from_application(
        client: &fred::clients::Client,
        config: &RedisConfig,
    ) -> Result<(Endpoint, Self), ConnectError> {
        let theirs = client.client_config();
        let endpoint = connect_options::endpoint(&theirs)?;
        let factory = Self {
            limits: config.into(),
            #[cfg(feature = "tls")]
            tls: theirs.tls.clone(),
            template: Template::Application(Box::new(theirs)),
        };
        Ok((endpoint, factory))
    }
}

impl ClientFactory for FredClientFactory {
    fn client(&self, at: &Host, kind: ServerKind) -> Result<Arc<dyn Client>, ConnectError> {
        let options = match &self.template {
            Template::Url(endpoint) => {
                connect_options::from_endpoint(endpoint, at, kind, self.limits)?
            }
            Template::Application(config) => {
                connect_options::from_application(config, at, kind, self.limits)?
            }
        };
        #[cfg(feature = "tls")]
        let options = options.encrypted(self.tls.clone());
        Ok(Arc::new(ServerClient::new(options, kind)))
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

    async fn connect(&self, kind: ServerKind) -> Result<Connection, ConnectError> {
        let failed = |error| connect_options::connect_error(&self.host, error);
        let opened = Connection::connect(self, self.limits.answer, NO_MESSAGES);
        let connection = opened.await.map_err(failed)?;
        // Any kind of server is asked, because some close the connection after the first command,
        // and the library takes that for an answer.
        if connection.is_replica(self.address()).await? && kind == ServerKind::Primary {
            let host = self.address();
            return Err(ConnectError::Replica { host });
        }
        Ok(connection)
    }

    async fn listen(&self, mode: PubSubMode) -> Result<(Sink, Stream), StoreError> {
        listen_connection::connect(self, mode).await
    }
}
