//! Multi-host URLs in which one host never responds. `connect_timeout` is disabled, so waiting for
//! that host would hang.

use std::future::pending;
use std::io;

use anyhow::{Context, ensure};
use coordinator_core::with_causes;
use coordinator_harness::{Direction, Mode, PgBouncer, Pooling, Postgres, Proxy, Stop};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{acquire, backend, claim, round_trip};
use crate::postgres_faults::kit::{Fake, LONG, Tested};

async fn dead_host() -> io::Result<Fake> {
    Fake::serve(|client| async move {
        let _open = client;
        pending().await
    })
    .await
}

/// Prepends the dead host to the URL's host list.
fn after(dead: &Fake, url: &str) -> String {
    let url = url.replace('@', &format!("@{},", dead.address()));
    format!("{url}?connect_timeout=0&spill=always")
}

/// P23: an unresponsive first host doesn't block connections to the second.
#[tokio::test]
async fn a_dead_first_host_delays_no_session() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let Some(pooler) = PgBouncer::start(&server.url(), Pooling::Transaction, &[]).await? else {
        return Ok(());
    };
    let dead = dead_host().await?;
    for (name, url) in [("direct", server.url()), ("pooled", pooler.url())] {
        let store = backend(after(&dead, &url)).await?;
        acquire(&store, name).await?;
        timeout(LONG, round_trip(&store, name)).await??;
    }
    Ok(())
}

/// P23: the backend keeps retrying a standby even though the old primary is unresponsive.
#[tokio::test]
async fn a_standby_is_used_once_it_is_promoted_while_the_old_primary_hangs() -> Tested {
    let Some(primary) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).await?;
    let (ended, mut sessions) = watch::channel(0);
    let address = standby.address();
    let relay = Fake::serve(move |mut client| {
        let ended = ended.clone();
        async move {
            let mut server = TcpStream::connect(address).await?;
            let copied = copy_bidirectional(&mut client, &mut server).await;
            ended.send_modify(|count| *count += 1);
            copied.map(drop)
        }
    });
    let (dead, relay) = (dead_host().await?, relay.await?);
    let url = after(&dead, &primary.url_at(relay.address().port()));
    let promote = async {
        // Wait until the backend has tried the standby once and skipped it.
        timeout(LONG, sessions.wait_for(|count| *count > 0)).await??;
        Ok(standby.promote().await?)
    };
    let (store, ()) = tokio::try_join!(backend(url), promote)?;
    acquire(&store, "k").await?;
    // Dropping the server would block the relay, and shutdown waits a minute for a connection that
    // the relay has opened but not yet used.
    Ok(standby.stop(Stop::Immediate).await?)
}

/// P23: the old primary keeps its connections open, so the failover is only visible on the other
/// host.
#[tokio::test]
async fn an_open_session_is_abandoned_once_a_standby_is_promoted() -> Tested {
    let Some(primary) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    drop(backend(primary.url()).await?);
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).await?;
    let proxy = Proxy::to(primary.address())?;
    let url = primary.url_at(standby.port());
    let store = backend(url.replace('@', &format!("@{},", proxy.address()))).await?;
    let locks = store.locks.context("no locks")?;
    standby.promote().await?;
    proxy.set(Direction::Both, Mode::Hold);
    let unanswered = locks.acquire(&claim("k")).await;
    let error = with_causes(&unanswered.err().context("the old primary responded")?);
    ensure!(error.contains("a standby was promoted"), "{error}");
    Ok(())
}
