//! Batched lease requests.

use coordinator_harness::fresh_schema;
use coordinator_postgres::PostgresConfig;

use crate::postgres::waits::until_rows;
use coordinator_integration::postgres::{client, connect};

/// R1: rows are created and locked in ID order, not request order, to avoid deadlocks. In this
/// test, another session inserts two rows one at a time. A batch that requests both must block on
/// the first row without touching the second.
#[tokio::test]
async fn a_batch_creates_rows_in_id_order() {
    let Some(schema) = fresh_schema() else { return };
    let _backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let (other, batch) = (client(schema.url()).await, client(schema.url()).await);
    let pid = "select pg_backend_pid()";
    let pid: i32 = batch.query_one(pid, &[]).await.expect("query failed").get(0);
    let row = |id: u8| {
        format!(
            "insert into {}.row_lease (id, key, owner, instance, attempt, token, expires_at, memory) values \
             ('00000000-0000-0000-0000-00000000000{id}', '{id}', 'other', gen_random_uuid(), 1, 1, clock_timestamp(), '')",
            schema.name()
        )
    };
    other.batch_execute("begin").await.expect("cannot begin a transaction");
    other.batch_execute(&row(1)).await.expect("statement failed");
    let both = format!(
        "select count(*) from {}.acquire_leases(array['00000000-0000-0000-0000-000000000002', '00000000-0000-0000-0000-000000000001']::uuid[], \
         '{{2,1}}', '{{me,me}}', array[gen_random_uuid(), gen_random_uuid()], '{{1,1}}', '{{1000000,1000000}}', '{{null,null}}', '{{2,1}}', false, true)",
        schema.name()
    );
    let task = tokio::spawn(async move { batch.query_one(&both, &[]).await });
    let waits = format!("select where cardinality(pg_blocking_pids({pid})) > 0");
    until_rows(&other, &waits, 1).await;
    other.batch_execute(&row(2)).await.expect("no deadlock");
    other.batch_execute("commit").await.expect("commit failed");
    let responses = task.await.expect("task panicked").expect("batch failed");
    assert_eq!(responses.get::<_, i64>(0), 2);
}
