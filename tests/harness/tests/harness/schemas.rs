//! Cleanup of per-test schemas.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use coordinator_harness::{Schema, fresh_schema};
use tokio_postgres::Client;

use crate::support::{TIMEOUT, TestResult, connect, value};

async fn exists(client: &Client, schema: &str) -> anyhow::Result<bool> {
    let count = format!("SELECT count(*) FROM pg_namespace WHERE nspname = '{schema}'");
    Ok(value(client, &count).await? == "1")
}

async fn create(client: &Client, schema: &Schema) -> TestResult {
    let name = schema.name();
    let create = format!("CREATE SCHEMA {name}; CREATE TABLE {name}.t (a int)");
    Ok(client.batch_execute(&create).await?)
}

#[tokio::test]
async fn drop_removes_the_schema_and_runs_cleanup_statements() -> TestResult {
    let Some(mut schema) = fresh_schema() else {
        return Ok(());
    };
    let client = connect(schema.url()).await?;
    create(&client, &schema).await?;
    let name = schema.name().to_owned();
    client.batch_execute(&format!("CREATE ROLE {name}")).await?;
    schema.afterwards(format!("DROP ROLE {name}"));
    assert!(exists(&client, &name).await?);
    drop(schema);
    assert!(!exists(&client, &name).await?);
    let roles = format!("SELECT count(*) FROM pg_roles WHERE rolname = '{name}'");
    assert_eq!(value(&client, &roles).await?, "0");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_failed_test_drops_its_schema_even_with_a_paused_clock() -> TestResult {
    let Some(schema) = fresh_schema() else {
        return Ok(());
    };
    let url = schema.url().to_owned();
    let name = schema.name().to_owned();
    // A paused clock does not work with a real socket, so another thread does the I/O.
    let query = move |schema: Option<Schema>| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = connect(&url).await?;
            if let Some(schema) = &schema {
                create(&client, schema).await?;
            }
            exists(&client, &name).await.map(|found| (found, schema))
        })
    };
    let first_query = query.clone();
    let (found, schema) = std::thread::spawn(move || first_query(Some(schema))).join().unwrap()?;
    assert!(found);
    let failed = catch_unwind(AssertUnwindSafe(|| {
        let _schema = schema;
        panic!("simulated test failure");
    }));
    assert!(failed.is_err());
    let (found, _) = std::thread::spawn(move || query(None)).join().unwrap()?;
    assert!(!found);
    Ok(())
}

#[tokio::test]
async fn a_leftover_transaction_does_not_block_cleanup() -> TestResult {
    let Some(schema) = fresh_schema() else {
        return Ok(());
    };
    let client = connect(schema.url()).await?;
    create(&client, &schema).await?;
    let left = connect(schema.url()).await?;
    let name = schema.name().to_owned();
    left.batch_execute(&format!("BEGIN; INSERT INTO {name}.t VALUES (1)")).await?;
    let started_at = Instant::now();
    drop(schema);
    assert!(started_at.elapsed() < TIMEOUT);
    assert!(!exists(&client, &name).await?);
    assert!(left.batch_execute("COMMIT").await.is_err());
    Ok(())
}
