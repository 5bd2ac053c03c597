//! The timing of a guard's `tick`.

use std::time::Duration;

use crate::support::{Stopwatch, lead, node, pass};
use coordinator_memory::MemoryStore;

/// Returns the times of four ticks with a 10 s period. Only the first iteration takes any time.
async fn tick_times(first_iteration: f64) -> Vec<f64> {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let term = lead(&a.election("e")).await;
    let (stopwatch, mut times) = (Stopwatch::start(), Vec::new());
    for work in [first_iteration, 0.0, 0.0, 0.0] {
        assert!(term.tick(Duration::from_secs(10)).await);
        times.push(stopwatch.seconds().round());
        pass(work).await;
    }
    times
}

#[tokio::test(start_paused = true)]
async fn ticks_do_not_drift() {
    assert_eq!(tick_times(4.0).await, [0.0, 10.0, 20.0, 30.0]);
    assert_eq!(tick_times(14.0).await, [0.0, 14.0, 20.0, 30.0]);
}

#[tokio::test(start_paused = true)]
async fn several_missed_ticks_become_one() {
    assert_eq!(tick_times(20.0).await, [0.0, 20.0, 30.0, 40.0]);
    assert_eq!(tick_times(35.0).await, [0.0, 35.0, 45.0, 55.0]);
}

#[tokio::test(start_paused = true)]
async fn a_zero_tick_period_does_not_starve_other_tasks() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let term = lead(&a.election("e")).await;
    let others = tokio::spawn(async move {
        let mut turns = 0;
        while turns < 100 {
            tokio::task::yield_now().await;
            turns += 1;
        }
    });
    let mut ticks = 0;
    while !others.is_finished() && ticks < 1_000_000 {
        assert!(term.tick(Duration::ZERO).await);
        ticks += 1;
    }
    assert!(others.is_finished(), "the other task was starved");
}
