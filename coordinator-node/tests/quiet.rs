//! BOUNDED: an idle fleet puts limited load on the store and has no busy loops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::support::fleet::{Log, serve, until};
use crate::support::{pass, within};
use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, ShardConfig};

/// Counts requests to the store.
#[derive(Default)]
struct Counts {
    heartbeats: AtomicU32,
    snapshots: AtomicU32,
    loads: AtomicU32,
    swaps: AtomicU32,
}

impl Counts {
    fn take(&self) -> [u32; 4] {
        let all = [&self.heartbeats, &self.snapshots, &self.loads, &self.swaps];
        all.map(|count| count.swap(0, Ordering::Relaxed))
    }
}

async fn counted(store: &MemoryStore, name: &str, counts: &Arc<Counts>) -> Node {
    let counts = counts.clone();
    let backend = intercept(store.connect(name), move |call| {
        let count = match call {
            Call::Heartbeat(_) => &counts.heartbeats,
            Call::Snapshot(_) => &counts.snapshots,
            Call::LoadAssignment(_) => &counts.loads,
            Call::Swap(_) => &counts.swaps,
            _ => return Action::Forward,
        };
        count.fetch_add(1, Ordering::Relaxed);
        Action::Forward
    });
    let builder = Node::builder("test").member(name).backend(backend);
    builder.start().await.expect("node should start")
}

/// T6, G3, H10: an idle fleet sends only regular heartbeats and occasional reads. A join costs each
/// existing member a few requests.
#[tokio::test(start_paused = true)]
async fn an_idle_fleet_sends_little_besides_heartbeats() {
    let (store, counts, log) = (MemoryStore::new(), Arc::default(), Log::default());
    let config = || ShardConfig::new("orders", 60);
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let node = counted(&store, name, &counts).await;
        drop(serve(&node, &log, config(), Duration::ZERO));
        nodes.push(node);
    }
    let shares =
        |names: &[&str], share: usize| names.iter().all(|name| log.held_by(name).len() == share);
    within(30.0, until(|| shares(&["a", "b", "c"], 20))).await;
    let members = nodes[0].members();
    pass(30.0).await;
    counts.take();
    pass(100.0).await;
    let [heartbeats, snapshots, loads, swaps] = counts.take();
    assert!((85..=100).contains(&heartbeats), "3 members, every 3.3 s: {heartbeats}");
    assert!(snapshots <= 60, "{snapshots}");
    assert!(loads <= 130, "{loads}");
    assert_eq!(swaps, 0);
    let fourth = counted(&store, "d", &counts).await;
    drop(serve(&fourth, &log, config(), Duration::ZERO));
    within(30.0, until(|| shares(&["a", "b", "c", "d"], 15))).await;
    let [heartbeats, snapshots, loads, swaps] = counts.take();
    let all = [heartbeats, snapshots, loads, swaps];
    assert!(heartbeats <= 40 && snapshots <= 40 && loads <= 40 && swaps <= 6, "{all:?}");
    drop(members);
}
