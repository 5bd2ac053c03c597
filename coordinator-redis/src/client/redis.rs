//! Adapter for the `redis` crate.

mod connection;
mod connector;
mod errors;
mod listen_connection;
#[cfg(feature = "_tls")]
mod tls_connector;

use std::sync::Arc;

use coordinator_backend_kit::__private::Closer;
use redis::io::tcp::TcpSettings;
use redis::{ConnectionAddr, IntoConnectionInfo as _, ProtocolVersion, RedisConnectionInfo};

use super::dialer::{DialContext, Dialer};
use super::library::Limits;
use super::server::ServerClient;
use super::{Client, ClientFactory, ServerKind};
use crate::config::RedisConfig;
use crate::endpoint::{Endpoint, Host};
use crate::error::ConnectError;
use connector::RedisConnector;

/// The `TCP_USER_TIMEOUT` value. Platforms without this option rely on response timeouts and probes
/// to detect a dead peer.
#[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
const USER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Creates clients backed by the `redis` crate.
pub(crate) struct RedisClientFactory {
    endpoint: Endpoint,
    limits: Limits,
    context: Arc<DialContext>,
}

impl RedisClientFactory {
    pub(crate) fn new(endpoint: &Endpoint, config: &RedisConfig) -> Self {
        Self {
            endpoint: endpoint.clone(),
            limits: config.into(),
            context: DialContext::new(Some(endpoint), config),
        }
    }
}

/// Wraps a user-supplied client for a single server.
pub(crate) fn from_application(
    client: redis::Client,
    config: &RedisConfig,
    context: Arc<DialContext>,
) -> Arc<dyn Client> {
    let connector = RedisConnector {
        client,
        limits: config.into(),
        #[cfg(feature = "_tls")]
        tls: None,
    };
    let dialer = Dialer::new(connector, ServerKind::Primary, context);
    Arc::new(ServerClient::new(dialer))
}

impl ClientFactory for RedisClientFactory {
    fn client(&self, host: &Host, kind: ServerKind) -> Result<Arc<dyn Client>, ConnectError> {
        let bad_url = |error: redis::RedisError| ConnectError::bad_url(&error.to_string());
        let (login, database) = kind.login(&self.endpoint);
        let mut settings =
            RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3).set_db(database);
        if let Some(user) = &login.user {
            settings = settings.set_username(user);
        }
        if let Some(password) = &login.password {
            settings = settings.set_password(password);
        }

        let address = match host {
            Host::Tcp(name, port) => ConnectionAddr::Tcp(name.clone(), *port),
            Host::Unix(path) => ConnectionAddr::Unix(path.clone()),
        };
        let info = address.into_connection_info().map_err(bad_url)?;
        let tcp = TcpSettings::default().set_nodelay(true);
        #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
        let tcp = tcp.set_user_timeout(USER_TIMEOUT);
        let info = info.set_tcp_settings(tcp).set_redis_settings(settings);

        let connector = RedisConnector {
            client: redis::Client::open(info).map_err(bad_url)?,
            limits: self.limits,
            #[cfg(feature = "_tls")]
            tls: None,
        };
        let dialer = Dialer::new(connector, kind, self.context.clone());
        Ok(Arc::new(ServerClient::new(dialer)))
    }

    fn closer(&self) -> Closer {
        self.context.closer.clone()
    }
}
