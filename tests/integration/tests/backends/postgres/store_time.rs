//! The clock that schedules use, and the time of the last data loss (I1).

use coordinator_core::{Backend, StoreTime};
use coordinator_harness::{PgBouncer, Pooling, Postgres, Stop};
use coordinator_integration::postgres::client;
use coordinator_postgres::PostgresConfig;

use crate::postgres::store::{Store, backend};
use crate::postgres::waits::until;

/// Reads the store's time, waiting for the backend to reconnect if necessary.
async fn time(backend: &Backend) -> StoreTime {
    let checkpoints = backend.checkpoints.as_ref().expect("checkpoints");
    let read = async || checkpoints.store_time(&"g".into()).await;
    until("the store responds", async || read().await.is_ok()).await;
    read().await.expect("a reply").expect("a time")
}

#[tokio::test]
async fn intact_since_survives_a_restart_and_a_crash() -> anyhow::Result<()> {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let read = async || time(&backend(PostgresConfig::new(server.url())).await).await;
    let new = read().await;
    let restored = "set synchronous_commit = on; select coordinator.restored()";
    client(&server.url()).await.batch_execute(restored).await?;
    let since = read().await.intact_since;
    assert!(since >= Some(new.unix_millis));

    server.restart(Stop::Fast).await?;
    assert_eq!(read().await.intact_since, since);
    server.crash().await?;
    server.start_again().await?;
    assert_eq!(read().await.intact_since, since);
    Ok(())
}

/// A copied database gets a grace period, which is stored as a backdated quarantine.
#[tokio::test]
async fn a_copied_database_is_intact_since_it_was_first_used() -> anyhow::Result<()> {
    let Some(server) = Postgres::start(&[("coordinator.reconnect_grace", "10ms")]).await? else {
        return Ok(());
    };
    let backend = backend(PostgresConfig::new(server.url())).await;
    let before = time(&backend).await;
    let copied = "update coordinator.provenance set database_name = 'original', database_id = '1'";
    client(&server.url()).await.batch_execute(copied).await?;
    let after = time(&backend).await;
    assert!(after.intact_since >= Some(before.unix_millis));
    assert_eq!(time(&backend).await.intact_since, after.intact_since);
    Ok(())
}

#[tokio::test]
async fn reading_the_time_writes_only_to_correct_a_quarantine_in_the_future() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let backend = backend(store.config()).await;
    store.run("update {schema}.identity set since = now() + interval '30 days'").await;
    let first = time(&backend).await;
    assert!(first.intact_since <= Some(first.unix_millis));
    store.run("begin read only; select {schema}.store_time(); commit").await;
    assert_eq!(time(&backend).await.intact_since, first.intact_since);
}

#[tokio::test]
async fn a_pooled_connection_detects_truncated_tables() -> anyhow::Result<()> {
    let Some(store) = Store::shared().await else {
        return Ok(());
    };
    let Some(pooler) = PgBouncer::start(store.schema.url(), Pooling::Transaction, &[]).await?
    else {
        return Ok(());
    };
    let pooled = backend(PostgresConfig::new(pooler.url()).schema(store.schema.name())).await;
    let before = time(&pooled).await;
    store.run_exclusively("truncate {schema}.row_lease").await;
    assert!(time(&pooled).await.intact_since >= Some(before.unix_millis));
    Ok(())
}
