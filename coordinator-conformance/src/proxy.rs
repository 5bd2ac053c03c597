//! A TCP proxy between a client and a server that injects network faults on demand.
//!
//! It cannot simulate packet loss: the operating systems on both sides keep acknowledging, so
//! keepalives never fail through it. It needs tokio's real clock.
//!
//! To offer [`Faults::cut`](crate::Faults::cut), give each connection of the fixture a proxy of its
//! own, and keep the proxies of a namespace in the order in which they were made.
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

use connection::{Connection, Cut, Order};

/// How one direction of all connections behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// Bytes pass without delay.
    #[default]
    Pass,
    /// Nothing passes, not even the end of a connection. Bytes sent meanwhile are delivered afterwards.
    Hold,
    /// Bytes are discarded, and the end of a connection is not forwarded.
    Lose,
    /// Everything is delayed by this duration, and stays in order.
    Delay(Duration),
    /// Each connection is limited to this many bytes per second.
    Throttle(u64),
    /// Each connection passes this many more bytes, counted from now, and is then reset.
    CutAfter(u64),
}

impl Mode {
    /// Whether anything is delivered to the receiver.
    fn is_open(self) -> bool {
        !matches!(self, Self::Hold | Self::Lose)
    }
}

/// A direction, or both.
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

/// The state that the proxy's connections share.
#[derive(Debug)]
struct Network {
    server: Mutex<SocketAddr>,
    is_cut: AtomicBool,
    to_server: Channel,
    to_client: Channel,
    connections: Mutex<BTreeMap<u64, mpsc::UnboundedSender<Order>>>,
}

/// One direction.
#[derive(Debug, Default)]
struct Channel {
    mode: watch::Sender<Mode>,
    /// Bytes that have passed.
    passed: AtomicU64,
}

/// The listen backlog.
const WAITING: i32 = 1024;

/// A command to the accept task: stop or resume listening.
#[derive(Debug)]
enum ListenCommand {
    Close(oneshot::Sender<io::Result<()>>),
    Open(oneshot::Sender<io::Result<()>>),
}

impl Proxy {
    /// A proxy in front of the server at that address, on a port of 127.0.0.1. It runs on the
    /// tokio runtime of the caller.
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
        let (listen_commands, words) = mpsc::unbounded_channel();
        let task = tokio::spawn(attend(listener, words, Arc::clone(&network)));
        Ok(Self {
            address,
            network,
            listen_commands,
            task,
        })
    }

    /// A proxy in front of the server that a URL names by its host and port.
    pub async fn before(url: &str) -> io::Result<Self> {
        let (host, port) = route::host_and_port(url)?;
        let found = lookup_host((host, port)).await?.next();
        Self::to(found.ok_or(io::ErrorKind::NotFound)?)
    }

    /// Rewrites the URL to point at this proxy.
    pub fn url(&self, url: &str) -> String {
        route::through(url, self.address)
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The proxy's port on 127.0.0.1. It never changes.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Sets the mode of a direction, for existing and future connections. A write that is in
    /// progress still completes.
    pub fn set(&self, direction: Direction, mode: Mode) {
        for way in self.network.ways(direction) {
            way.mode.send_replace(mode);
        }
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.network.connections().len()
    }

    /// The number of bytes forwarded so far.
    pub fn passed(&self, direction: Direction) -> u64 {
        let ways = self.network.ways(direction).into_iter();
        ways.map(|way| way.passed.load(Ordering::Relaxed)).sum()
    }

    /// Resets all connections, and closes each new one at once until [`Proxy::heal`].
    pub async fn cut(&self) {
        self.network.is_cut.store(true, Ordering::SeqCst);
        self.reset_all().await;
    }

    /// Ends a [cut](Proxy::cut).
    pub fn heal(&self) {
        self.network.is_cut.store(false, Ordering::SeqCst);
    }

    /// Refuses new connections, like a host on which nothing listens. Existing connections stay
    /// open. Needs Linux; [`Proxy::cut`] does not.
    pub async fn refuse(&self) -> io::Result<()> {
        self.send_command(ListenCommand::Close).await
    }

    /// Accepts new connections again.
    pub async fn accept(&self) -> io::Result<()> {
        self.send_command(ListenCommand::Open).await
    }

    /// Routes new connections to another server, as when the address moves to that server. Existing
    /// connections stay open.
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

    /// Closes only the server side of all connections. The server sees that its clients are gone.
    /// The clients receive nothing until their side is closed too.
    pub async fn close_server_side(&self) {
        self.end_all(Cut::ServerSide).await;
    }

    /// Closes only the client side of all connections. The server does not notice.
    pub async fn close_client_side(&self) {
        self.end_all(Cut::ClientSide).await;
    }

    async fn send_command(
        &self,
        word: impl FnOnce(oneshot::Sender<io::Result<()>>) -> ListenCommand,
    ) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        let gone = || io::Error::other("the proxy has ended");
        self.listen_commands.send(word(done)).map_err(|_| gone())?;
        result.await.map_err(|_| gone())?
    }

    /// Sends a command to all existing connections, and waits until they have executed it.
    async fn end_all(&self, cut: Cut) {
        let reported: Vec<_> = {
            let connections = self.network.connections();
            let send_command = |connection: &mpsc::UnboundedSender<Order>| {
                let (done, result) = oneshot::channel();
                let order = Order { cut, _done: done };
                connection.send(order).ok().map(|()| result)
            };
            connections.values().filter_map(send_command).collect()
        };
        for result in reported {
            // Nothing is ever sent: the sender is dropped when the command is done or its
            // connection has ended.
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
    fn ways(&self, direction: Direction) -> Vec<&Channel> {
        match direction {
            Direction::ToServer => vec![&self.to_server],
            Direction::ToClient => vec![&self.to_client],
            Direction::Both => vec![&self.to_server, &self.to_client],
        }
    }

    fn server(&self) -> MutexGuard<'_, SocketAddr> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::UnboundedSender<Order>>> {
        self.connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Chooses a port itself, below the range for outgoing connections, because a socket loses a
/// system-assigned port when it stops listening.
fn listen_on_free_port() -> io::Result<std::net::TcpListener> {
    let random = RandomState::new();
    (0..200)
        .filter_map(|attempt| u16::try_from(10_000 + random.hash_one(attempt) % 5_000).ok())
        .find_map(|port| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok())
        .ok_or_else(|| io::Error::other("found no free port on 127.0.0.1 for the proxy"))
}

/// Accepts connections while listening, and handles commands to stop or resume.
async fn attend(
    listener: TcpListener,
    mut words: mpsc::UnboundedReceiver<ListenCommand>,
    network: Arc<Network>,
) {
    let mut opening = Opening::Listens(listener);
    for id in 0.. {
        let client = loop {
            let accepted = async {
                match &opening {
                    Opening::Listens(listener) => listener.accept().await,
                    Opening::Keeps(_) | Opening::Broken => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                word = words.recv() => match word {
                    Some(word) => turn(&mut opening, word),
                    None => return,
                },
                // An error means that the client left before it was accepted.
                accepted = accepted => if let Ok((client, _)) = accepted { break client },
            }
        };
        let (orders, given) = mpsc::unbounded_channel();
        {
            // Under the lock, so that a cut either finds this connection or is seen here.
            let mut connections = network.connections();
            if network.is_cut.load(Ordering::SeqCst) {
                continue;
            }
            connections.insert(id, orders);
        }
        tokio::spawn(Connection::new(id, Arc::clone(&network), given).serve(client));
    }
}

/// The proxy's socket. While it does not listen it keeps the port, or another test's server could
/// get the port and answer on it. The socket is never replaced: a process that is being spawned
/// briefly has a copy of every socket, so a closed listener could keep listening there and block a
/// new one.
enum Opening {
    Listens(TcpListener),
    Keeps(std::net::TcpListener),
    Broken,
}

impl Opening {
    /// On Linux this stops the socket and all its copies from listening, and keeps its port.
    fn close(self) -> io::Result<Self> {
        let Self::Listens(listener) = self else {
            return Ok(self);
        };
        let kept = listener.into_std()?;
        SockRef::from(&kept).shutdown(Shutdown::Read)?;
        Ok(Self::Keeps(kept))
    }

    fn open(self) -> io::Result<Self> {
        let Self::Keeps(kept) = self else {
            return Ok(self);
        };
        SockRef::from(&kept).listen(WAITING)?;
        Ok(Self::Listens(TcpListener::from_std(kept)?))
    }
}

fn turn(opening: &mut Opening, word: ListenCommand) {
    let before = std::mem::replace(opening, Opening::Broken);
    let (after, done) = match word {
        ListenCommand::Close(done) => (before.close(), done),
        ListenCommand::Open(done) => (before.open(), done),
    };
    // The caller may have stopped waiting.
    drop(done.send(after.map(|after| *opening = after)));
}
