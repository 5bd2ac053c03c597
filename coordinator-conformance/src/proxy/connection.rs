//! Handles one proxied connection.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Network;
use super::pump::{Broken, pump};

/// How long a disconnect command waits for a pending connection to the server.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// How to close a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    Close,
    Reset,
    ServerSide,
    ClientSide,
    Silence,
}

/// A request to close a connection. Dropping it signals completion.
#[derive(Debug)]
pub(super) struct CloseCommand {
    pub(super) cut: Cut,
    pub(super) _done: oneshot::Sender<()>,
}

/// One client connection.
pub(super) struct Connection {
    id: u64,
    network: Arc<Network>,
    close_commands: mpsc::UnboundedReceiver<CloseCommand>,
}

/// The sockets of a connection. A closed side is `None`.
struct Sides {
    client: Option<TcpStream>,
    server: Option<TcpStream>,
    is_silent: bool,
}

impl Connection {
    pub(super) fn new(
        id: u64,
        network: Arc<Network>,
        close_commands: mpsc::UnboundedReceiver<CloseCommand>,
    ) -> Self {
        Self { id, network, close_commands }
    }

    /// Forwards data until both directions are closed, either by the peers or by a command.
    pub(super) async fn serve(mut self, client: TcpStream) {
        let mut sides = Sides { client: Some(client), server: None, is_silent: false };
        let connect = self.network.reach_server();
        tokio::pin!(connect);
        tokio::select! {
            biased;
            server = &mut connect => match server {
                Ok(server) => sides.server = Some(server),
                Err(_) => sides.reset(),
            },
            command = self.close_commands.recv() => {
                // The server may already have accepted the connection. If so, the server side must
                // be closed too. Silencing doesn't wait for that, which would prolong an outage.
                let is_silence = matches!(command, Some(CloseCommand { cut: Cut::Silence, .. }));
                if !is_silence {
                    let server = timeout(CONNECT_TIMEOUT, connect).await;
                    sides.server = server.ok().and_then(Result::ok);
                }
                sides.execute(command).await;
            }
        }

        while sides.client.is_some() || sides.server.is_some() {
            let command = tokio::select! {
                biased;
                command = self.close_commands.recv() => command,
                ended = sides.forward(&self.network) => {
                    if ended.is_err() {
                        sides.reset();
                    }
                    break;
                }
            };
            sides.execute(command).await;
        }
        drop(sides);
        self.network.connections().remove(&self.id);
    }
}

impl Network {
    /// Connects to the server once the mode allows traffic to it.
    async fn reach_server(&self) -> io::Result<TcpStream> {
        let mut mode = self.to_server.mode.subscribe();
        let open = mode.wait_for(|mode| mode.is_open()).await;
        // This cannot fail, because `self` owns the sender.
        drop(open.map_err(io::Error::other)?);
        let server = *self.server();
        TcpStream::connect(server).await
    }
}

impl Sides {
    /// Forwards data until both directions are closed. Never returns if only one side is left, or
    /// the connection is silent.
    async fn forward(&mut self, network: &Network) -> Result<(), Broken> {
        if self.is_silent {
            return pending().await;
        }
        let (Some(client), Some(server)) = (&mut self.client, &mut self.server) else {
            return pending().await;
        };
        client.set_nodelay(true).and(server.set_nodelay(true)).map_err(|_| Broken)?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let ((), ()) = tokio::try_join!(
            pump(from_client, to_server, &network.to_server),
            pump(from_server, to_client, &network.to_client),
        )?;
        Ok(())
    }

    async fn execute(&mut self, command: Option<CloseCommand>) {
        // `None` means that the proxy was dropped.
        match command.as_ref().map_or(Cut::Close, |command| command.cut) {
            Cut::Close => {
                close(self.client.take()).await;
                close(self.server.take()).await;
            }
            Cut::Reset => self.reset(),
            Cut::ServerSide => close(self.server.take()).await,
            Cut::ClientSide => close(self.client.take()).await,
            Cut::Silence => self.is_silent = true,
        }
    }

    fn reset(&mut self) {
        for side in [self.client.take(), self.server.take()].into_iter().flatten() {
            // This only fails if the socket is already closed.
            drop(SockRef::from(&side).set_linger(Some(Duration::ZERO)));
        }
    }
}

/// Closes a socket gracefully. The socket is drained first because unread bytes would cause a
/// reset.
async fn close(side: Option<TcpStream>) {
    let Some(mut side) = side else { return };
    let mut unread = [0; 4096];
    while matches!(side.try_read(&mut unread), Ok(read) if read > 0) {}
    // The peer may have closed first.
    drop(side.shutdown().await);
}
