//! What it costs to wait for a schedule in a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_core::Task;
use coordinator_memory::MemoryStore;
use coordinator_node::core::Executor;
use coordinator_node::{Backend, Node};
use tokio::sync::mpsc;

use crate::support::{builder, node, pass, within};

/// Counts how often a node's tasks are polled.
struct Counting(Arc<AtomicU32>);

impl Executor for Counting {
    fn spawn(&self, mut task: Task) {
        let polls = self.0.clone();
        tokio::spawn(std::future::poll_fn(move |context| {
            polls.fetch_add(1, Ordering::Relaxed);
            task.as_mut().poll(context)
        }));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_schedule_only_wakes_to_renew_and_still_notices_requests() {
    let (store, polls) = (MemoryStore::new(), Arc::new(AtomicU32::new(0)));
    let backend =
        Backend { executor: Some(Arc::new(Counting(polls.clone()))), ..store.connect("a") };
    let a = Node::builder("test").backend(backend).start().await.unwrap();
    let (send, mut runs) = mpsc::unbounded_channel();
    tokio::spawn(a.schedule("s", "@daily").run_cloned(async move |run| Ok(send.send(run.manual)?)));
    pass(70.0).await;
    polls.store(0, Ordering::Relaxed);
    pass(100.0).await;
    // There are 30 heartbeats and 30 renewals. Polling the clock and the store would add 150.
    let polls = polls.load(Ordering::Relaxed);
    assert!((60..=125).contains(&polls), "{polls}");

    let operator = builder(&store, "operator").operator().await.unwrap();
    operator.schedule("s").run_now().await.unwrap();
    assert_eq!(within(2.1, runs.recv()).await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn skipping_ahead_runs_a_schedule_without_disturbing_leases() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let held = a.lock("l").acquire().await.unwrap();
    let (send, mut runs) = mpsc::unbounded_channel();
    let schedule = a.schedule("s", "0 3 * * *");
    tokio::spawn(schedule.run_cloned(async move |run| Ok(send.send(run.due.to_string())?)));
    pass(1.0).await;
    for day in 15..=17 {
        store.skip_ahead(Duration::from_hours(24));
        let due = within(2.1, runs.recv()).await.unwrap();
        assert_eq!(due, format!("2023-11-{day}T03:00:00Z"));
    }
    pass(20.0).await;
    held.token().unwrap();
    let wall = |name| store.connect(name).clock.unwrap().wall_millis();
    assert_eq!(wall("a"), wall("newcomer"));
    assert!(wall("a") > 1_700_000_000_000 + 3 * 86_400_000);
}

/// T5.
#[tokio::test(start_paused = true)]
async fn a_clock_jump_is_noticed_within_one_check_after_a_long_idle_period() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let held = a.lock("l").acquire().await.unwrap();
    // The next renewal is 3 s after this.
    pass(100.3).await;
    let lost = tokio::spawn(held.lost());
    pass(0.1).await;
    store.link("a").clock_jump(Duration::from_hours(1));
    within(1.0, lost).await.unwrap();
}
