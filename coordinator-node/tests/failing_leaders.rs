//! What an election does after its work fails (N6).

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use coordinator_memory::MemoryStore;
use coordinator_node::__private::{failure_reports, run_uncancelable};
use coordinator_node::{ElectionConfig, Leadership, Node, OnError, WorkResult};
use tokio_util::sync::CancellationToken;

use crate::support::{Stopwatch, node, pass, within};

async fn fails(_term: Leadership) -> WorkResult {
    Err("no disk".into())
}

/// Returns the published errors.
async fn published(store: &MemoryStore) -> Vec<String> {
    let operator = Node::builder("test").backend(store.connect("operator")).operator();
    let reports = failure_reports(&operator.await.unwrap()).await.unwrap();
    reports.into_iter().map(|report| report.error).collect()
}

#[tokio::test(start_paused = true)]
async fn a_fleet_has_a_leader_again_after_every_member_has_failed() {
    let store = MemoryStore::new();
    let is_broken = Arc::new(AtomicBool::new(true));
    let ticks = Arc::new(AtomicU32::new(0));
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        let node = node(&store, name).await;
        let is_broken = is_broken.clone();
        let ticks = ticks.clone();
        let run = tokio::spawn(node.election("e").run_cloned(async move |term| {
            while term.until_drain(pass(1.0)).await.is_some() {
                if is_broken.load(Ordering::Relaxed) {
                    return Err("no disk".into());
                }
                ticks.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        }));
        members.push((node, run));
    }
    pass(20.0).await;
    assert_eq!(published(&store).await, ["no disk"; 3]);
    assert!(members[0].0.health().failures[0].error.contains("no disk"));

    is_broken.store(false, Ordering::Relaxed);
    pass(200.0).await;
    assert!(ticks.load(Ordering::Relaxed) >= 169, "{ticks:?}");
    assert!(published(&store).await.is_empty());
    for (node, run) in members {
        assert_eq!(node.health().failures, []);
        node.shutdown().await.unwrap();
        run.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_backoff_grows_and_starts_over_after_a_recovery() {
    let a = node(&MemoryStore::new(), "a").await;
    let starts = Mutex::new(Vec::new());
    let clock = Stopwatch::start();
    let election = a.election("e");
    let run = election.run(async |term| {
        let terms = {
            let mut starts = starts.lock().unwrap();
            starts.push(clock.seconds());
            starts.len()
        };
        match terms {
            30 => pass(130.0).await,
            31 => return Ok(()),
            _ => {}
        }
        fails(term).await
    });
    within(1_000.0, run).await.unwrap();

    let starts = starts.lock().unwrap();
    let pauses: Vec<_> = starts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses[0] < 0.2 && pauses[29] < 130.2, "{pauses:?}");
    let longest = pauses[..29].iter().copied().fold(0.0, f64::max);
    assert!((15.0..30.1).contains(&longest), "{pauses:?}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_backoff() {
    let a = node(&MemoryStore::new(), "a").await;
    let run = tokio::spawn(a.election("e").run(fails));
    pass(300.0).await;
    let (stopped, ended) = within(0.1, async { tokio::join!(a.shutdown(), run) }).await;
    stopped.unwrap();
    ended.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_typed_error_is_published_before_it_is_returned() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    store.link("a").delay(std::time::Duration::from_millis(10));
    let run =
        a.election("e").run_typed(async |_| -> anyhow::Result<()> { anyhow::bail!("no disk") });
    assert_eq!(within(5.0, run).await.unwrap_err().to_string(), "no disk");
    store.link("a").crash();
    assert_eq!(published(&store).await, ["no disk"]);
}

#[tokio::test(start_paused = true)]
async fn typed_work_campaigns_again_on_request() {
    let a = node(&MemoryStore::new(), "a").await;
    let terms = AtomicU32::new(0);
    let election = a.election(ElectionConfig::new("e").on_error(OnError::Restart));
    let run = election.run_typed(async |_| -> anyhow::Result<()> {
        anyhow::ensure!(terms.fetch_add(1, Ordering::Relaxed) == 2, "no disk");
        Ok(())
    });
    within(5.0, run).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn work_that_outlived_its_term_delays_the_next_campaign() {
    let a = node(&MemoryStore::new(), "a").await;
    let finished = CancellationToken::new();
    let leftover = finished.clone();
    let terms = Arc::new(AtomicU32::new(0));
    let counter = terms.clone();
    let work = move |term| {
        counter.fetch_add(1, Ordering::Relaxed);
        fails(term)
    };
    tokio::spawn(run_uncancelable(&a.election("e"), move || Some(leftover.clone()), work));
    pass(60.0).await;
    assert_eq!(terms.load(Ordering::Relaxed), 1);
    finished.cancel();
    pass(0.1).await;
    assert!(terms.load(Ordering::Relaxed) > 1);
}
