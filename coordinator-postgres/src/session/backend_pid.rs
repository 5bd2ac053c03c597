//! Extracts the backend PID reported at startup, which is used to detect poolers (P7).
//!
//! The driver only exposes the PID in a cancel request, so we write a cancel request to an
//! in-memory buffer and parse it. Nothing is sent to the server.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// The code of the protocol's `CancelRequest`. The PID follows it.
const CANCEL_REQUEST: [u8; 4] = 80_877_102_u32.to_be_bytes();
/// The reply to an `SSLRequest`, which is the only response the driver reads here.
const ACCEPTS_TLS: &[u8] = b"S";

/// Returns the PID, or `None` if the server didn't report one.
pub(super) async fn backend_pid(client: &Client) -> Option<i32> {
    let token = client.cancel_token();
    let mut written = Vec::new();
    let recorder = Recorder { written: &mut written, responses: ACCEPTS_TLS };
    token.cancel_query_raw(recorder, NoEncryption).await.ok()?;
    let bytes = written.windows(8).find_map(|bytes| bytes.strip_prefix(&CANCEL_REQUEST))?;
    let pid = i32::from_be_bytes(bytes.try_into().ok()?);
    (pid != 0).then_some(pid)
}

/// A fake connection that records everything written to it.
struct Recorder<'a> {
    written: &'a mut Vec<u8>,
    responses: &'a [u8],
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.written.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Recorder<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.responses).poll_read(context, buffer)
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// A no-op TLS connector that keeps the recorded request readable.
struct NoEncryption;

impl<'a> TlsConnect<Recorder<'a>> for NoEncryption {
    type Stream = Recorder<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<Recorder<'a>>>;

    fn connect(self, recorder: Recorder<'a>) -> Self::Future {
        ready(Ok(recorder))
    }
}

#[cfg(test)]
mod tests {
    use tokio_postgres::Config;
    use tokio_postgres::config::{SslMode, SslNegotiation};

    use super::*;

    /// `AuthenticationOk`, `BackendKeyData` with the PID 4711, and `ReadyForQuery`.
    const GREETING: &[u8] = b"R\0\0\0\x08\0\0\0\0K\0\0\0\x0c\0\0\x12\x67key!Z\0\0\0\x05I";

    /// Guards against a driver update changing the request, which would make every session look
    /// pooled.
    #[tokio::test]
    async fn the_pid_is_found_in_every_tls_mode() -> anyhow::Result<()> {
        for (mode, negotiation, response) in [
            (SslMode::Disable, SslNegotiation::Postgres, &b""[..]),
            (SslMode::Prefer, SslNegotiation::Postgres, b"N"),
            (SslMode::Require, SslNegotiation::Postgres, ACCEPTS_TLS),
            (SslMode::Require, SslNegotiation::Direct, b""),
        ] {
            let mut config = Config::new();
            config.user("me").ssl_mode(mode).ssl_negotiation(negotiation);
            let (written, responses) = (&mut Vec::new(), &[response, GREETING].concat());
            let connects = config.connect_raw(Recorder { written, responses }, NoEncryption);
            let (client, _connection) = connects.await?;
            assert_eq!(backend_pid(&client).await, Some(4711), "{mode:?}");
        }
        Ok(())
    }
}
