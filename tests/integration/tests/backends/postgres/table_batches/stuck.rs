//! The warning about a loop that never finishes its batch.

use std::time::Duration;

use coordinator_harness::Warnings;
use coordinator_postgres::BatchConfig;

use super::{Consumer, TABLE, consume, next};
use crate::postgres::store::Store;
use crate::postgres::waits::LONG;

const STUCK: &str = "has not finished its batch";

/// The warning names the oldest overdue batch, so it would name an earlier shard by mistake.
#[tokio::test]
async fn only_a_loop_that_keeps_an_unsaved_batch_is_reported() {
    for is_claimed in [false, true] {
        let mut warnings = Warnings::listen();
        let Some(store) = Store::shared().await else {
            return;
        };
        let consumer = Consumer::start(store, 3, TABLE).await;
        consumer.insert(3).await;
        let config = BatchConfig::new().expression("id").idle_timeout(Duration::from_secs(2));
        let [mut paused, mut waiting, mut stuck] = [0, 1, 2]
            .map(|shard| consumer.shards[shard].batches(&consumer.events, config.clone()).unwrap());
        let mut session = consumer.session("").await;
        consume(&mut paused, &mut session).await.unwrap();
        consume(&mut waiting, &mut session).await.unwrap();

        let batch = next(&mut stuck).await.unwrap();
        let mut tx = session.transaction().await.unwrap();
        if is_claimed {
            drop(batch.claim_in(&mut tx).await.unwrap());
        }
        let parts = [STUCK, consumer.store.schema.name()];
        tokio::select! {
            warning = warnings.until(&parts, LONG) => assert!(warning.contains("shard=2"), "{warning}"),
            batch = waiting.next() => panic!("the table has no new rows: {batch:?}"),
        }
    }
}
