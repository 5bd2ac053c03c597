//! The clock that schedules use.

use std::time::{Duration, UNIX_EPOCH};

use coordinator_core::{Backend, StoreTime};
use coordinator_memory::MemoryStore;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_hours(1);

async fn time(backend: &Backend) -> StoreTime {
    let checkpoints = backend.checkpoints.as_ref().unwrap();
    checkpoints.store_time(&"g".into()).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_store_and_its_members_start_at_the_given_date() {
    for start in [0, 1_900_000_000_000] {
        let date = UNIX_EPOCH + Duration::from_millis(start);
        let store = MemoryStore::builder().start_time(date).build();
        sleep(HOUR).await;
        let (backend, now) = (store.connect("a"), start + 3_600_000);
        assert_eq!(time(&backend).await, StoreTime::new(now));
        assert_eq!(backend.clock.unwrap().wall_millis(), now);
    }
}

#[tokio::test(start_paused = true)]
async fn intact_since_changes_on_a_failover_or_when_the_clock_is_set_back_past_it() {
    let store = MemoryStore::new();
    let backend = store.connect("a");
    store.fail_over(store.replica());
    let lost_at = time(&backend).await.unix_millis;
    sleep(HOUR).await;
    store.restart();
    assert_eq!(time(&backend).await.intact_since, Some(lost_at));

    store.step_back(2 * HOUR);
    sleep(HOUR).await;
    let expected = StoreTime::new(lost_at).intact_since(Some(lost_at - 3_600_000));
    assert_eq!(time(&backend).await, expected);
}
