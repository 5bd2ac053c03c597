//! Errors that an operator or a failover repairs while the backend keeps running.

use std::time::Duration;

use coordinator_core::{ErrorKind, Renewal, with_causes};
use coordinator_harness::{PgBouncer, Pooling, Postgres, Proxy};
use coordinator_integration::postgres::client;
use coordinator_postgres::{PostgresConfig, migration_sql, role_sql};

use crate::postgres::store::{Store, claim, granted, locks};
use crate::postgres::waits::until;

/// The next request succeeds, whether or not the session was replaced in the meantime.
#[tokio::test]
async fn a_role_works_again_as_soon_as_its_privilege_is_restored() {
    let Some(mut store) = Store::shared().await else {
        return;
    };
    let role = format!("{}_app", store.schema.name());
    store.run(&format!("create role {role} login password '{role}'")).await;
    store.schema.afterwards(format!("drop role {role}"));
    store.schema.afterwards(format!("drop owned by {role}"));
    let mut config = store.config().migrate(false);
    store.run(&migration_sql(&config).expect("valid")).await;
    store.run(&role_sql(&config, &role).expect("valid")).await;
    let host = config.url.rsplit('@').next().unwrap_or_default();
    let url = format!("postgres://{role}:{role}@{host}");
    let proxy = Proxy::before(&url).await.expect("cannot start the proxy");
    config.url = proxy.url(&url);
    let (a, mut held) = (locks(config).await, claim("k", "a"));
    let token = granted(&a, &held).await;
    // Untrusted renewals aren't delayed for batching.
    held.trusted = false;
    for (is_reset, kind) in [(false, ErrorKind::Rejected), (true, ErrorKind::Unavailable)] {
        store.run("revoke usage on schema {schema} from {schema}_app").await;
        if is_reset {
            proxy.reset_all().await;
        }
        let fails = async || a.renew(&held, token).await.is_err_and(|it| it.kind() == kind);
        until("renewals fail", fails).await;
        store.run("grant usage on schema {schema} to {schema}_app").await;
        let renewal = a.renew(&held, token).await;
        assert_eq!(renewal.expect("request failed"), Renewal::Renewed);
        granted(&a, &claim(&format!("new {is_reset}"), "a")).await;
    }
}

/// A pooler can move a running session to a standby, which can't read unlogged tables.
#[tokio::test]
async fn a_request_that_reaches_a_standby_is_retryable() {
    let Some(primary) = Postgres::start(&[]).await.expect("no primary") else {
        return;
    };
    let address = Proxy::to(primary.address()).expect("no proxy");
    let url = primary.url_at(address.port());
    let pooler = PgBouncer::start(&url, Pooling::Transaction, &[]).await;
    let Some(pooler) = pooler.expect("cannot start PgBouncer") else {
        return;
    };
    let config = PostgresConfig::new(pooler.url()).clean_every(Duration::MAX);
    let a = locks(config.trust_empty_store(true)).await;
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).await;
    let standby = standby.expect("no standby");
    address.lead_to(standby.address());
    address.close_all().await;
    until("the pooler has reached the standby", async || {
        let query = "select where pg_is_in_recovery()";
        let rows = client(&pooler.url()).await.query_typed(query, &[]).await;
        rows.is_ok_and(|rows| rows.len() == 1)
    })
    .await;
    let error = a.holder(&"k".into()).await.expect_err("a standby");
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error:?}");
    assert!(with_causes(&error).contains("standby"), "{error:?}");
}
