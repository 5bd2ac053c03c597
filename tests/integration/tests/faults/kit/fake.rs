//! Fake servers.

use std::io;
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A server that runs the same handler for every connection. It stops when dropped.
///
/// `S` names the store, so that each store can add constructors that speak its protocol.
pub(crate) struct Fake<S> {
    address: SocketAddr,
    task: JoinHandle<()>,
    store: PhantomData<S>,
}

impl<S> Fake<S> {
    pub(crate) async fn serve<F>(
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> io::Result<Self>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client));
            }
        });
        Ok(Self { address, task, store: PhantomData })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl<S> Drop for Fake<S> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
