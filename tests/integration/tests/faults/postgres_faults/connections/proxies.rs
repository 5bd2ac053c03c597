//! Distinguishing direct connections, proxies and poolers.

use std::io;
use std::net::SocketAddr;

use anyhow::Context;
use coordinator_core::{Backend, Guarantee};
use coordinator_harness::{PgBouncer, Pooling, Postgres};
use coordinator_postgres::{NetworkPath, PostgresConfig, Probe};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{acquire, backend, round_trip};
use crate::postgres_faults::kit::{Fake, Tested, connect, require_disabled};

/// Rewrites a protocol message's body, given its tag. Returns whether to forward the message.
type Rewrite = fn(u8, &mut Vec<u8>) -> bool;

/// Starts a proxy that opens one server connection per client and rewrites messages in both
/// directions.
async fn rewriting_proxy(server: SocketAddr, rewrite: Rewrite) -> io::Result<Fake> {
    Fake::serve(move |mut client| async move {
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut startup = read_body(&mut client).await?;
        // Only an `SSLRequest` is this short.
        if startup.len() == 4 {
            client.write_all(b"N").await?;
            startup = read_body(&mut client).await?;
        }
        server.write_all(&with_length(&startup)).await?;
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::select! {
            ended = forward(from_client, to_server, rewrite) => ended,
            ended = forward(from_server, to_client, rewrite) => ended,
        }
    })
    .await
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    rewrite: Rewrite,
) -> io::Result<()> {
    loop {
        let tag = from.read_u8().await?;
        let mut body = read_body(&mut from).await?;
        if rewrite(tag, &mut body) {
            let message = [vec![tag], with_length(&body)].concat();
            to.write_all(&message).await?;
        }
    }
}

async fn read_body(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut body = vec![0; from.read_u32().await? as usize - 4];
    from.read_exact(&mut body).await?;
    Ok(body)
}

fn with_length(body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap();
    [&length.to_be_bytes(), body].concat()
}

/// Replaces the PID in `BackendKeyData`, as Neon's proxy does.
fn random_pid(tag: u8, body: &mut [u8]) {
    if tag == b'K' {
        body[..4].copy_from_slice(&rand::random_range(i32::MIN..0).to_be_bytes());
    }
}

async fn path(url: &str) -> Tested<NetworkPath> {
    let probe = Probe::connect(PostgresConfig::new(url)).await?;
    Ok(probe.handshake().await?)
}

fn sees_deaths(store: &Backend) -> bool {
    let locks = store.locks.as_ref().expect("locks");
    locks.guarantees().has(Guarantee::SeesDeadHolders)
}

/// P7: with Unix sockets, the server never sees an address, so only the peer check can detect a
/// proxy.
#[cfg(unix)]
#[tokio::test]
async fn a_proxy_between_unix_sockets_is_not_a_direct_connection() -> Tested {
    use tokio::net::{UnixListener, UnixStream};
    use tokio_postgres::config::{Config, Host};

    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let direct = server.socket_url();
    let Host::Unix(far) = direct.parse::<Config>()?.get_hosts()[0].clone() else {
        panic!("{direct} is not a socket URL");
    };
    let near = coordinator_servers::Folder::new(None)?;
    let name = format!(".s.PGSQL.{}", server.port());
    let listener = UnixListener::bind(near.path().join(&name))?;
    let far = far.join(name);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = UnixStream::connect(&far).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    let proxied = format!("{direct}?host={}", near.path().display());
    assert_eq!(path(&proxied).await?, NetworkPath::Translated);
    assert!(!sees_deaths(&backend(proxied.as_str()).await?));
    assert!(sees_deaths(&backend(format!("{proxied}&direct=true")).await?));
    assert_eq!(path(&direct).await?, NetworkPath::Direct);
    assert!(sees_deaths(&backend(direct).await?));
    Ok(())
}

/// P7: the bus works through a proxy that rewrites PIDs, as long as the proxy forwards
/// notifications.
#[tokio::test]
async fn a_proxy_that_makes_up_pids_has_a_bus_if_it_forwards_notifications() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let like_neon = rewriting_proxy(server.address(), |tag, body| {
        random_pid(tag, body);
        true
    });
    let like_neon = like_neon.await?;
    let url = server.url_at(like_neon.address().port());
    assert_eq!(path(&url).await?, NetworkPath::Translated);
    let store = backend(url).await?;
    round_trip(&store, "news").await?;
    assert!(!sees_deaths(&store));

    let deaf = rewriting_proxy(server.address(), |tag, body| {
        random_pid(tag, body);
        tag != b'A'
    });
    let deaf = deaf.await?;
    let store = backend(server.url_at(deaf.address().port())).await?;
    assert!(store.bus.is_none());
    acquire(&store, "k").await
}

/// Substitutes another setting for `transaction_timeout`, which doesn't exist before Postgres 17.
fn with_stand_in_for_transaction_timeout(tag: u8, body: &mut Vec<u8>) -> bool {
    const NAME: &[u8] = b"'transaction_timeout'";
    let find = |body: &[u8]| body.windows(NAME.len()).position(|window| window == NAME);
    while let Some(start) = find(body).filter(|_| matches!(tag, b'P' | b'Q')) {
        body.splice(start..start + NAME.len(), *b"'backend_flush_after'");
    }
    true
}

const SESSION_STATE: &str = "select array(\
    select name || ' = ' || setting from pg_settings where source = 'session' and name <> 'application_name' \
    union all select pg_listening_channels() \
    union all select 'advisory lock' from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())";

/// P7: the pooler ignores our startup options, and shares one server connection between us and the
/// application.
#[tokio::test]
async fn settings_change_only_on_dedicated_connections() -> Tested {
    let settings = [("backend_flush_after", "8"), ("synchronous_commit", "off")];
    let Some(server) = Postgres::start(&settings).await? else {
        return Ok(());
    };
    let proxy = rewriting_proxy(server.address(), with_stand_in_for_transaction_timeout).await?;
    let url = server.url_at(proxy.address().port());
    let settings = [("ignore_startup_parameters", "options"), ("default_pool_size", "1")];
    let Some(pooler) = PgBouncer::start(&url, Pooling::Transaction, &settings).await? else {
        return Ok(());
    };
    let application = connect(&pooler.url()).await?;
    let state = async || -> Tested<Vec<String>> {
        Ok(application.query_typed_one(SESSION_STATE, &[]).await?.get(0))
    };
    let before = state().await?;
    let pooled = backend(format!("{}?spill=always", pooler.url())).await?;
    acquire(&pooled, "k").await?;
    round_trip(&pooled, "pooled").await?;
    assert_eq!(state().await?, before);

    let admin = connect(&server.url()).await?;
    require_disabled(&admin, "backend_flush_after").await?;
    let own = backend(format!("{url}?spill=always")).await?;
    let stored = round_trip(&own, "own").await;
    stored.context("the role's timeout applies to our own session")
}
