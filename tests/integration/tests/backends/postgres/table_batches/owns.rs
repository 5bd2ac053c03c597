//! `owns` uses another hash than a table's `key`, so a shard can't use both.

use std::panic::{AssertUnwindSafe, catch_unwind};

use coordinator_postgres::BatchConfig;

use super::{Consumer, assert_fails};
use crate::postgres::store::Store;

const TABLE: &str = "create table {schema}.events (id bigserial primary key, account text)";
const ADVICE: &str = "`owns` uses another hash";

#[tokio::test]
async fn whichever_of_owns_and_a_key_comes_second_fails() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 2, TABLE).await;
    let (first, second) = (&consumer.shards[0], &consumer.shards[1]);

    drop(first.batches(&consumer.events, "account").unwrap());
    let panic = catch_unwind(AssertUnwindSafe(|| first.owns("ann"))).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().contains(ADVICE));

    assert_ne!(second.owns("a"), second.owns("b"));
    assert_fails(second.batches(&consumer.events, "account"), ADVICE);
}

#[tokio::test]
async fn owns_works_with_an_expression_or_a_single_shard() {
    for (count, config) in [(2, BatchConfig::new().expression("id")), (1, "account".into())] {
        let Some(store) = Store::shared().await else {
            return;
        };
        let consumer = Consumer::start(store, count, TABLE).await;
        for _ in 0..2 {
            assert_eq!(consumer.shards.iter().filter(|shard| shard.owns("ann")).count(), 1);
            drop(consumer.shards[0].batches(&consumer.events, config.clone()).unwrap());
        }
    }
}
