//! Migrations applied by an administrator, and upgrades under running clients.

use coordinator_harness::fresh_schema;
use coordinator_postgres::{PostgresBackend, PostgresConfig, Probe, migration_sql};

use crate::postgres::fixtures::migration_up_to;
use crate::postgres::store::{Store, claim, granted};
use coordinator_integration::postgres::client;

/// The script creates a schema, upgrades it from version 1, and is idempotent.
#[tokio::test]
async fn migration_sql_creates_and_upgrades_a_schema() {
    let Some(schema) = fresh_schema() else { return };
    let server = client(schema.url()).await;
    let config = PostgresConfig::new(schema.url()).schema(schema.name()).migrate(false);
    let statements = migration_sql(&config).expect("the configuration is valid");
    let steps = async || {
        let applied =
            format!("select array_agg(version order by version) from {}.history", schema.name());
        let row = server.query_one(&applied, &[]).await.expect("query failed");
        row.get::<_, Vec<i32>>(0)
    };
    let first = migration_up_to(&config, 1);
    server.batch_execute(&first).await.expect("statement failed");
    assert_eq!(steps().await, [1]);
    for _ in 0..2 {
        server.batch_execute(&statements).await.expect("applied");
        assert_eq!(steps().await, (1..=Probe::SCHEMA_VERSION).collect::<Vec<_>>());
    }
    PostgresBackend::connect(config).await.expect("cannot connect to the migrated schema");
}

/// Requests sent by a schema version 2 client. `$KEY` is a placeholder.
const ACQUIRE: &str = "select token from {schema}.acquire_leases(array[md5('$KEY')::uuid], array['$KEY'], array['old'], \
    array[md5('old')::uuid], array[1], array[30000000], array[null::bigint], array[1], false, false) where verdict = 'granted'";
const RENEW: &str = "select verdict from {schema}.row_lease as r, \
    {schema}.renew_leases(array[r.id], array[r.instance], array[r.token], array[30000000], array[true]) where r.key = 'held'";
const PROBE: &str = "select present_memory from {schema}.log_position(0, '')";

/// A version 2 client keeps its lease and store identity across the upgrade, even if its role has
/// no default privileges and a backup is reading the tables.
#[tokio::test]
async fn a_running_version_2_client_is_unaffected_by_the_upgrade() {
    let Some(mut store) = Store::shared().await else {
        return;
    };
    let role = format!("{}_guest", store.schema.name());
    store.run(&migration_up_to(&store.config(), 2)).await;
    store.run(&format!("create role {role}")).await;
    store.schema.afterwards(format!("drop role {role}"));
    store
        .run(&format!(
            "grant usage on schema {{schema}} to {role};
             grant select, insert, update, delete on all tables in schema {{schema}} to {role};
             set role {role}"
        ))
        .await;
    let token: i64 = store.scalar(&ACQUIRE.replace("$KEY", "held")).await;
    let identity: String = store.scalar(PROBE).await;
    let backup = client(store.schema.url()).await;
    let read = "begin; lock table {schema}.identity, {schema}.row_lease, {schema}.fence, {schema}.member in access share mode";
    backup.batch_execute(&store.sql(read)).await.expect("locks");

    let locks = store.locks().await;
    backup.batch_execute("commit").await.expect("commit failed");
    granted(&locks, &claim("new", "a")).await;
    assert_eq!(store.scalar::<String>(RENEW).await, "renewed");
    assert_eq!(store.scalar::<String>(PROBE).await, identity);
    assert!(store.scalar::<i64>(&ACQUIRE.replace("$KEY", "next")).await >= token);
    store.run("select {schema}.sweep(hashtextextended('{schema}', 0), 0)").await;
}
