//! Connections that go silent, and servers that are only slow (T8).

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use coordinator_conformance::proxy::{Direction, Mode, Proxy};
use coordinator_core::{Claim, ErrorKind, FencingToken, Frame, LockBackend, Renewal, Topic};
use coordinator_mysql::Credentials;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use sqlx::Executor as _;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::interceptor::{Interceptor, is_write};
use crate::sandbox::{LONG, Sandbox, TTL, connect, take, until};

type Locks = Arc<dyn LockBackend>;

/// Takes a lease that expires before a statement on a silent connection times out.
async fn take_briefly(locks: &Locks) -> (Claim, FencingToken) {
    let (mut held, token) = take(locks, "k").await;
    held.ttl = Duration::from_millis(9_500);
    assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
    (held, token)
}

/// Listings aren't batched, so each one needs a connection.
async fn read_concurrently(locks: &Locks, count: usize) {
    let key = "other".into();
    try_join_all((0..count).map(|_| locks.holders(&key))).await.unwrap();
}

/// T8: in the second case, silent reads occupy every connection.
#[tokio::test]
async fn a_renewal_succeeds_after_every_connection_goes_silent() {
    for reads in [0, 8] {
        let Some(sandbox) = Sandbox::shared() else {
            return;
        };
        let url = sandbox.server.url();
        let proxy = Proxy::before(&url).await.unwrap();
        let locks = connect(sandbox.config_at(&proxy.url(&url))).await.locks.unwrap();
        read_concurrently(&locks, 8).await;
        assert!(proxy.connections() > 1);
        let (held, token) = take_briefly(&locks).await;
        proxy.silence().await;
        let ((), renewal) =
            tokio::join!(read_concurrently(&locks, reads), locks.renew(&held, token));
        assert_eq!(renewal.unwrap(), Renewal::Renewed);
    }
}

/// T8
#[tokio::test]
async fn connection_attempts_from_an_outage_do_not_delay_the_recovery() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let url = sandbox.server.url();
    let proxy = Proxy::before(&url).await.unwrap();
    let config = sandbox.config_at(&proxy.url(&url)).connect_timeout(TTL);
    let locks = connect(config.max_connections(2)).await.locks.unwrap();
    let (held, token) = take(&locks, "k").await;
    proxy.close_all().await;
    proxy.set(Direction::Both, Mode::Hold);
    let outage = async {
        until(async || proxy.connections() >= 2).await;
        proxy.silence().await;
        proxy.set(Direction::Both, Mode::Pass);
    };
    let (renewal, ()) = tokio::join!(timeout(LONG, locks.renew(&held, token)), outage);
    assert_eq!(renewal.unwrap().unwrap(), Renewal::Renewed);
}

/// T8, P27: the unanswered write leaves no room for a second connection attempt.
#[tokio::test]
async fn a_write_that_was_lost_in_an_outage_does_not_delay_the_recovery() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let url = sandbox.server.url();
    let proxy = Proxy::before(&url).await.unwrap();
    let config = sandbox.config_at(&proxy.url(&url)).connect_timeout(TTL);
    let backend = connect(config.max_connections(2)).await;
    let (locks, bus) = backend.locks.zip(backend.bus).unwrap();
    let (held, token) = take(&locks, "k").await;
    let before = proxy.connections();
    proxy.set(Direction::Both, Mode::Hold);
    let batch = [Frame::new(Topic::new("t"), "a".into(), held.instance, "x".into())];
    let _publish = tokio::spawn(async move { bus.publish(&batch).await });
    until(async || proxy.connections() > before).await;
    proxy.silence().await;
    proxy.set(Direction::Both, Mode::Pass);
    let renewal = timeout(LONG, locks.renew(&held, token)).await;
    assert_eq!(renewal.unwrap().unwrap(), Renewal::Renewed);
}

/// T8
#[tokio::test]
async fn a_write_that_never_reaches_the_server_fails_in_time_for_a_retry() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let proxy = Interceptor::start(&sandbox).await;
    let locks = connect(proxy.config()).await.locks.unwrap();
    let (held, token) = take_briefly(&locks).await;
    let renew = || locks.renew(&held, token).map(|it| it.map_err(|it| it.kind()));
    let lost = renew().shared();
    let retried = async { (lost.clone().await, renew().await) };
    let (_, outcomes) = proxy.interrupt(lost.clone(), is_write, retried).await;
    assert_eq!(outcomes, Some((Err(ErrorKind::Indeterminate), Ok(Renewal::Renewed))));
}

/// T8
#[tokio::test]
async fn a_write_that_the_server_is_still_running_is_not_given_up() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let proxy = Interceptor::start(&sandbox).await;
    let locks = connect(proxy.config()).await.locks.unwrap();
    let (held, token) = take(&locks, "k").await;
    let mut blocker = sandbox.pool.acquire().await.unwrap();
    blocker.execute(sandbox.sql("LOCK TABLES $_record READ")).await.unwrap();
    let unlock = async {
        let probes = Cell::new(0);
        until(async || {
            let requests = proxy.take_requests().into_iter();
            probes.set(probes.get() + requests.filter(|it| it.contains("processlist")).count());
            probes.get() >= 2
        })
        .await;
        blocker.execute("UNLOCK TABLES").await.unwrap();
    };
    let (renewal, ()) = tokio::join!(locks.renew(&held, token), unlock);
    assert_eq!(renewal.unwrap(), Renewal::Renewed);
}

/// T8
#[tokio::test]
async fn a_slow_server_keeps_working_within_the_connection_limit() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let proxy = Interceptor::start(&sandbox).await;
    let locks = connect(proxy.config()).await.locks.unwrap();
    let (held, token) = take(&locks, "k").await;
    assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
    read_concurrently(&locks, 16).await;
    proxy.delay_responses(Duration::from_millis(1_500));
    // A closed connection can overlap with its replacement until the proxy next runs.
    let was_exceeded = Cell::new(false);
    let exceeded = until(async || {
        let is_exceeded = proxy.connections() > 4;
        was_exceeded.replace(is_exceeded) && is_exceeded
    });
    let work = async { tokio::join!(locks.renew(&held, token), read_concurrently(&locks, 3)).0 };
    tokio::select! {
        renewal = work => assert_eq!(renewal.unwrap(), Renewal::Renewed),
        () = exceeded => panic!("more than 4 connections were open"),
    }
}

/// T8, P22
#[tokio::test]
async fn a_reconnect_only_waits_for_the_provider_if_the_previous_password_is_refused() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    sandbox.run("CREATE USER $ IDENTIFIED BY 'one'; GRANT ALL ON app.* TO $").await;
    let url = sandbox.server.url_as(&sandbox.prefix, "unused");
    let proxy = Proxy::before(&url).await.unwrap();
    let (vault, secret) = watch::channel(Some("one"));
    let provide = move || {
        let mut secret = secret.clone();
        async move {
            let password = secret.wait_for(Option::is_some).await;
            password.map(|it| Credentials::password(it.unwrap_or_default()))
        }
    };
    let config = sandbox.config_at(&proxy.url(&url)).connect_timeout(TTL);
    let locks = connect(config.credentials(provide)).await.locks.unwrap();
    let (held, token) = take(&locks, "k").await;
    let renew = async || timeout(LONG, locks.renew(&held, token)).await.unwrap();
    vault.send_replace(None);
    proxy.silence().await;
    assert_eq!(renew().await.unwrap(), Renewal::Renewed);

    sandbox.run("ALTER USER $ IDENTIFIED BY 'two'").await;
    let calls = vault.receiver_count();
    proxy.close_all().await;
    let (renewal, ()) = tokio::join!(renew(), async {
        until(async || vault.receiver_count() > calls).await;
        vault.send_replace(Some("two"));
    });
    assert_eq!(renewal.unwrap(), Renewal::Renewed);
}
