//! Counters that are used more than once per millisecond.

use std::time::Duration;

use coordinator_backend_kit::RecordBackend;
use coordinator_conformance::Faults as _;
use coordinator_core::{Backend, Bytes, FencingToken, Instance, Join, Joined, Swap, Swapped};
use tokio::time::{Instant, sleep};

use crate::{Map, claim, granted};

const MAX_TTL: Duration = Duration::from_millis(200);

/// Uses a counter more often than the quarantine has milliseconds, then loses the data.
async fn assert_rises(next: impl AsyncFn(&Backend, u128) -> u64) {
    let map = Map::default();
    let settings = RecordBackend::new("n").max_ttl(MAX_TTL);
    let backend = settings.trust_empty_store(true).connect(map.clone()).await;
    let (backend, began) = (backend.unwrap(), Instant::now());
    for owner in 0..100 {
        next(&backend, owner).await;
    }
    assert_eq!(began.elapsed(), Duration::ZERO, "a burst was delayed");
    let mut last = 0;
    for owner in 100..220 {
        last = next(&backend, owner).await;
    }
    map.forget("").await;
    // This request starts the quarantine.
    let locks = backend.locks.as_ref().unwrap();
    locks.holder(&"k".into()).await.unwrap();
    sleep(MAX_TTL).await;
    let after = next(&backend, 999).await;
    assert!(after > last, "{after} follows {last}");
}

/// K1.
#[tokio::test(start_paused = true)]
async fn the_tokens_of_a_busy_lock_rise_after_data_loss() {
    assert_rises(async |backend, owner| {
        let claim = claim("k", owner, MAX_TTL);
        let token = granted(backend, &claim).await;
        let locks = backend.locks.as_ref().unwrap();
        locks.release(&claim, token, None).await.unwrap();
        token.get()
    })
    .await;
}

/// K1.
#[tokio::test(start_paused = true)]
async fn rapidly_issued_epochs_rise_after_data_loss() {
    assert_rises(async |backend, _| {
        let assignments = backend.assignments.as_ref().unwrap();
        let mut swap = Swap::new("g".into(), "k".into(), FencingToken::new(1), Bytes::new());
        let stored = assignments.load(&swap.group, &swap.keyspace).await.unwrap();
        swap.expected = stored.map(|it| it.epoch);
        match assignments.swap(&swap).await {
            Ok(Swapped::Stored(epoch)) => epoch.get(),
            other => panic!("not stored: {other:?}"),
        }
    })
    .await;
}

/// K1.
#[tokio::test(start_paused = true)]
async fn rapidly_issued_incarnations_rise_after_data_loss() {
    assert_rises(async |backend, owner| {
        let members = backend.members.as_ref().unwrap();
        let join = Join::new("g".into(), "m".into(), Instance::from_random(owner), MAX_TTL);
        let Ok(Joined::Member { incarnation, .. }) = members.join(&join).await else {
            panic!("the join should succeed");
        };
        let left = members.leave(&join.group, &join.id, incarnation).await;
        left.unwrap();
        incarnation.get()
    })
    .await;
}
