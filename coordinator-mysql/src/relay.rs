//! Adds TLS to the backend's connections without relying on sqlx's TLS features.
//!
//! Each of sqlx's TLS features selects a crypto provider and trusted roots for every pool in the
//! program, so we can't enable one. Nor does sqlx accept a stream that we opened. Instead, it
//! connects to a single-use loopback port, and a task relays the bytes to the server over TLS.
//!
//! sqlx logs in with a random user name, which the relay checks and replaces. Other local processes
//! therefore can't use the connection or its client certificate.

mod login;
mod settings;

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_backend_kit::__private::{Closer, InUse, TlsMode, TlsSettings, poll_once};
use coordinator_backend_kit::lenient_timeout;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::{ConnectOptions as _, MySqlConnection};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::net::{TcpListener, TcpStream};

use self::settings::Settings;
use crate::config::MySqlConfig;
use crate::statement::STATEMENT_TIMEOUT;

/// The most that fits in one TLS record.
const CHUNK_BYTES: usize = 16 * 1024;

const COM_QUIT: [u8; 5] = [1, 0, 0, 0, 0x01];

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// A connection to the server.
type Stream = Box<dyn Transport>;

/// Sends `COM_QUIT` when dropped, because an exiting program doesn't relay the one from sqlx.
struct Upstream {
    stream: Stream,
    /// Whether the server has responded since we last wrote, so no request is half sent.
    is_idle: AtomicBool,
}

impl Drop for Upstream {
    fn drop(&mut self) {
        if *self.is_idle.get_mut() {
            poll_once(async {
                self.stream.write_all(&COM_QUIT).await?;
                self.stream.flush().await
            });
        }
    }
}

static IS_PREFERRED: AtomicBool = AtomicBool::new(!cfg!(feature = "tls"));

/// Makes this process use the relay even with the `tls` feature, which otherwise promises sqlx's verifier.
/// The command and the packages have no sqlx pools of their own, and only keep sqlx's TLS as a fallback.
pub fn prefer_tls_relay() {
    IS_PREFERRED.store(true, Ordering::Relaxed);
}

/// Connects through the relay, or returns `None` to leave the connection to sqlx. If sqlx's TLS verifies
/// as much, it takes over when the relay can't work.
pub(crate) async fn try_connect(
    options: &MySqlConnectOptions,
    tls: &TlsSettings,
    config: &MySqlConfig,
    closer: &Closer,
) -> Option<sqlx::Result<MySqlConnection>> {
    // With the application's features, sqlx may not trust the system's roots or use the installed
    // provider. Its `verify_ca` also installs a process-wide provider, or panics if there are two.
    let has_application_tls = !cfg!(any(feature = "tls", feature = "rustls-no-provider"))
        && sqlx_core::net::tls::available()
        && tls.mode < TlsMode::VerifyCa;
    let has_fallback = (cfg!(feature = "tls") || has_application_tls)
        && crate::tls::for_sqlx(options, tls).is_some();
    let is_preferred = IS_PREFERRED.load(Ordering::Relaxed);
    if has_fallback {
        let uses_relay = is_preferred && has_loopback(config.connect_timeout / 10).await;
        if !uses_relay {
            return None;
        }
    }

    let connected = connect(options, tls, closer).await;
    // The application's TLS library may support algorithms that ring doesn't.
    let is_unsupported = match &connected {
        Err(sqlx::Error::Io(error)) => error.kind() == io::ErrorKind::InvalidData,
        other => matches!(other, Err(sqlx::Error::InvalidArgument(_))),
    };
    if has_fallback && has_application_tls && is_unsupported { None } else { Some(connected) }
}

/// A sandbox can forbid loopback ports, or drop their packets.
async fn has_loopback(within: Duration) -> bool {
    let probe = async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        TcpStream::connect(listener.local_addr()?).await
    };
    matches!(lenient_timeout(within, probe).await, Ok(Ok(_)))
}

/// Connects as sqlx would if it supported TLS. An unusable file is an `InvalidArgument`.
async fn connect(
    options: &MySqlConnectOptions,
    tls: &TlsSettings,
    closer: &Closer,
) -> sqlx::Result<MySqlConnection> {
    let settings = Settings::of(options, tls);
    // Keep the port until sqlx has connected, so that no other process can take it over. Bind it
    // first, because the server blocks a host after too many abandoned handshakes.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .map_err(|error| without_loopback(&error))?;
    let server = dial(options).await?;
    let secret = format!("{:032x}", rand::random::<u128>());
    let local = settings.for_relay(listener.local_addr()?, &secret);

    let relay = async {
        let (mut client, _) = listener.accept().await?;
        client.set_nodelay(true)?;
        let server = login::relay(&mut client, server, &settings, &secret).await?;
        tokio::spawn(forward(client, server, closer.track()));
        Ok(())
    };
    // Poll the relay first. If it fails, sqlx would only report that the connection closed.
    let ((), connection) = tokio::try_join!(biased; relay, local.connect())?;
    Ok(connection)
}

/// Explains a failure that would otherwise look like the server's. A sandbox can forbid such ports.
fn without_loopback(error: &io::Error) -> sqlx::Error {
    let text = format!(
        "cannot open a port on 127.0.0.1, which TLS needs with `ssl-ca` or without the `tls` feature: {error}"
    );
    io::Error::other(text).into()
}

async fn dial(options: &MySqlConnectOptions) -> io::Result<Stream> {
    if let Some(path) = options.get_socket() {
        #[cfg(unix)]
        return Ok(Box::new(tokio::net::UnixStream::connect(path).await?));
        #[cfg(not(unix))]
        return Err(io::Error::other(format!(
            "cannot use `{}`: this platform has no Unix sockets",
            path.display()
        )));
    }
    let stream = TcpStream::connect((options.get_host(), options.get_port())).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Copies bytes until either side closes its connection, and then closes the other. Closing the backend
/// waits for this, so that the server gets `COM_QUIT` even if the process then ends with a signal.
async fn forward(mut client: TcpStream, stream: Stream, _in_use: InUse) {
    let mut server = Upstream { stream, is_idle: AtomicBool::new(false) };
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = split(&mut server.stream);
    let outcome = tokio::select! {
        biased;
        outcome = receive(&mut from_server, &mut to_client, &server.is_idle) => outcome,
        outcome = send(&mut from_client, &mut to_server, &server.is_idle) => outcome,
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "lost a connection to MySQL");
    }
}

async fn receive(
    server: &mut (impl AsyncRead + Unpin),
    client: &mut (impl AsyncWrite + Unpin),
    is_idle: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = server.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        is_idle.store(true, Ordering::Relaxed);
        client.write_all(&buffer[..length]).await?;
    }
}

/// Gives up if the server stops reading. While a write is blocked, we can't see
/// that sqlx has abandoned the connection.
async fn send(
    client: &mut (impl AsyncRead + Unpin),
    server: &mut (impl AsyncWrite + Unpin),
    is_idle: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = client.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        is_idle.store(false, Ordering::Relaxed);
        let write = async {
            server.write_all(&buffer[..length]).await?;
            server.flush().await
        };
        lenient_timeout(STATEMENT_TIMEOUT, write).await.map_err(|_| io::ErrorKind::TimedOut)??;
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::coop::{consume_budget, has_budget_remaining};

    use super::*;

    #[tokio::test]
    async fn a_task_that_has_used_up_its_budget_still_sends_com_quit() {
        let (client, mut server) = tokio::io::duplex(CHUNK_BYTES);
        let upstream = Upstream { stream: Box::new(client), is_idle: AtomicBool::new(true) };
        while has_budget_remaining() {
            consume_budget().await;
        }
        drop(upstream);

        let mut received = Vec::new();
        server.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, COM_QUIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_stops_reading_ends_the_relay() {
        let (mut server, _never_read) = tokio::io::duplex(16);
        let sent = send(&mut [0_u8; 32].as_slice(), &mut server, &AtomicBool::new(true)).await;
        assert_eq!(sent.map_err(|it| it.kind()), Err(io::ErrorKind::TimedOut));
    }
}
