//! Schedules learn about operators' requests from the store's watch.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use coordinator_node::{Node, ScheduleControl};

use super::Cluster;
use crate::support::fleet::until;
use crate::support::{pass, within};

/// Runs a schedule on a new node, and returns its number of runs.
async fn count_runs(cluster: &Cluster, cron: &str) -> Arc<AtomicU32> {
    let runs = Arc::new(AtomicU32::new(0));
    let schedule = cluster.node("worker").await.schedule("job", cron);
    let counter = runs.clone();
    tokio::spawn(schedule.run(move |_| {
        counter.fetch_add(1, SeqCst);
        async { Ok(()) }
    }));
    runs
}

async fn control(cluster: &Cluster) -> ScheduleControl {
    let builder = Node::builder("test").backend(cluster.backend("operator").await);
    builder.operator().await.unwrap().schedule("job")
}

#[tokio::test(start_paused = true)]
async fn an_idle_schedule_watches_for_requests_instead_of_polling() {
    let cluster = Cluster::new();
    let runs = count_runs(&cluster, "@yearly").await;
    let control = control(&cluster).await;
    for expected in 1..=2 {
        pass(10.0).await;
        let lists = cluster.store.lists();
        pass(60.0).await;
        assert_eq!(cluster.store.lists(), lists);

        control.run_now().await.unwrap();
        within(2.1, until(|| runs.load(SeqCst) == expected)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_applies_even_if_the_watch_has_not_reported_it() {
    let cluster = Cluster::new();
    let runs = count_runs(&cluster, "@every 1m").await;
    let control = control(&cluster).await;
    within(61.0, until(|| runs.load(SeqCst) == 1)).await;
    pass(10.0).await;
    cluster.store.hide_checkpoints();
    control.pause().await.unwrap();
    pass(180.0).await;
    assert_eq!(runs.load(SeqCst), 1);
}
