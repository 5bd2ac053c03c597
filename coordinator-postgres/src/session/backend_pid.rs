//! Finds the PID with which the backend greeted us: a pooler is recognised by a different one (P7).
//!
//! The driver reveals it only in a request to cancel a query. So it writes one into memory, where
//! the PID is read. Nothing is sent, and nothing is cancelled.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// The code of the protocol's `CancelRequest`. The PID follows it.
const CANCEL_REQUEST: [u8; 4] = 80_877_102_u32.to_be_bytes();

/// `None` if the server named no process.
pub(super) async fn backend_pid(client: &Client) -> Option<i32> {
    let (token, mut written) = (client.cancel_token(), Vec::new());
    let recorded = token.cancel_query_raw(Recorder(&mut written), NoEncryption);
    recorded.await.ok()?;
    let mut windows = written.windows(8);
    let pid = windows.find_map(|bytes| bytes.strip_prefix(&CANCEL_REQUEST))?;
    Some(i32::from_be_bytes(pid.try_into().ok()?)).filter(|pid| *pid != 0)
}

/// Stands in for a connection, and keeps what is written to it.
struct Recorder<'a>(&'a mut Vec<u8>);

impl AsyncWrite for Recorder<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The driver reads only the answer to its request for TLS, which it may insist on. `S` accepts it.
impl AsyncRead for Recorder<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// Stands in for TLS, so that the recorded request stays readable.
struct NoEncryption;

impl<'a> TlsConnect<Recorder<'a>> for NoEncryption {
    type Stream = Recorder<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<Recorder<'a>>>;

    fn connect(self, recorder: Recorder<'a>) -> Self::Future {
        ready(Ok(recorder))
    }
}
