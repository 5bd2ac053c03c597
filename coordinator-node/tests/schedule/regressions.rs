//! Bugs in 0.1.1. These tests use only that release's API, so they can also be run against it.

use std::future::pending;
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{Node, ScheduleState};
use jiff::Timestamp;
use tokio::time::timeout;

use crate::support::logs::Logs;
use crate::support::{node, pass};

/// Starts a node when both its clock and the store's show `time`.
async fn node_at(time: &str) -> (MemoryStore, Node) {
    let store = MemoryStore::new();
    let now = store.connect("clock").clock.unwrap().wall_millis().cast_signed();
    let step = time.parse::<Timestamp>().unwrap().as_millisecond() - now;
    store.step_forward(Duration::from_millis(step.cast_unsigned()));
    let node = node(&store, "a").await;
    store.link("a").wall_step(step);
    (store, node)
}

async fn state(store: &MemoryStore) -> ScheduleState {
    let backend = store.connect("observer");
    let state = ScheduleState::read(&backend, &"test".into(), "job").await;
    state.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_schedule_continues_after_a_panic() {
    let (store, node) = node_at("2027-01-01T00:00Z").await;
    tokio::spawn(node.schedule("job", "* * * * *").run(async |_| panic!("out of bounds")));
    pass(130.0).await;
    let last = state(&store).await.last.unwrap();
    assert_eq!(last.due.to_string(), "2027-01-01T00:02:00Z");
    assert_eq!(last.error.unwrap(), "panicked: out of bounds");
}

#[tokio::test(start_paused = true)]
async fn a_hung_run_causes_one_warning() {
    let logs = Logs::capture();
    let (_store, node) = node_at("2027-01-01T00:00Z").await;
    tokio::spawn(node.schedule("job", "* * * * *").run(|_| pending()));
    pass(300.0).await;
    assert_eq!(logs.count(&["job", "still in progress"]), 1);
}

#[tokio::test(start_paused = true)]
async fn a_second_expression_in_one_process_causes_one_warning() {
    let logs = Logs::capture();
    let (_store, node) = node_at("2027-01-01T00:00Z").await;
    for cron in ["@hourly", "@daily"] {
        tokio::spawn(node.schedule("job", cron).run(async |_| Ok(())));
    }
    pass(300.0).await;
    assert_eq!(logs.count(&["@hourly", "@daily"]), 1);
}

#[tokio::test(start_paused = true)]
async fn an_edited_schedule_does_not_fire_for_the_old_expression() {
    let (store, node) = node_at("2027-01-01T00:00Z").await;
    for cron in ["* * * * *", "@daily"] {
        let runs = node.schedule("job", cron).run(async |_| Ok(()));
        timeout(Duration::from_secs(10), Box::pin(runs)).await.unwrap_err();
        pass(60.0).await;
    }
    let state = state(&store).await;
    assert_eq!((state.cron.as_str(), state.last), ("@daily", None));
}

#[tokio::test(start_paused = true)]
async fn a_step_beyond_the_fields_range_is_rejected() {
    let (_store, node) = node_at("2027-01-01T00:00Z").await;
    let runs = node.schedule("job", "*/90 * * * *").run(async |_| Ok(()));
    let result = timeout(Duration::from_secs(10), Box::pin(runs)).await.unwrap();
    assert!(result.unwrap_err().to_string().contains("@every"));
}

#[tokio::test(start_paused = true)]
async fn a_dst_gap_that_ends_at_midnight_does_not_lose_a_run() {
    let (store, node) = node_at("2027-03-28T00:59Z").await;
    let schedule = node.schedule("job", "30 23 * * 6").time_zone("America/Nuuk");
    tokio::spawn(schedule.run(async |_| Ok(())));
    pass(70.0).await;
    let last = state(&store).await.last.unwrap();
    assert_eq!(last.due.to_string(), "2027-03-28T01:00:00Z");
}
