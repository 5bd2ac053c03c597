//! Opens a session's socket. We do this ourselves to get the local and peer addresses and to
//! control how quickly a partition is detected.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_core::__private::excerpt;
use socket2::{SockRef, Socket, TcpKeepalive};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::net::{TcpStream, lookup_host};
use tokio_util::either::Either;

use super::activity::{Activity, Monitored};
use super::race::race;

/// A socket's local and peer addresses (P7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SocketAddrs {
    /// A Unix socket.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only used on Unix"))]
    Local,
    /// A TCP socket.
    Tcp { ours: SocketAddr, theirs: SocketAddr },
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostAddress {
    Tcp {
        /// The hostname or IP address to connect to.
        host: String,
        /// The name to verify the certificate against.
        name: String,
        port: u16,
        /// Whether the name and the port could be pieces of an unescaped password.
        is_secret: bool,
    },
    #[cfg_attr(not(unix), allow(dead_code, reason = "only used on Unix"))]
    Unix(PathBuf),
}

impl std::fmt::Display for HostAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp { is_secret: true, .. } => f.write_str(
                "<hidden, because this may be part of the password; in passwords and database \
                 names, encode `@` as `%40`, `/` as `%2F` and `?` as `%3F`>",
            ),
            Self::Tcp { name, port, .. } => write!(f, "{}:{port}", excerpt(name)),
            Self::Unix(path) => excerpt(&path.to_string_lossy()).fmt(f),
        }
    }
}

/// A TCP stream or a Unix stream.
#[cfg(unix)]
pub(crate) type SocketStream = Either<TcpStream, UnixStream>;
/// Always `Left`, because this platform doesn't support Unix sockets.
#[cfg(not(unix))]
pub(crate) type SocketStream = Either<TcpStream, TcpStream>;

#[derive(Debug)]
pub(super) struct ConnectedSocket {
    pub(super) stream: Monitored<SocketStream>,
    pub(super) handle: SocketHandle,
}

/// A session's handle to its socket after the driver has taken the stream.
#[derive(Debug)]
pub(crate) struct SocketHandle {
    pub(crate) addresses: SocketAddrs,
    /// Keeps the connection open until this is dropped, even if the runtime has shut down.
    pub(crate) duplicate: Socket,
    pub(super) activity: Activity,
}

impl ConnectedSocket {
    /// Connects to `address`. An unresponsive peer is detected after about `silence`.
    pub(super) async fn dial(
        address: &HostAddress,
        silence: Duration,
        activity: Activity,
    ) -> io::Result<Self> {
        let (addresses, duplicate, stream) = match address {
            HostAddress::Tcp { host, port, .. } => {
                let stream = connect_to_any_address(host, *port).await?;
                stream.set_nodelay(true)?;
                configure_keepalive(&stream, silence)?;
                let ours = stream.local_addr()?;
                let theirs = stream.peer_addr()?;
                let duplicate = SockRef::from(&stream).try_clone()?;
                (SocketAddrs::Tcp { ours, theirs }, duplicate, Either::Left(stream))
            }
            #[cfg(unix)]
            HostAddress::Unix(path) => {
                let stream = UnixStream::connect(path).await?;
                let duplicate = SockRef::from(&stream).try_clone()?;
                (SocketAddrs::Local, duplicate, Either::Right(stream))
            }
            #[cfg(not(unix))]
            HostAddress::Unix(_) => return Err(io::Error::from(io::ErrorKind::Unsupported)),
        };
        Ok(Self {
            handle: SocketHandle { addresses, duplicate, activity: activity.clone() },
            stream: Monitored::new(stream, activity),
        })
    }
}

/// Races a hostname's addresses, so that an unreachable address can't use up the whole timeout
/// (P23).
async fn connect_to_any_address(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    // Race by index, because the resolver may return duplicates.
    let positions: Vec<usize> = (0..addresses.len()).collect();
    let connect = |position: usize| TcpStream::connect(addresses[position]);
    match race(&positions, connect, |_| false).await {
        Ok((_, stream)) => Ok(stream),
        Err(mut errors) => Err(match errors.pop_last() {
            Some((_, error)) => error,
            None => io::Error::other("the hostname did not resolve to any address"),
        }),
    }
}

/// Configures TCP keepalive, with probes one second apart, and `TCP_USER_TIMEOUT`. The connection
/// must survive a partition for at least `silence` on Linux, and 4 s elsewhere. Each limit is two
/// seconds longer, because the last packet may have arrived that long before the partition (P18).
fn configure_keepalive(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let second = Duration::from_secs(1);
    let keepalive = TcpKeepalive::new().with_time(second);
    #[cfg(any(target_os = "linux", target_os = "macos", target_os = "windows"))]
    let keepalive = keepalive.with_interval(second);
    #[cfg(target_os = "linux")]
    let keepalive = keepalive.with_retries(3);
    // The connection closes one second after the last probe. Windows sends ten by default.
    #[cfg(target_os = "macos")]
    let keepalive = keepalive.with_retries(5);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(silence + second * 2))?;
    #[cfg(not(target_os = "linux"))]
    let _ = silence;
    Ok(())
}
