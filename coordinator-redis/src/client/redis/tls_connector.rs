//! Opens TLS streams and hands them to the `redis` crate. That crate's built-in TLS support would
//! require the application to install a crypto provider, and would reload the system certificates
//! on every attempt.

use std::io;
use std::sync::Arc;

use futures_util::future::select_ok;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, RedisError};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub(super) async fn connect(
    info: &ConnectionInfo,
    tls: &Arc<ClientConfig>,
    settings: AsyncConnectionConfig,
) -> Result<MultiplexedConnection, RedisError> {
    let stream = stream(info, tls).await?;
    let (connection, driver) =
        MultiplexedConnection::new_with_config(info.redis_settings(), stream, settings).await?;
    // The task exits when the last clone of the connection is dropped.
    tokio::spawn(driver);
    Ok(connection)
}

pub(super) async fn connect_pubsub(
    info: &ConnectionInfo,
    tls: &Arc<ClientConfig>,
) -> Result<PubSub, RedisError> {
    PubSub::new(info.redis_settings(), stream(info, tls).await?).await
}

async fn stream(
    info: &ConnectionInfo,
    tls: &Arc<ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    // The URL parser never combines TLS with a Unix socket.
    let ConnectionAddr::Tcp(name, port) = info.addr() else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    // Try all addresses concurrently, as `redis` does without TLS, so that an unreachable one can't
    // use up the timeout.
    let addresses = lookup_host((name.as_str(), *port)).await?;
    let attempts: Vec<_> = addresses.map(TcpStream::connect).map(Box::pin).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("hostname did not resolve to any address"));
    }
    let (stream, _) = select_ok(attempts).await?;
    stream.set_nodelay(true)?;
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(super::USER_TIMEOUT))?;
    let name = ServerName::try_from(name.clone()).map_err(io::Error::other)?;
    TlsConnector::from(tls.clone()).connect(name, stream).await
}
