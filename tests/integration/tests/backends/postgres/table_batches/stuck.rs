//! The warning about a loop that never finishes its batch.

use std::time::Duration;

use coordinator_harness::Warnings;
use coordinator_postgres::BatchConfig;

use super::{Consumer, TABLE, consume, next};
use crate::postgres::store::Store;
use crate::postgres::waits::LONG;

const STUCK: &str = "has not finished its batch";

/// The step that a loop never gets to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Claim,
    Save,
    Commit,
}

/// The warning names the shard that has been stuck for longest, so a false alarm would name one of
/// the earlier shards.
async fn only_the_stuck_shard_is_reported(stuck_before: Step) {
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
    drop(next(&mut waiting).await.unwrap());

    let batch = next(&mut stuck).await.unwrap();
    let mut tx = session.transaction().await.unwrap();
    if stuck_before > Step::Claim {
        let claimed = batch.claim_in(&mut tx).await.unwrap();
        if stuck_before > Step::Save {
            claimed.save_in(&mut tx).await.unwrap();
        }
    }
    let parts = [STUCK, consumer.store.schema.name()];
    // Waiting counts as progress, as it does during a backoff.
    let warning = consumer.shards[1].until_drain(warnings.until(&parts, LONG)).await.unwrap();
    assert!(warning.contains("shard=2"), "{warning}");
}

#[tokio::test]
async fn a_loop_that_hangs_before_its_claim_is_reported() {
    only_the_stuck_shard_is_reported(Step::Claim).await;
}

#[tokio::test]
async fn a_loop_that_hangs_in_its_handler_is_reported() {
    only_the_stuck_shard_is_reported(Step::Save).await;
}

#[tokio::test]
async fn a_loop_that_hangs_before_its_commit_is_reported() {
    only_the_stuck_shard_is_reported(Step::Commit).await;
}
