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
/// The only answer that the driver reads: to its request for TLS, which it may insist on.
const ACCEPTS_TLS: &[u8] = b"S";

/// `None` if the server named no process.
pub(super) async fn backend_pid(client: &Client) -> Option<i32> {
    let (token, mut written) = (client.cancel_token(), Vec::new());
    let recorder = Recorder {
        written: &mut written,
        answers: ACCEPTS_TLS,
    };
    token.cancel_query_raw(recorder, NoEncryption).await.ok()?;
    let mut windows = written.windows(8);
    let pid = windows.find_map(|bytes| bytes.strip_prefix(&CANCEL_REQUEST))?;
    Some(i32::from_be_bytes(pid.try_into().ok()?)).filter(|pid| *pid != 0)
}

/// Stands in for a connection, and keeps what is written to it.
struct Recorder<'a> {
    written: &'a mut Vec<u8>,
    answers: &'a [u8],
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
        Pin::new(&mut self.answers).poll_read(context, buffer)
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

#[cfg(test)]
mod tests {
    use tokio_postgres::Config;
    use tokio_postgres::config::{SslMode, SslNegotiation};

    use super::*;

    /// `AuthenticationOk`, `BackendKeyData` with the PID 4711, and `ReadyForQuery`.
    const GREETING: &[u8] = b"R\0\0\0\x08\0\0\0\0K\0\0\0\x0c\0\0\x12\x67key!Z\0\0\0\x05I";

    /// An update of the driver may change what it writes. Every session would then seem pooled.
    #[tokio::test]
    async fn the_pid_is_found_with_each_way_to_negotiate_tls() -> anyhow::Result<()> {
        for (mode, negotiation, answer) in [
            (SslMode::Disable, SslNegotiation::Postgres, &b""[..]),
            (SslMode::Prefer, SslNegotiation::Postgres, b"N"),
            (SslMode::Require, SslNegotiation::Postgres, ACCEPTS_TLS),
            (SslMode::Require, SslNegotiation::Direct, b""),
        ] {
            let mut config = Config::new();
            config
                .user("me")
                .ssl_mode(mode)
                .ssl_negotiation(negotiation);
            let (written, answers) = (&mut Vec::new(), &[answer, GREETING].concat());
            let connects = config.connect_raw(Recorder { written, answers }, NoEncryption);
            let (client, _connection) = connects.await?;
            assert_eq!(backend_pid(&client).await, Some(4711), "{mode:?}");
        }
        Ok(())
    }
}
