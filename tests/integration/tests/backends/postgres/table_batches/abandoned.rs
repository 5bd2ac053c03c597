//! How a new loop ends a batch that the previous one left open.

use std::time::Duration;

use coordinator_harness::Warnings;
use coordinator_node::Batches;
use coordinator_postgres::BatchConfig;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{Consumer, commit, consume, next};
use crate::postgres::waits::{LONG, until_rows};

async fn pid(session: &Client) -> i32 {
    session.query_one("select pg_backend_pid()", &[]).await.expect("a PID").get(0)
}

/// Starts a loop as a new process would, without the bound that an earlier poll found.
fn successor(consumer: &Consumer) -> Batches {
    let events = consumer.backend.event_table(consumer.store.sql("{schema}.events"), "id");
    let config = BatchConfig::new().idle_timeout(Duration::from_secs(2));
    consumer.shards[0].batches(&events, config).expect("valid settings")
}

/// C8: the idle timeout doesn't run during a statement, and a `COPY` that waits for data can't be
/// canceled. The successor also cancels its own wait more often than once a second.
#[tokio::test]
async fn a_handler_that_froze_in_a_statement_is_terminated() {
    let mut warnings = Warnings::listen();
    let Some(consumer) = Consumer::with_rows(1).await else {
        return;
    };
    let batch = next(&mut consumer.batches()).await.unwrap();
    let mut frozen = consumer.session("create table {schema}.applied (id bigint)").await;
    let pid = pid(&frozen).await;
    let mut tx = frozen.transaction().await.unwrap();
    let _claimed = batch.claim_in(&mut tx).await.unwrap();
    let copy = consumer.store.sql("copy {schema}.applied from stdin");
    let _unfinished = tx.copy_in::<_, &[u8]>(&copy).await.unwrap();

    let mut batches = successor(&consumer);
    let impatient = async {
        loop {
            if let Ok(batch) = timeout(Duration::from_millis(900), batches.next()).await {
                return batch.unwrap().unwrap();
            }
        }
    };
    let batch = timeout(LONG, impatient).await.expect("the frozen transaction ends");
    assert_eq!(commit(&batch, &mut consumer.session("").await).await.unwrap(), [1]);
    warnings.until(&["terminated the session", &pid.to_string()], LONG).await;
}

/// C8: a batch that has inserted into its own table also holds back the bound.
#[tokio::test]
async fn a_stuck_statement_is_canceled_and_keeps_its_session() {
    for earlier in ["select", "insert into {schema}.events default values"] {
        let Some(consumer) = Consumer::with_rows(1).await else {
            return;
        };
        let batch = next(&mut consumer.batches()).await.unwrap();
        let mut stuck = consumer.session("").await;
        let pid = pid(&stuck).await;
        let mut tx = stuck.transaction().await.unwrap();
        let _claimed = batch.claim_in(&mut tx).await.unwrap();
        tx.batch_execute(&consumer.store.sql(earlier)).await.unwrap();

        let take_over = async {
            let sleeping = format!(
                "select from pg_stat_activity where pid = {pid} and wait_event = 'PgSleep'"
            );
            until_rows(&consumer.store.client, &sleeping, 1).await;
            consume(&mut successor(&consumer), &mut consumer.session("").await).await
        };
        let (slept, ids) = tokio::join!(tx.batch_execute("select pg_sleep(60)"), take_over);
        assert_eq!(ids.unwrap(), [1]);
        assert_eq!(slept.unwrap_err().code(), Some(&SqlState::QUERY_CANCELED));
        tx.rollback().await.unwrap();
    }
}

/// C8: a migration that waits for the batch blocks every later read of the table.
#[tokio::test]
async fn a_batch_that_blocks_a_migration_is_ended() {
    let Some(consumer) = Consumer::with_rows(1).await else {
        return;
    };
    let batch = next(&mut consumer.batches()).await.unwrap();
    let mut frozen = consumer.session("create table {schema}.applied (id bigint)").await;
    let mut tx = frozen.transaction().await.unwrap();
    let _claimed = batch.claim_in(&mut tx).await.unwrap();
    let copy = consumer.store.sql("copy {schema}.applied from stdin");
    let _unfinished = tx.copy_in::<_, &[u8]>(&copy).await.unwrap();

    let migrator = consumer.session("").await;
    let pid = pid(&migrator).await;
    let take_over = async {
        let waiting = format!("select from pg_locks where pid = {pid} and not granted");
        until_rows(&consumer.store.client, &waiting, 1).await;
        consume(&mut successor(&consumer), &mut consumer.session("").await).await
    };
    let migration = consumer.store.sql("alter table {schema}.events add note text");
    let both = async { tokio::join!(migrator.batch_execute(&migration), take_over) };
    let (migrated, ids) = timeout(LONG, both).await.expect("the frozen transaction ends");
    migrated.unwrap();
    assert_eq!(ids.unwrap(), [1]);
}
