//! The statements that an administrator applies where programs may not migrate the schema.

use coordinator_harness::fresh_schema;
use coordinator_postgres::{PostgresBackend, PostgresConfig, migration_sql};

use coordinator_integration::postgres::client;

/// The statements create a schema, and upgrade one of version 1. Running them again changes nothing.
#[tokio::test]
async fn printed_statements_make_a_schema_and_bring_an_older_one_up_to_date() {
    let Some(schema) = fresh_schema() else { return };
    let server = client(schema.url()).await;
    let config = PostgresConfig::new(schema.url())
        .schema(schema.name())
        .migrate(false);
    let statements = migration_sql(&config).expect("a name that can be");
    let steps = async || {
        let applied = format!(
            "select array_agg(version order by version) from {}.history",
            schema.name()
        );
        let row = server.query_one(&applied, &[]).await.expect("a history");
        row.get::<_, Vec<i32>>(0)
    };
    // The first step alone, as an older version printed it.
    let (first, _) = statements
        .split_once("where version = 2)")
        .expect("a second step");
    let (first, _) = first
        .rsplit_once("do $coordinator$")
        .expect("its beginning");
    server
        .batch_execute(&format!("{first} commit;"))
        .await
        .expect("made");
    assert_eq!(steps().await, [1]);
    for _ in 0..2 {
        server.batch_execute(&statements).await.expect("applied");
        assert_eq!(steps().await, [1, 2]);
    }
    PostgresBackend::connect(config).await.expect("it serves");
}
