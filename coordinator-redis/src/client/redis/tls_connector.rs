//! Opens connections with TLS. The library's own TLS would need a provider that the application
//! installs, and would read the system's certificates at each attempt. So the library is given
//! streams that are already encrypted.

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
    to: &ConnectionInfo,
    tls: &Arc<ClientConfig>,
    settings: AsyncConnectionConfig,
) -> Result<MultiplexedConnection, RedisError> {
    let stream = stream(to, tls).await?;
    let made = MultiplexedConnection::new_with_config(to.redis_settings(), stream, settings).await;
    let (connection, driver) = made?;
    // The task ends with the last clone of the connection.
    tokio::spawn(driver);
    Ok(connection)
}

pub(super) async fn connect_pubsub(
    to: &ConnectionInfo,
    tls: &Arc<ClientConfig>,
) -> Result<PubSub, RedisError> {
    PubSub::new(to.redis_settings(), stream(to, tls).await?).await
}

async fn stream(to: &ConnectionInfo, tls: &Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    // A URL cannot name both TLS and a socket.
    let ConnectionAddr::Tcp(name, port) = to.addr() else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    // Race the addresses, as the library does without TLS: a dead one would use up the timeout.
    let addresses = lookup_host((name.as_str(), *port)).await?;
    let attempts: Vec<_> = addresses.map(TcpStream::connect).map(Box::pin).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the host name has no address"));
    }
    let (stream, _) = select_ok(attempts).await?;
    stream.set_nodelay(true)?;
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(super::USER_TIMEOUT))?;
    let name = ServerName::try_from(name.clone()).map_err(io::Error::other)?;
    TlsConnector::from(tls.clone()).connect(name, stream).await
}
