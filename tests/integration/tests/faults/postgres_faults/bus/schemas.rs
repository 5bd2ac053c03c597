//! Concurrent schema creation.

use coordinator_postgres::PostgresBackend;
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::postgres_faults::kit::{LONG, Sandbox, Tested, connect};

/// B14: when 24 backends connect concurrently, only one creates the schema.
#[tokio::test]
async fn b14_concurrent_connects_create_the_schema_once() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let connects = (0..24).map(|_| PostgresBackend::connect(sandbox.config()));
    let backends = timeout(LONG * 2, try_join_all(connects)).await??;
    assert!(backends.iter().all(|backend| backend.store() == backends[0].store()));
    let made = sandbox.sql("select count(*), max(version)::bigint from {schema}.history");
    let steps = connect(sandbox.server()).await?.query_one(&made, &[]).await?;
    let (steps, newest): (i64, i64) = (steps.get(0), steps.get(1));
    assert_eq!(steps, newest, "each migration should run once");
    Ok(())
}
