//! Requests that get no answer, and the effect on other requests in the same statement.

use std::time::Duration;

use coordinator_core::{Acquisition, LockError};
use coordinator_harness::{Proxy, Schema, fresh_schema};
use coordinator_postgres::PostgresConfig;
use tokio::time::{Instant, sleep, timeout};

use crate::takeovers::Process;
use crate::waits::{LONG, LONG_TTL, disable_polling, until_queued};
use coordinator_integration::postgres::client;

async fn at(schema: &Schema, name: &str, url: String) -> Process {
    let change = |mut config: PostgresConfig| {
        config.url = url;
        config
    };
    Process::with(schema, name, change).await
}

async fn behind(proxy: &Proxy, schema: &Schema) -> Process {
    at(schema, "far", proxy.url(schema.url())).await
}

/// F3: a lease exists before its fence is raised. If the server is lost in between, the caller must not be told that
/// nothing happened: the lease began with this claim, and not with the next.
#[tokio::test]
async fn a_grant_that_waits_for_its_fence_is_not_denied_when_the_server_is_lost() {
    let Some(schema) = fresh_schema() else { return };
    let proxy = Proxy::before(schema.url()).await.expect("a proxy");
    let (near, far) = (
        Process::with(&schema, "near", |config| config).await,
        behind(&proxy, &schema).await,
    );
    let token = near
        .granted(&near.claim("k", 1, Duration::from_secs(1)))
        .await;
    let (writer, watcher) = (client(schema.url()).await, client(schema.url()).await);
    let fenced = format!("begin; select {}.fence('k', {token})", schema.name());
    writer
        .batch_execute(&fenced)
        .await
        .expect("it is the newest");

    let claim = far.claim("k", 1, LONG_TTL);
    let asks = async {
        loop {
            match far.locks.acquire(&claim).await {
                Ok(Acquisition::HeldBy(_)) => far.locks.wait_turn(&claim).await.expect("a turn"),
                answer => return answer,
            }
        }
    };
    let cuts = async {
        let granted = format!(
            "select from {}.row_lease where owner = 'far'",
            schema.name()
        );
        while watcher.query(&granted, &[]).await.expect("rows").is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        proxy.refuse().await.expect("refused");
        proxy.reset_all().await;
    };
    let (answer, ()) = tokio::join!(timeout(LONG, asks), cuts);
    let answer = answer.expect("an answer in time");
    assert!(
        matches!(answer, Err(LockError::Indeterminate { .. })),
        "{answer:?}"
    );
}

/// D2: a waiter whose polls get no answer keeps its place, and is woken when the lease is free.
#[tokio::test]
async fn a_waiter_that_was_cut_off_is_called_all_the_same() {
    let Some(schema) = fresh_schema() else { return };
    let proxy = Proxy::before(schema.url()).await.expect("a proxy");
    let (near, far) = (
        Process::with(&schema, "near", |config| config).await,
        behind(&proxy, &schema).await,
    );
    let (held, wanted) = (near.claim("k", 1, LONG_TTL), far.claim("k", 1, LONG_TTL));
    let token = near.granted(&held).await;
    disable_polling(&schema).await;
    proxy.refuse().await.expect("refused");
    proxy.reset_all().await;
    let next = far.next(&wanted);
    tokio::pin!(next);
    // Long enough for two of its requests to fail.
    let cut = timeout(Duration::from_secs(5), &mut next).await;
    assert!(cut.is_err(), "it waits on: {cut:?}");
    proxy.accept().await.expect("open again");
    until_queued(&schema, "k", &mut next).await;
    let released = near.locks.release(&held, token, None).await;
    released.expect("released");
    timeout(LONG, next).await.expect("woken by a notification");
}

/// A proxy may keep a connection to a dead server open for minutes after that server was replaced.
#[tokio::test]
async fn a_session_that_answers_no_more_is_replaced() {
    let Some(schema) = fresh_schema() else { return };
    let proxy = Proxy::before(schema.url()).await.expect("a proxy");
    let far = behind(&proxy, &schema).await;
    far.granted(&far.claim("before", 1, LONG_TTL)).await;
    proxy.close_server_side().await;
    let (began, claim) = (Instant::now(), far.claim("after", 2, LONG_TTL));
    loop {
        let answer = timeout(LONG, far.locks.acquire(&claim)).await;
        match answer.expect("an answer, or that there is none") {
            Ok(Acquisition::Granted(_)) => break,
            Err(LockError::Unavailable { .. } | LockError::Indeterminate { .. }) => {}
            other => panic!("it is free: {other:?}"),
        }
        assert!(began.elapsed() < LONG, "nobody connects anew");
    }
}

/// A name that fails the statement must not affect other requests in the same batch.
#[tokio::test]
async fn a_name_that_the_database_cannot_hold_is_refused_alone() {
    let Some(mut schema) = fresh_schema() else {
        return;
    };
    let server = client(schema.url()).await;
    let database = format!("{}_latin", schema.name());
    let create = format!(
        "create database {database} encoding 'LATIN1' lc_collate 'C' lc_ctype 'C' template template0"
    );
    server.batch_execute(&create).await.expect("a database");
    schema.afterwards(format!("drop database {database} with (force)"));
    let (server, _) = schema
        .url()
        .rsplit_once('/')
        .expect("a database in the URL");
    let url = format!("{server}/{database}");
    let process = at(&schema, "a", url).await;
    let asks = (0..20).map(|number| {
        let name = if number == 7 {
            "ключ".to_owned()
        } else {
            format!("clé {number}")
        };
        let claim = process.claim(&name, number, LONG_TTL);
        let locks = process.locks.clone();
        async move { locks.acquire(&claim).await }
    });
    let answers = futures_util::future::join_all(asks).await;
    for (number, answer) in answers.iter().enumerate() {
        match answer {
            Err(LockError::Rejected { .. }) if number == 7 => {}
            Ok(Acquisition::Granted(_)) if number != 7 => {}
            other => panic!("{number}: {other:?}"),
        }
    }
}
