//! The socket of a session. We dial it ourselves, so that both addresses are known and a cut is
//! noticed.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_core::excerpt;
use socket2::{SockRef, Socket, TcpKeepalive};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::net::{TcpStream, lookup_host};
use tokio_util::either::Either;

use super::race::race;

/// The addresses of both ends, as seen from here (P7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SocketAddrs {
    /// A Unix socket of this machine.
    #[cfg_attr(not(unix), expect(dead_code, reason = "such sockets are Unix's"))]
    Local,
    /// Our address, and the server's.
    Tcp {
        ours: SocketAddr,
        theirs: SocketAddr,
    },
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostAddress {
    Tcp {
        /// The name or IP address to dial.
        host: String,
        /// The name that the certificate must be for.
        name: String,
        port: u16,
    },
    #[cfg_attr(not(unix), allow(dead_code, reason = "no such sockets here"))]
    Unix(PathBuf),
}

impl std::fmt::Display for HostAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp { name, port, .. } => write!(f, "{}:{port}", excerpt(name)),
            Self::Unix(path) => excerpt(&path.to_string_lossy()).fmt(f),
        }
    }
}

/// A TCP stream or a Unix stream.
#[cfg(unix)]
pub(crate) type SocketStream = Either<TcpStream, UnixStream>;
/// Always `Left`: this system has no Unix sockets.
#[cfg(not(unix))]
pub(crate) type SocketStream = Either<TcpStream, TcpStream>;

/// A connected socket.
#[derive(Debug)]
pub(crate) struct ConnectedSocket {
    pub(crate) stream: SocketStream,
    pub(crate) handle: SocketHandle,
}

/// What a session keeps of its socket after the driver has taken the stream.
#[derive(Debug)]
pub(crate) struct SocketHandle {
    pub(crate) addresses: SocketAddrs,
    /// Keeps the connection open for as long as this value lives, even when the runtime has shut
    /// down and dropped all its tasks.
    pub(crate) duplicate: Socket,
}

impl ConnectedSocket {
    /// Dials. A silent peer is noticed after about `silence`.
    pub(crate) async fn dial(address: &HostAddress, silence: Duration) -> io::Result<Self> {
        match address {
            HostAddress::Tcp { host, port, .. } => {
                let stream = connect_to_any_address(host, *port).await?;
                stream.set_nodelay(true)?;
                notice_silence(&stream, silence)?;
                Ok(Self {
                    handle: SocketHandle {
                        addresses: SocketAddrs::Tcp {
                            ours: stream.local_addr()?,
                            theirs: stream.peer_addr()?,
                        },
                        duplicate: SockRef::from(&stream).try_clone()?,
                    },
                    stream: Either::Left(stream),
                })
            }
            #[cfg(unix)]
            HostAddress::Unix(path) => {
                let stream = UnixStream::connect(path).await?;
                Ok(Self {
                    handle: SocketHandle {
                        addresses: SocketAddrs::Local,
                        duplicate: SockRef::from(&stream).try_clone()?,
                    },
                    stream: Either::Right(stream),
                })
            }
            #[cfg(not(unix))]
            HostAddress::Unix(_) => Err(io::Error::from(io::ErrorKind::Unsupported)),
        }
    }
}

/// Races the addresses of a name, because a dead first one would use up the whole timeout (P23).
async fn connect_to_any_address(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    // By position: the resolver may repeat an address.
    let positions: Vec<usize> = (0..addresses.len()).collect();
    let connect = |position: usize| TcpStream::connect(addresses[position]);
    match race(&positions, connect, |_| false).await {
        Ok((_, stream)) => Ok(stream),
        Err(mut errors) => Err(match errors.pop_last() {
            Some((_, error)) => error,
            None => io::Error::other("the name has no address"),
        }),
    }
}

/// Configures keepalive probes, each second and three at most, and the limit for unacknowledged
/// data. The connection must not end before `silence` has passed since the path was cut, and the
/// last data may be two seconds older than the cut (P18).
fn notice_silence(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let second = Duration::from_secs(1);
    let keepalive = TcpKeepalive::new().with_time(second);
    #[cfg(any(target_os = "linux", target_os = "macos", target_os = "windows"))]
    let keepalive = keepalive.with_interval(second);
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    let keepalive = keepalive.with_retries(3);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(silence + second * 2))?;
    #[cfg(not(target_os = "linux"))]
    let _ = silence;
    Ok(())
}
