//! Network fault injection with the proxy.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use coordinator_harness::{Direction, Mode, Proxy, shared};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::support::{TIMEOUT, TestResult, connect, value};

/// How long to watch for unexpected data. A slow machine can't cause a spurious failure.
const QUIET_PERIOD: Duration = Duration::from_millis(150);

/// Both ends of one connection through a proxy.
struct ProxiedConnection {
    proxy: Proxy,
    listener: TcpListener,
    client: TcpStream,
    server: TcpStream,
}

async fn proxied() -> anyhow::Result<ProxiedConnection> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let proxy = Proxy::to(listener.local_addr()?)?;
    let client = TcpStream::connect(proxy.address()).await?;
    let (server, _) = timeout(TIMEOUT, listener.accept()).await??;
    Ok(ProxiedConnection { proxy, listener, client, server })
}

/// Reads the next `count` bytes.
async fn read(stream: &mut TcpStream, count: usize) -> anyhow::Result<String> {
    let mut bytes = vec![0; count];
    timeout(TIMEOUT, stream.read_exact(&mut bytes)).await??;
    Ok(String::from_utf8(bytes)?)
}

/// Returns `true` if neither data nor EOF arrives within `QUIET_PERIOD`.
async fn is_silent(stream: &mut TcpStream) -> bool {
    timeout(QUIET_PERIOD, stream.read_u8()).await.is_err()
}

/// Discards data until EOF (`Ok(0)`) or an error.
async fn end(stream: &mut TcpStream) -> Result<usize, ErrorKind> {
    let mut bytes = [0; 1024];
    loop {
        match timeout(TIMEOUT, stream.read(&mut bytes)).await {
            Ok(Ok(0)) => return Ok(0),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(error.kind()),
            Err(_) => return Err(ErrorKind::TimedOut),
        }
    }
}

#[tokio::test]
async fn silence_affects_only_existing_connections() -> TestResult {
    let mut old = proxied().await?;
    old.proxy.silence().await;
    old.client.write_all(b"lost").await?;
    drop(old.client);
    assert!(is_silent(&mut old.server).await);

    let mut client = TcpStream::connect(old.proxy.address()).await?;
    let (mut server, _) = timeout(TIMEOUT, old.listener.accept()).await??;
    client.write_all(b"new").await?;
    assert_eq!(read(&mut server, 3).await?, "new");
    assert_eq!(old.proxy.writes(Direction::ToServer), 1);
    Ok(())
}

#[tokio::test]
async fn forwards_and_counts_bytes_and_supports_half_close() -> TestResult {
    let mut link = proxied().await?;
    link.client.write_all(b"question").await?;
    assert_eq!(read(&mut link.server, 8).await?, "question");
    link.client.shutdown().await?;
    assert_eq!(end(&mut link.server).await, Ok(0));
    link.server.write_all(b"answer").await?;
    assert_eq!(read(&mut link.client, 6).await?, "answer");
    assert_eq!(link.proxy.passed(Direction::ToServer), 8);
    assert_eq!(link.proxy.passed(Direction::Both), 14);
    drop(link.server);
    assert_eq!(end(&mut link.client).await, Ok(0));
    Ok(())
}

#[tokio::test]
async fn holding_one_direction_does_not_affect_the_other() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToClient, Mode::Hold);
    link.client.write_all(b"a").await?;
    assert_eq!(read(&mut link.server, 1).await?, "a");
    link.server.write_all(b"b").await?;
    assert!(is_silent(&mut link.client).await);
    link.proxy.set(Direction::ToClient, Mode::Pass);
    assert_eq!(read(&mut link.client, 1).await?, "b");
    Ok(())
}

#[tokio::test]
async fn a_held_client_does_not_learn_that_its_peer_is_gone() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToClient, Mode::Hold);
    drop(link.server);
    link.client.write_all(b"anybody there").await?;
    assert!(is_silent(&mut link.client).await);
    link.client.write_all(b"again").await?;
    assert!(is_silent(&mut link.client).await);
    link.proxy.set(Direction::ToClient, Mode::Pass);
    assert!(
        end(&mut link.client).await.is_ok_and(|read| read == 0) || link.proxy.connections() == 0
    );
    Ok(())
}

#[tokio::test]
async fn lost_bytes_never_arrive() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToServer, Mode::Lose);
    // This exceeds all socket buffers, so the write only completes if the proxy discards the data.
    timeout(TIMEOUT, link.client.write_all(&vec![0; 64 << 20])).await??;
    assert_eq!(link.proxy.passed(Direction::ToServer), 0);
    assert!(is_silent(&mut link.server).await);
    Ok(())
}

#[tokio::test]
async fn bytes_pass_again_after_a_loss() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToServer, Mode::Lose);
    link.client.write_all(b"-").await?;
    assert!(is_silent(&mut link.server).await);
    link.proxy.set(Direction::ToServer, Mode::Pass);
    link.client.write_all(b"kept").await?;
    link.client.shutdown().await?;
    // The proxy may not have read the first byte before the mode changed.
    let mut received = String::new();
    timeout(TIMEOUT, link.server.read_to_string(&mut received)).await??;
    assert_eq!(received.trim_start_matches('-'), "kept");
    Ok(())
}

#[tokio::test]
async fn delays_do_not_add_up() -> TestResult {
    const DELAY: Duration = Duration::from_millis(300);
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToServer, Mode::Delay(DELAY));
    let started_at = Instant::now();
    // The proxy needs 200 reads to forward this much data. If the delays accumulated, the test
    // would time out.
    let sent = "x".repeat(200 * 16 * 1024);
    let (written, received) = tokio::join!(
        timeout(TIMEOUT, link.client.write_all(sent.as_bytes())),
        read(&mut link.server, sent.len())
    );
    written??;
    assert_eq!(received?, sent);
    assert!(started_at.elapsed() >= DELAY, "{:?}", started_at.elapsed());
    Ok(())
}

#[tokio::test]
async fn throttling_limits_throughput() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToServer, Mode::Throttle(10_000));
    let started_at = Instant::now();
    link.client.write_all(&[b'x'; 3_000]).await?;
    read(&mut link.server, 3_000).await?;
    let took = started_at.elapsed();
    assert!(took >= Duration::from_millis(290), "{took:?}");
    Ok(())
}

#[tokio::test]
async fn cut_after_resets_the_connection_at_the_byte_limit() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.set(Direction::ToServer, Mode::CutAfter(3));
    link.client.write_all(b"12345").await?;
    assert_eq!(end(&mut link.client).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(link.proxy.passed(Direction::ToServer), 3);
    Ok(())
}

#[tokio::test]
async fn close_is_graceful_and_reset_is_not() -> TestResult {
    let mut closed = proxied().await?;
    closed.proxy.close_all().await;
    assert_eq!(end(&mut closed.client).await, Ok(0));
    assert_eq!(end(&mut closed.server).await, Ok(0));

    let mut reset = proxied().await?;
    reset.proxy.reset_all().await;
    assert_eq!(end(&mut reset.client).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(end(&mut reset.server).await, Err(ErrorKind::ConnectionReset));
    Ok(())
}

#[tokio::test]
async fn closing_the_server_side_is_invisible_to_the_client() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.close_server_side().await;
    assert_eq!(end(&mut link.server).await, Ok(0));
    assert!(is_silent(&mut link.client).await);
    link.client.write_all(b"anybody there").await?;
    assert!(is_silent(&mut link.client).await);
    link.proxy.close_all().await;
    assert!(end(&mut link.client).await.is_ok_and(|read| read == 0));
    Ok(())
}

#[tokio::test]
async fn refusing_new_connections_keeps_existing_ones() -> TestResult {
    let mut link = proxied().await?;
    link.proxy.refuse().await?;
    let error = TcpStream::connect(link.proxy.address()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    link.client.write_all(b"a").await?;
    assert_eq!(read(&mut link.server, 1).await?, "a");
    link.proxy.accept().await?;
    TcpStream::connect(link.proxy.address()).await?;
    timeout(TIMEOUT, link.listener.accept()).await??;
    Ok(())
}

#[tokio::test]
async fn a_connection_opened_during_a_hold_can_be_resumed_or_closed() -> TestResult {
    let link = proxied().await?;
    link.proxy.set(Direction::Both, Mode::Hold);
    let mut client = TcpStream::connect(link.proxy.address()).await?;
    client.write_all(b"a").await?;
    assert!(timeout(QUIET_PERIOD, link.listener.accept()).await.is_err());
    link.proxy.set(Direction::Both, Mode::Pass);
    let (mut server, _) = timeout(TIMEOUT, link.listener.accept()).await??;
    assert_eq!(read(&mut server, 1).await?, "a");

    link.proxy.set(Direction::Both, Mode::Hold);
    let mut other = TcpStream::connect(link.proxy.address()).await?;
    // Wait until the proxy has accepted the third connection.
    while link.proxy.connections() < 3 {
        tokio::task::yield_now().await;
    }
    timeout(TIMEOUT, link.proxy.close_all()).await?;
    assert_eq!(end(&mut other).await, Ok(0));
    Ok(())
}

#[tokio::test]
async fn clients_are_disconnected_when_the_server_or_proxy_is_gone() -> TestResult {
    let link = proxied().await?;
    let ProxiedConnection { proxy, listener, mut client, mut server } = link;
    drop(listener);
    let mut other = TcpStream::connect(proxy.address()).await?;
    assert_eq!(end(&mut other).await, Err(ErrorKind::ConnectionReset));
    drop(proxy);
    assert_eq!(end(&mut client).await, Ok(0));
    assert_eq!(end(&mut server).await, Ok(0));
    Ok(())
}

#[tokio::test]
async fn the_proxy_url_connects_to_the_server() -> TestResult {
    let Some(url) = shared() else { return Ok(()) };
    let proxy = Proxy::before(&url).await?;
    let client = connect(&proxy.url(&url)).await?;
    assert_eq!(value(&client, "SELECT 1").await?, "1");
    proxy.reset_all().await;
    assert!(client.batch_execute("SELECT 1").await.is_err());
    Ok(())
}
