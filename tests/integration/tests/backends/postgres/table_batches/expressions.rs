//! What happens if the `expression` fails.

use coordinator_core::with_causes;
use coordinator_postgres::BatchConfig;

use super::{Consumer, assert_fails, consume};
use crate::postgres::store::Store;

/// Rows 6 and 8 have no valid tenant.
const TABLE: &str = "create table {schema}.events (id bigserial primary key, payload jsonb); \
    insert into {schema}.events (payload) select jsonb_build_object('tenant', tenant) \
    from unnest(array['1', '2', '3', '4', '5', '', '7', 'x', '9']) as tenant";

fn by_tenant() -> BatchConfig {
    BatchConfig::new().expression("(payload->>'tenant')::bigint")
}

/// C6.
#[tokio::test]
async fn a_row_that_fails_the_expression_is_named_once_the_rows_before_it_have_committed() {
    for limit in [1, 2, 100] {
        let Some(store) = Store::shared().await else {
            return;
        };
        let consumer = Consumer::start(store, 2, TABLE).await;
        let mut session = consumer.session("").await;
        let mut loops = Vec::new();
        for (shard, expected) in consumer.shards.iter().zip([&[2, 4][..], &[1, 3, 5]]) {
            let mut batches = shard.batches(&consumer.events, by_tenant().limit(limit)).unwrap();
            let mut committed = Vec::new();
            let error = loop {
                match consume(&mut batches, &mut session).await {
                    Ok(ids) => committed.extend(ids),
                    Err(error) => break with_causes(&error),
                }
            };
            assert_eq!(committed, expected, "{error}");
            assert!(error.contains("row 6 ") && error.contains("invalid input syntax"), "{error}");
            loops.push(batches);
        }

        let repair = "update {schema}.events set payload = '{\"tenant\": 6}' where id = 6; \
            delete from {schema}.events where id = 8";
        consumer.store.run(repair).await;
        for (batches, first) in loops.iter_mut().zip([6, 7]) {
            assert_eq!(consume(batches, &mut session).await.unwrap()[0], first);
        }
    }
}

#[tokio::test]
async fn an_expression_that_fails_without_any_row_names_none() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 2, TABLE).await;
    let config = BatchConfig::new().expression("id + 1 / 0");
    let mut batches = consumer.shards[0].batches(&consumer.events, config).unwrap();
    let outcome = consume(&mut batches, &mut consumer.session("").await).await;
    assert!(!format!("{outcome:?}").contains("fails on row"), "{outcome:?}");
    assert_fails(outcome, "division by zero");
}
