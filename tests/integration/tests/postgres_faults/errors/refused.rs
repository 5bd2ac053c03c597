//! Failed connections and unsuitable servers.

use coordinator_harness::{PgBouncer, Pooling, Postgres, Stop, shared};
use coordinator_node::{Bytes, Node, StartError, Topic};
use coordinator_postgres::{ConnectError, PostgresConfig};
use coordinator_servers::Port;

use super::fake::Fake;
use super::{SECRET, refusal, start_refusal};
use crate::kit::{LONG, Sandbox, Tested, Warnings, chain, connect, ms};

/// The host and port of the shared server.
pub(super) fn address(url: &str) -> &str {
    let host = url.rsplit('@').next().unwrap_or_default();
    host.split('/').next().unwrap_or_default()
}

#[tokio::test]
async fn a_wrong_password_and_an_unknown_database_say_where_to_look() -> Tested {
    let Some(url) = shared() else { return Ok(()) };
    let wrong = format!("postgres://nobody:{SECRET}@{}/postgres", address(&url));
    let (error, text) = refusal(wrong.as_str()).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    assert!(text.contains("check user, password"), "{text}");
    let (error, text) = start_refusal(&wrong).await;
    assert!(matches!(error, StartError::Connect(_)), "{error:?}");
    // The top-level message has the reason too, for users who do not print causes.
    assert!(
        error.to_string().contains("authentication failed"),
        "{error}"
    );
    assert!(
        text.contains("nobody:***@") && text.contains("check user"),
        "{text}"
    );

    // This also holds if another host in the list is silent, because waiting for that host would not help.
    let unused = Port::free()?;
    let port = unused.number();
    let one = address(&url);
    let several = format!("postgres://nobody:{SECRET}@{one},127.0.0.1:{port}/postgres");
    let (error, text) = refusal(several.as_str()).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    assert!(text.contains(one), "{text}");

    let (_, text) = refusal(format!("{}_none", url.trim_end_matches('/'))).await;
    assert!(text.contains("create the database"), "{text}");
    Ok(())
}

#[tokio::test]
async fn a_server_that_falls_silent_after_the_login_is_given_up() -> Tested {
    let server = Fake::that_only_welcomes().await?;
    let (error, _) = refusal(PostgresConfig::new(server.url()).connect_timeout(ms(1_000))).await;
    assert!(matches!(error, ConnectError::TimedOut { .. }), "{error:?}");
    Ok(())
}

#[tokio::test]
async fn the_error_names_each_unreachable_host() -> Tested {
    let unused = Port::free()?;
    let port = unused.number();
    let both = format!("postgres://me:{SECRET}@127.0.0.1:{port},localhost:{port}/db");
    let (_, text) = refusal(both).await;
    let named = format!("127.0.0.1:{port}, localhost:{port}");
    assert!(text.contains(&named), "{text}");
    Ok(())
}

/// A running server that temporarily refuses logins is not reported as unreachable, and its message appears only once.
#[tokio::test]
async fn a_server_that_is_full_or_starting_up_says_so_once() -> Tested {
    let settings = [
        ("max_connections", "4"),
        ("superuser_reserved_connections", "0"),
    ];
    let Some(server) = Postgres::start(&settings).await? else {
        return Ok(());
    };
    let mut all = Vec::new();
    // The session that checked the server's start may still occupy a slot.
    let fill = async {
        while all.len() < 4 {
            all.extend(connect(&server.url()).await.ok());
        }
    };
    tokio::time::timeout(LONG, fill).await?;
    let (error, text) = refusal(server.url()).await;
    assert!(matches!(error, ConnectError::NotNow { .. }), "{error:?}");
    assert!(
        error.is_transient() && text.contains("max_connections"),
        "{text}"
    );
    assert_eq!(text.matches("too many clients").count(), 1, "{text}");
    drop(all);

    let starting = Fake::that_refuses("57P03", "the database system is starting up").await?;
    let (error, text) = refusal(starting.url()).await;
    assert!(matches!(error, ConnectError::NotNow { .. }), "{error:?}");
    assert!(text.contains("wait until it takes connections"), "{text}");
    assert_eq!(text.matches("starting up (57P03)").count(), 1, "{text}");
    assert!(!text.contains("check that it runs"), "{text}");
    Ok(())
}

#[tokio::test]
async fn a_server_of_version_13_is_too_old() -> Tested {
    let fake = Fake::of_version(130_014, "13.14").await?;
    let (error, text) = refusal(fake.url()).await;
    assert!(matches!(error, ConnectError::TooOld { .. }), "{error:?}");
    assert!(
        text.contains("13.14") && text.contains("version 14 or later"),
        "{text}"
    );
    Ok(())
}

#[tokio::test]
async fn a_bad_schema_name_and_a_bad_parameter_are_rejected() -> Tested {
    let unused = Port::free()?;
    let url = format!("postgres://me:{SECRET}@127.0.0.1:{}/db", unused.number());
    let (error, text) = refusal(PostgresConfig::new(&url).schema("Quoted Name")).await;
    assert!(matches!(error, ConnectError::BadSchema { .. }), "{error:?}");
    assert!(text.contains("Quoted Name"), "{text}");
    let (_, text) = start_refusal(&format!("{url}?leases=perhaps")).await;
    assert!(text.contains("`advisory`, `row`"), "{text}");
    Ok(())
}

/// L6, P7: LISTEN does not work behind a pooler in transaction mode. The node reports what is missing and how to fix
/// it, and refuses only messages.
#[tokio::test]
async fn l6_behind_a_pooler_in_transaction_mode_messages_are_refused_with_the_way_out() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    for settings in [
        [("default_pool_size", "2")],
        [("server_reset_query_always", "1")],
    ] {
        let pooler = PgBouncer::start(sandbox.server(), Pooling::Transaction, &settings).await?;
        let Some(pooler) = pooler else { return Ok(()) };
        let mut warnings = Warnings::listen();
        let node = Node::builder("g")
            .url(sandbox.at(&pooler.url()))
            .start()
            .await?;
        let warning = warnings.until(&["pooler", "no bus"], LONG).await;
        assert!(
            warning.contains("URL that leads to the server itself"),
            "{warning}"
        );
        let topic = Topic::<Bytes>::named("t".to_owned());
        let error = node.bus().publish(&topic, &Bytes::new()).await.unwrap_err();
        assert!(chain(&error).contains("`bus`"), "{}", chain(&error));
        node.shutdown().await?;
    }
    Ok(())
}

/// A node may be started before its store. Errors that waiting cannot fix are reported at once.
#[tokio::test]
async fn a_node_waits_for_a_store_that_is_not_up_yet() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    server.stop(Stop::Fast).await?;
    let builder = || Node::builder("g").url(server.url());
    let started = builder().wait_for_store(LONG).start();
    let (node, up) = tokio::join!(started, async {
        // By then it has been refused.
        let refused = builder().start().await.expect_err("nobody is there");
        let refused = matches!(
            refused,
            StartError::Connect(coordinator_node::ConnectError::Unavailable { .. })
        );
        assert!(refused, "only who waits does");
        server.start_again().await
    });
    up?;
    node?.shutdown().await?;
    let unknown = format!("{}_none", server.url());
    let unknown = Node::builder("g")
        .url(unknown)
        .wait_for_store(LONG * 2)
        .start();
    assert!(tokio::time::timeout(LONG, unknown).await?.is_err());
    Ok(())
}

#[tokio::test]
async fn a_password_that_is_missing_is_asked_for() -> Tested {
    let Some(url) = shared() else { return Ok(()) };
    let (error, text) = refusal(format!("postgres://postgres@{}/postgres", address(&url))).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    assert!(text.contains("asks for a password"), "{text}");
    Ok(())
}
