//! Opens connections to a server, with or without TLS.

use std::io;
use std::time::Duration;

use coordinator_backend_kit::lenient_timeout;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, Client, RedisError};
use tokio::sync::mpsc::unbounded_channel;

use super::connection::Connection;
use super::errors::{connect_error, is_closed_by_peer, without_arguments};
use super::listen_connection::{PendingUnsubscribes, Sink, Stream};
#[cfg(feature = "_tls")]
use super::tls_connector;
use crate::client::library::{Connector, Limits};
use crate::client::secrets::Secrets;
#[cfg(feature = "_tls")]
use crate::client::tls::TIMEOUT_MESSAGE;
use crate::client::{PubSubMode, ServerKind};
use crate::error::ConnectError;

#[derive(Clone)]
pub(super) struct RedisConnector {
    pub(super) client: Client,
    pub(super) limits: Limits,
    #[cfg(feature = "_tls")]
    pub(super) tls: Option<std::sync::Arc<rustls::ClientConfig>>,
}

impl RedisConnector {
    /// Tries to recover the server's reason for closing a new connection, such as `maxclients` or
    /// protected mode.
    ///
    /// The `redis` crate pipelines its handshake and discards the first reply if a later one is
    /// missing, so this reconnects with a single-command handshake.
    async fn explain(&self, error: RedisError) -> RedisError {
        if !is_closed_by_peer(&error) {
            return without_arguments(error);
        }
        let info = self.client.get_connection_info().clone();
        let login = info.redis_settings().clone().set_db(0).set_skip_set_lib_name();
        let Ok(client) = Client::open(info.set_redis_settings(login)) else {
            return error;
        };
        let connector = Self { client, ..self.clone() };
        let settings = AsyncConnectionConfig::new();
        match connector.open(self.limits.connect, settings).await {
            Err(server_error) if server_error.code().is_some() => without_arguments(server_error),
            Ok(_) | Err(_) => error,
        }
    }

    async fn open(
        &self,
        response_timeout: Duration,
        settings: AsyncConnectionConfig,
    ) -> Result<MultiplexedConnection, RedisError> {
        let settings = settings
            .set_connection_timeout(Some(self.limits.connect))
            .set_response_timeout(Some(response_timeout));
        #[cfg(feature = "_tls")]
        if let Some(tls) = &self.tls {
            let connecting =
                tls_connector::connect(self.client.get_connection_info(), tls, settings);
            return self.with_timeout(connecting, TIMEOUT_MESSAGE).await;
        }
        self.client.get_multiplexed_async_connection_with_config(&settings).await
    }

    async fn open_listening(&self, mode: PubSubMode) -> Result<(Sink, Stream), RedisError> {
        match mode {
            PubSubMode::Plain => {
                let (sink, stream) = self.open_pubsub().await?.split();
                Ok((Sink::Plain(sink), Stream::Plain(stream)))
            }
            PubSubMode::Sharded => {
                // Unbounded, like the `redis` crate's own queue for plain channels. The listener
                // task drains both into the bounded event queue without waiting for consumers, so
                // they grow only while that task is resubscribing or starved of CPU.
                let (push_sender, pushes) = unbounded_channel();
                let settings = AsyncConnectionConfig::new().set_push_sender(push_sender);
                let connection = self.open(self.limits.connect, settings).await?;
                let unsubscribing = PendingUnsubscribes::default();
                let sink = Sink::Sharded { connection, unsubscribing: unsubscribing.clone() };
                Ok((sink, Stream::Sharded { pushes, unsubscribing }))
            }
        }
    }

    async fn open_pubsub(&self) -> Result<PubSub, RedisError> {
        #[cfg(feature = "_tls")]
        if let Some(tls) = &self.tls {
            let connecting = tls_connector::connect_pubsub(self.client.get_connection_info(), tls);
            return self.with_timeout(connecting, TIMEOUT_MESSAGE).await;
        }
        self.with_timeout(self.client.get_async_pubsub(), "timed out").await
    }

    async fn with_timeout<T>(
        &self,
        connecting: impl Future<Output = Result<T, RedisError>>,
        timeout_message: &'static str,
    ) -> Result<T, RedisError> {
        lenient_timeout(self.limits.connect, connecting)
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, timeout_message))?
    }
}

impl Connector for RedisConnector {
    type Connection = Connection;
    type Sink = Sink;
    type Stream = Stream;

    fn address(&self) -> String {
        self.client.get_connection_info().addr().to_string()
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn with_secrets(&self, secrets: Secrets) -> Result<Self, ConnectError> {
        let mut client = self.client.clone();
        if let Some(credentials) = secrets.credentials {
            let info = client.get_connection_info().clone();
            let mut login = info.redis_settings().clone().set_password(credentials.password);
            if let Some(user) = credentials.user {
                login = login.set_username(user);
            }
            client = Client::open(info.set_redis_settings(login))
                .map_err(|error| connect_error(&self.address(), error))?;
        }
        Ok(Self {
            client,
            limits: self.limits,
            #[cfg(feature = "_tls")]
            tls: secrets.tls,
        })
    }

    async fn connect(&self, kind: ServerKind) -> Result<Connection, ConnectError> {
        let host = self.address();
        let failed = |error| connect_error(&host, error);
        let opened = self.open(self.limits.response, AsyncConnectionConfig::new()).await;
        let mut connection = match opened {
            Ok(multiplexed) => Connection::new(multiplexed),
            Err(error) => return Err(failed(self.explain(error).await)),
        };
        if kind == ServerKind::Primary && connection.is_replica().await.map_err(failed)? {
            return Err(ConnectError::Replica { host });
        }
        Ok(connection)
    }

    async fn listen(&self, mode: PubSubMode) -> Result<(Sink, Stream), ConnectError> {
        match self.open_listening(mode).await {
            Ok(halves) => Ok(halves),
            Err(error) => Err(connect_error(&self.address(), self.explain(error).await)),
        }
    }
}
