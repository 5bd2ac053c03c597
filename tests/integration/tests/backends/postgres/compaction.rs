//! Cleanup must hold its locks only briefly because they block renewals (K3).

use coordinator_harness::{Postgres, Schema};
use coordinator_integration::postgres::client;
use coordinator_postgres::Probe;

use crate::postgres::fixtures::migration_up_to;
use crate::postgres::store::Store;
use crate::postgres::waits::{until, until_rows};

/// Creates dead row versions by renewing 100 leases 100 times.
const RENEW: &str = "
    insert into {schema}.row_lease (id, key, owner, instance, attempt, token, expires_at, memory)
        select gen_random_uuid(), i, 'a', gen_random_uuid(), 1, {schema}.wall(), clock_timestamp(), ''
        from generate_series(1, 100) as i;
    do $$ begin for i in 1..100 loop
        update {schema}.row_lease set expires_at = clock_timestamp();
    end loop; end $$";
const COMPACT: &str = "select {schema}.compact_table('{schema}.row_lease')";

/// Creates the schema without connecting a backend, so that cleanup only runs when the test
/// triggers it.
async fn create(store: &Store) {
    store
        .run(&migration_up_to(&store.config(), Probe::SCHEMA_VERSION))
        .await;
    store
        .run("update {schema}.identity set since = '-infinity'; insert into {schema}.name_sweep default values")
        .await;
}

/// While the snapshot is open, rewriting the table would copy every newer row version under an
/// exclusive lock.
#[tokio::test]
async fn a_table_bloated_by_renewals_is_compacted_only_after_an_old_snapshot_ends() {
    let server = Postgres::start(&[("autovacuum", "off")]).await;
    let Some(server) = server.expect("cannot start Postgres") else {
        return;
    };
    let store = Store::of(Schema::at(server.url())).await;
    create(&store).await;
    let backup = client(store.schema.url()).await;
    let begin = "begin isolation level repeatable read; select 1";
    backup.batch_execute(begin).await.expect("statement failed");
    store.run(RENEW).await;
    let more = "select has_more from {schema}.sweep_names(1, 0)";
    while store.scalar::<bool>(more).await {}
    assert!(!store.scalar::<bool>(COMPACT).await);

    backup.batch_execute("commit").await.expect("commit failed");
    until("the table is compacted", async || {
        store.scalar::<bool>(COMPACT).await
    })
    .await;
}

/// Behind a pooler or with an application's pool, the commit is a separate round trip.
#[tokio::test]
async fn a_client_that_freezes_before_committing_a_cleanup_is_disconnected() {
    let Some(store) = Store::shared().await else {
        return;
    };
    create(&store).await;
    for statement in [
        COMPACT,
        "select {schema}.sweep_names(hashtext('{schema}'), 0)",
        "select {schema}.sweep(hashtext('{schema}'), 0)",
    ] {
        let frozen = client(store.schema.url()).await;
        let pid = frozen.query_one("select pg_backend_pid()", &[]).await;
        let pid: i32 = pid.expect("query failed").get(0);
        let begin = store.sql(&format!("begin; {statement}"));
        frozen
            .batch_execute(&begin)
            .await
            .expect("statement failed");
        let session = format!("select from pg_stat_activity where pid = {pid}");
        until_rows(&store.client, &session, 0).await;
    }
}
