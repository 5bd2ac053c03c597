//! Schedules that hold their lease only around a run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::UNIX_EPOCH;

use coordinator_memory::{Event, MemoryStore};
use coordinator_node::Node;
use tokio::time::sleep;

use super::fleet::{Fleet, MIDNIGHT, secs, spread, succeed};

#[tokio::test(start_paused = true)]
async fn runs_are_shared_among_the_members() {
    let fleet = Fleet::at(MIDNIGHT);
    for name in ["a", "b", "c"] {
        fleet.start_with(name, spread, succeed).await;
    }
    fleet.until(1830.0).await;
    assert_eq!(fleet.minutes(), (1..=30).collect::<Vec<_>>());
    assert_eq!(BTreeSet::from_iter(fleet.starts(|it| it.member)).len(), 3);
    assert_eq!(fleet.report().await.leader, None);
}

/// Counts a node's writes over five idle minutes, and checks that none of them is for a lease.
async fn idle_writes(schedules: usize) -> usize {
    let counts = Arc::<[AtomicUsize; 2]>::default();
    let (counters, [writes, leases]) = (counts.clone(), &*counts);
    let store = MemoryStore::builder()
        // The next run is due a minute after the count ends.
        .start_time(UNIX_EPOCH + secs(20_000 * 86_400 - 560))
        .observer(move |observed| {
            let event = &observed.entry().event;
            let is_lease = matches!(event, Event::Granted { .. } | Event::Renewed { .. });
            counters[usize::from(is_lease)].fetch_add(1, Ordering::Relaxed);
        })
        .build();
    let node = Node::builder("g").backend(store.connect("a")).start().await.unwrap();
    for name in 0..schedules {
        tokio::spawn(node.schedule(name.to_string(), "@daily").spread().run(succeed));
    }
    // Let the store delete the leases that were taken to create the records.
    sleep(secs(200)).await;
    let operator = Node::builder("g").backend(store.connect("operator")).operator().await.unwrap();
    assert_eq!(operator.schedules().await.unwrap().len(), schedules);
    writes.store(0, Ordering::Relaxed);
    leases.store(0, Ordering::Relaxed);
    sleep(secs(300)).await;
    assert_eq!(leases.load(Ordering::Relaxed), 0);
    writes.load(Ordering::Relaxed)
}

/// J6
#[tokio::test(start_paused = true)]
async fn a_thousand_idle_schedules_renew_no_leases_and_make_as_few_writes_as_one() {
    let (one, thousand) = (idle_writes(1).await, idle_writes(1_000).await);
    assert!(one > 0 && thousand <= one * 11 / 10, "{one} and {thousand}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_due_runs_starts_in_batches() {
    let fleet = Fleet::at(MIDNIGHT);
    let (node, started) = (fleet.node("a").await, Arc::new(AtomicUsize::new(0)));
    for name in 0..40 {
        let (schedule, started) = (node.schedule(name.to_string(), "* * * * *"), started.clone());
        tokio::spawn(schedule.spread().run(move |run| {
            started.fetch_add(1, Ordering::Relaxed);
            succeed(run)
        }));
    }
    for (time, expected) in [(60.9, 16), (61.9, 32), (62.9, 40)] {
        fleet.until(time).await;
        assert_eq!(started.load(Ordering::Relaxed), expected);
    }
}

/// Starts 400 slow jobs that are all due at one minute past midnight, followed by `job`.
async fn behind_a_burst(burst: &str, job: &str) -> Fleet {
    let fleet = Fleet::at(MIDNIGHT);
    let node = fleet.node("a").await;
    for name in 0..400 {
        let schedule = node.schedule(name.to_string(), burst).spread();
        tokio::spawn(schedule.run(succeed));
    }
    let schedule = |node: &Node| node.schedule("job", job).spread();
    fleet.run_on(&node, schedule, async |_| Ok(())).await;
    fleet.until(100.0).await;
    fleet
}

#[tokio::test(start_paused = true)]
async fn a_burst_does_not_starve_a_more_frequent_schedule() {
    let fleet = behind_a_burst("1 0 * * *", "@every 5s").await;
    let history = fleet.history().await;
    assert!(history.len() >= 19, "{history:?}");
    assert!(history.iter().all(|it| !it.contains("skipped")), "{history:?}");
}

#[tokio::test(start_paused = true)]
async fn runs_that_are_skipped_in_a_burst_blame_the_load() {
    let fleet = behind_a_burst("@every 6s", "@every 5s").await;
    let reasons: Vec<_> =
        (fleet.report().await.runs.into_iter()).filter_map(|run| run.detail).collect();
    assert!(!reasons.is_empty());
    assert!(reasons.iter().all(|it| it.contains("busy starting other runs")), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn the_last_failure_outlives_the_history_and_a_new_description_shows_before_the_next_run() {
    let fleet = Fleet::at(MIDNIGHT);
    let mut results =
        std::iter::once(Err("disk full".into())).chain(std::iter::repeat_with(|| Ok(())));
    let work = move |_| std::future::ready(results.next().unwrap());
    let old = fleet.start_with("a", |it| spread(it).keep_runs(2), work).await;
    fleet.until(305.0).await;
    old.shutdown().await.unwrap();
    fleet.start("b", |it| spread(it).keep_runs(2).description("Backs up")).await;
    fleet.until(310.0).await;
    assert_eq!(fleet.history().await, ["4 succeeded", "5 succeeded"]);
    let report = fleet.report().await;
    assert_eq!(report.last_failure.unwrap().detail.unwrap(), "disk full");
    assert_eq!(report.description.unwrap(), "Backs up");
}
