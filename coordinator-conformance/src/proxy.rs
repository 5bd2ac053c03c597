//! A TCP proxy that injects network faults on demand.
//!
//! The proxy cannot simulate packet loss, because the operating system keeps acknowledging packets
//! and TCP keepalives never fail. It doesn't work with tokio's clock paused.
//!
//! To implement [`Faults::cut`](crate::Faults::cut), give each connection its own proxy, and store
//! each namespace's proxies in creation order.
//!
//! ```
//! use coordinator_conformance::proxy::Proxy;
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//! use tokio::net::{TcpListener, TcpStream};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> std::io::Result<()> {
//! let server = TcpListener::bind("127.0.0.1:0").await?;
//! let proxy = Proxy::to(server.local_addr()?)?;
//! let mut client = TcpStream::connect(proxy.address()).await?;
//! let _served = server.accept().await?;
//!
//! proxy.cut().await;
//! assert!(client.read_u8().await.is_err());
//!
//! proxy.heal();
//! let mut client = TcpStream::connect(proxy.address()).await?;
//! client.write_u8(7).await?;
//! assert_eq!(server.accept().await?.0.read_u8().await?, 7);
//! # Ok(())
//! # }
//! ```

mod connection;
mod pump;
mod route;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use connection::{CloseCommand, Connection, Cut};

/// How the proxy treats traffic in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// Forwards data immediately.
    #[default]
    Pass,
    /// Pauses forwarding until the mode is changed. This applies to both data and disconnects.
    Hold,
    /// Discards all data, and doesn't notify one side when the other disconnects.
    Lose,
    /// Delays all traffic by this duration, preserving order.
    Delay(Duration),
    /// Limits each connection to this many bytes per second.
    Throttle(u64),
    /// Resets each connection after forwarding this many more bytes.
    CutAfter(u64),
}

impl Mode {
    /// Returns whether this mode delivers data.
    fn is_open(self) -> bool {
        !matches!(self, Self::Hold | Self::Lose)
    }
}

/// A traffic direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From clients to the server.
    ToServer,
    /// From the server to clients.
    ToClient,
    /// Both directions.
    Both,
}

/// A proxy in front of one server. Dropping it closes all its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    network: Arc<Network>,
    listen_commands: mpsc::UnboundedSender<ListenCommand>,
    task: JoinHandle<()>,
}

/// State shared by all connections.
#[derive(Debug)]
struct Network {
    server: Mutex<SocketAddr>,
    is_cut: AtomicBool,
    to_server: Channel,
    to_client: Channel,
    connections: Mutex<BTreeMap<u64, mpsc::UnboundedSender<CloseCommand>>>,
}

/// State for one direction.
#[derive(Debug, Default)]
struct Channel {
    mode: watch::Sender<Mode>,
    /// The number of bytes forwarded.
    passed: AtomicU64,
    /// The number of writes that forwarded them.
    writes: AtomicU64,
}

/// The listen backlog.
const BACKLOG: i32 = 1024;

/// Tells the accept task to stop or resume listening.
#[derive(Debug)]
enum ListenCommand {
    Close(oneshot::Sender<io::Result<()>>),
    Open(oneshot::Sender<io::Result<()>>),
}

impl Proxy {
    /// Starts a proxy for `server` on the current tokio runtime, listening on a free port on
    /// 127.0.0.1.
    pub fn to(server: SocketAddr) -> io::Result<Self> {
        let listener = listen_on_free_port()?;
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let network = Arc::new(Network {
            server: Mutex::new(server),
            is_cut: AtomicBool::new(false),
            to_server: Channel::default(),
            to_client: Channel::default(),
            connections: Mutex::default(),
        });
        let (listen_commands, commands) = mpsc::unbounded_channel();
        let task = tokio::spawn(accept_loop(listener, commands, Arc::clone(&network)));
        Ok(Self { address, network, listen_commands, task })
    }

    /// Starts a proxy for the host and port in `url`.
    pub async fn before(url: &str) -> io::Result<Self> {
        let (host, port) = route::host_and_port(url)?;
        let server = lookup_host((host, port)).await?.next().ok_or(io::ErrorKind::NotFound)?;
        Self::to(server)
    }

    /// Rewrites the URL to point at this proxy.
    pub fn url(&self, url: &str) -> String {
        route::through(url, self.address)
    }

    /// Returns the address that clients should connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the proxy's port, which never changes.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Sets the mode for existing and future connections. A write in progress still completes.
    pub fn set(&self, direction: Direction, mode: Mode) {
        for channel in self.network.channels(direction) {
            channel.mode.send_replace(mode);
        }
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.network.connections().len()
    }

    /// Returns the number of bytes forwarded so far.
    pub fn passed(&self, direction: Direction) -> u64 {
        self.network
            .channels(direction)
            .into_iter()
            .map(|channel| channel.passed.load(Ordering::Relaxed))
            .sum()
    }

    /// Returns the number of writes forwarded so far. Toward the server, this approximates the
    /// number of round trips, because requests that arrive together count as one.
    pub fn writes(&self, direction: Direction) -> u64 {
        self.network
            .channels(direction)
            .into_iter()
            .map(|channel| channel.writes.load(Ordering::Relaxed))
            .sum()
    }

    /// Resets all connections, and immediately closes new ones until you call [`Proxy::heal`].
    pub async fn cut(&self) {
        self.network.is_cut.store(true, Ordering::SeqCst);
        self.reset_all().await;
    }

    /// Undoes [`Proxy::cut`].
    pub fn heal(&self) {
        self.network.is_cut.store(false, Ordering::SeqCst);
    }

    /// Stops listening, so that new connections are refused. Existing connections stay open. This
    /// only works on Linux, so use [`Proxy::cut`] for portable tests.
    pub async fn refuse(&self) -> io::Result<()> {
        self.send_command(ListenCommand::Close).await
    }

    /// Accepts new connections again.
    pub async fn accept(&self) -> io::Result<()> {
        self.send_command(ListenCommand::Open).await
    }

    /// Routes new connections to a different server, as in a failover. Existing connections stay
    /// open.
    pub fn lead_to(&self, server: SocketAddr) {
        *self.network.server() = server;
    }

    /// Closes all connections gracefully, on both sides.
    pub async fn close_all(&self) {
        self.end_all(Cut::Close).await;
    }

    /// Resets all connections, on both sides.
    pub async fn reset_all(&self) {
        self.end_all(Cut::Reset).await;
    }

    /// Closes only the server side of all connections. The server sees a disconnect, while clients
    /// hang until their side is closed too.
    pub async fn close_server_side(&self) {
        self.end_all(Cut::ServerSide).await;
    }

    /// Closes only the client side of all connections. The server does not notice.
    pub async fn close_client_side(&self) {
        self.end_all(Cut::ClientSide).await;
    }

    /// Permanently stops forwarding on all existing connections, like a NAT gateway that has
    /// forgotten them. Neither side sees a disconnect, and new connections work.
    pub async fn silence(&self) {
        self.end_all(Cut::Silence).await;
    }

    async fn send_command(
        &self,
        command: impl FnOnce(oneshot::Sender<io::Result<()>>) -> ListenCommand,
    ) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        let stopped = || io::Error::other("the proxy has stopped");
        self.listen_commands.send(command(done)).map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?
    }

    /// Sends a command to all existing connections, and waits until they have executed it.
    async fn end_all(&self, cut: Cut) {
        let completions: Vec<_> = {
            let connections = self.network.connections();
            let send_command = |connection: &mpsc::UnboundedSender<CloseCommand>| {
                let (done, result) = oneshot::channel();
                let command = CloseCommand { cut, _done: done };
                connection.send(command).ok().map(|()| result)
            };
            connections.values().filter_map(send_command).collect()
        };
        for result in completions {
            // The sender is dropped without sending when the command completes or the connection
            // closes.
            drop(result.await);
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
        self.network.connections().clear();
    }
}

impl Network {
    fn channels(&self, direction: Direction) -> Vec<&Channel> {
        match direction {
            Direction::ToServer => vec![&self.to_server],
            Direction::ToClient => vec![&self.to_client],
            Direction::Both => vec![&self.to_server, &self.to_client],
        }
    }

    fn server(&self) -> MutexGuard<'_, SocketAddr> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::UnboundedSender<CloseCommand>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Binds a random port below the ephemeral range. Binding port 0 won't work, because a socket loses
/// an OS-assigned port when it stops listening.
fn listen_on_free_port() -> io::Result<std::net::TcpListener> {
    let random = RandomState::new();
    (0..200)
        .filter_map(|attempt| u16::try_from(10_000 + random.hash_one(attempt) % 5_000).ok())
        .find_map(|port| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok())
        .ok_or_else(|| io::Error::other("no free port for the proxy on 127.0.0.1"))
}

/// Accepts connections while listening, and handles commands to stop or resume.
async fn accept_loop(
    listener: TcpListener,
    mut commands: mpsc::UnboundedReceiver<ListenCommand>,
    network: Arc<Network>,
) {
    let mut socket = Socket::Listening(listener);
    for id in 0.. {
        let client = loop {
            let accepted = async {
                match &socket {
                    Socket::Listening(listener) => listener.accept().await,
                    Socket::Bound(_) | Socket::Broken => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some(command) => apply_command(&mut socket, command),
                    None => return,
                },
                // An error means the client disconnected before it was accepted.
                accepted = accepted => if let Ok((client, _)) = accepted { break client },
            }
        };
        let (close_sender, close_commands) = mpsc::unbounded_channel();
        {
            // Hold the lock so that either `cut` sees this connection or we see `is_cut`.
            let mut connections = network.connections();
            if network.is_cut.load(Ordering::SeqCst) {
                continue;
            }
            connections.insert(id, close_sender);
        }
        tokio::spawn(Connection::new(id, Arc::clone(&network), close_commands).serve(client));
    }
}

/// The proxy's socket. It stays bound while not listening, so that another test can't take the
/// port.
///
/// The socket is never replaced. A newly forked process briefly holds a copy of every socket, which
/// could keep a closed listener alive and prevent rebinding.
enum Socket {
    Listening(TcpListener),
    Bound(std::net::TcpListener),
    Broken,
}

impl Socket {
    /// Stops listening but keeps the port. On Linux, this applies to all copies of the socket.
    fn close(self) -> io::Result<Self> {
        let Self::Listening(listener) = self else {
            return Ok(self);
        };
        let socket = listener.into_std()?;
        SockRef::from(&socket).shutdown(Shutdown::Read)?;
        Ok(Self::Bound(socket))
    }

    fn open(self) -> io::Result<Self> {
        let Self::Bound(socket) = self else {
            return Ok(self);
        };
        SockRef::from(&socket).listen(BACKLOG)?;
        Ok(Self::Listening(TcpListener::from_std(socket)?))
    }
}

fn apply_command(socket: &mut Socket, command: ListenCommand) {
    let before = std::mem::replace(socket, Socket::Broken);
    let (after, done) = match command {
        ListenCommand::Close(done) => (before.close(), done),
        ListenCommand::Open(done) => (before.open(), done),
    };
    let result = match after {
        Ok(after) => {
            *socket = after;
            Ok(())
        }
        Err(error) => Err(error),
    };
    // The caller may have stopped waiting.
    drop(done.send(result));
}
