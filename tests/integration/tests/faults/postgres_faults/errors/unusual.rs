//! Servers with unusual settings work without being reconfigured.

use coordinator_harness::Postgres;
use coordinator_node::{Bytes, Guarantee, Node, Topic};
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use tokio::time::timeout;

use super::fake::Fake;
use super::refused::address;
use crate::postgres_faults::kit::{LONG, Sandbox, Tested, connect, require_disabled};

/// Windows servers reject `client_connection_check_interval`, and RDS Proxy rejects all startup
/// options. Neither is a login failure.
#[tokio::test]
async fn a_server_that_refuses_an_option_is_used_without_it() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let windows = (
        "client_connection_check_interval",
        "22023",
        "invalid value for parameter \"client_connection_check_interval\": 1000",
    );
    let proxy = (
        "idle_session_timeout",
        "0A000",
        "Feature not supported: RDS Proxy currently doesn't support command-line options.",
    );
    for ((unwanted, code, words), has_bus) in [(windows, true), (proxy, false)] {
        let real = address(sandbox.server()).to_owned();
        let fake = Fake::before(real.clone(), unwanted, code, words).await?;
        let url = sandbox.server().replace(&real, &fake.address().to_string());
        let config = PostgresConfig::new(url).schema(sandbox.name());
        let config = config.trust_empty_store(true);
        let backend = PostgresBackend::connect(config).await?;
        assert_eq!(backend.outbox("g", "a").is_some(), has_bus);
        let node = Node::builder("g").backend(backend).start().await?;
        let held = timeout(LONG, node.lock("l").acquire()).await??;
        held.release().await?;
        node.shutdown().await?;
    }
    Ok(())
}

/// Neon reports `fsync = off`, but stores its WAL durably elsewhere.
#[tokio::test]
async fn a_server_that_is_durable_without_flushing_is_recognized_by_its_settings() -> Tested {
    for (settings, survives) in [(&[][..], false), (&[("neon.timeline_id", "a1")], true)] {
        let settings = [&[("fsync", "off")], settings].concat();
        let Some(server) = Postgres::start(&settings).await? else {
            return Ok(());
        };
        let node = Node::builder("g").url(server.url());
        let started = node.require([Guarantee::SurvivesCrash]).start().await;
        assert_eq!(started.is_ok(), survives, "{started:?}");
    }
    Ok(())
}

/// Emulates Amazon Aurora without logical replication.
///
/// The replacement for a built-in function must be inlined, and the query planner only inlines SQL
/// functions.
const REPORTS_NO_POSITION: &str = "\
    create function public.refuses() returns pg_lsn language plpgsql as $$ begin \
        raise exception using errcode = '55000', message = 'wal_level must be set to logical'; end $$; \
    set allow_system_table_mods = on; \
    create or replace function pg_catalog.pg_current_wal_lsn() returns pg_lsn language sql as 'select public.refuses()'; \
    create or replace function pg_catalog.pg_current_wal_flush_lsn() returns pg_lsn language sql as 'select public.refuses()'";

#[tokio::test]
async fn a_server_without_a_wal_position_works() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let client = connect(&server.url()).await?;
    client.batch_execute(REPORTS_NO_POSITION).await?;
    let reported = client.query("select pg_current_wal_flush_lsn()", &[]).await;
    assert!(reported.is_err(), "the server still reports a WAL position");
    for _ in 0..2 {
        let node = Node::builder("g").url(server.url()).start().await?;
        node.lock("l").acquire().await?.release().await?;
        node.shutdown().await?;
    }
    Ok(())
}

#[tokio::test]
async fn connect_applies_url_parameters() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let url = format!("{}?schema=of_the_url", server.url());
    PostgresBackend::connect(PostgresConfig::new(url)).await?;
    let client = connect(&server.url()).await?;
    let found = client.query_one("select to_regnamespace('of_the_url') is not null", &[]).await?;
    assert!(found.get::<_, bool>(0));
    Ok(())
}

/// Role defaults meant for other applications, each of which would break our sessions.
const DEFAULTS: &str = "\
    alter role postgres set default_transaction_read_only = on; \
    alter role postgres set default_transaction_isolation = serializable; \
    alter role postgres set statement_timeout = 1; \
    alter role postgres set lock_timeout = 1; \
    alter role postgres set idle_session_timeout = 1; \
    alter role postgres set idle_in_transaction_session_timeout = 1; \
    do $$ begin if current_setting('server_version_num')::int >= 170000 then \
        alter role postgres set transaction_timeout = '1min'; end if; end $$";

#[tokio::test]
async fn role_defaults_do_not_affect_our_sessions() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let admin = connect(&server.url()).await?;
    admin.batch_execute(DEFAULTS).await?;
    let url = format!("{}?spill=always", server.url());
    let start = |name: &'static str| Node::builder("g").member(name).url(url.as_str()).start();
    let (a, b) = (start("a").await?, start("b").await?);
    // This timeout also applies to the statement that disables it, so it can't be as short as the
    // others. Check its value instead.
    require_disabled(&admin, "transaction_timeout").await?;
    let topic = Topic::<Bytes>::named("t".to_owned());
    let mut received = b.bus().subscribe(&topic).await?;
    a.bus().publish(&topic, &Bytes::from_static(b"stored")).await?;
    timeout(LONG, received.next()).await?;
    let held = a.lock("l").acquire().await?;
    let waits = b.lock("l");
    let (waited, released) = tokio::join!(timeout(LONG, waits.acquire()), held.release());
    released?;
    waited??.release().await?;
    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}
