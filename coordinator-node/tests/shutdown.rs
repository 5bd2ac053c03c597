//! Shutdown triggered by a signal or by dropping the runtime, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Stopwatch, builder, node, pass, within};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, ShardConfig};

#[tokio::test(start_paused = true)]
async fn a_signaled_node_stops_as_soon_as_its_work_does() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let signal = tokio::time::sleep(Duration::from_secs(10));
    let b = builder(&store, "b").shutdown_on(signal);
    let b = b.start().await.expect("node should start");
    let watch = Stopwatch::start();
    let election = b.election("scheduler");
    let led = election.run(async |term| {
        term.draining().await;
        pass(3.0).await;
        Ok(())
    });
    within(60.0, led).await.expect("work should exit cleanly");
    within(60.0, b.shutdown()).await.expect("shutdown should be clean");
    // The signal arrives after 10 s, and the work takes 3 s to finish. The shutdown itself adds no
    // delay.
    assert!((12.9..13.1).contains(&watch.seconds()), "{}", watch.seconds());
    pass(0.1).await;
    assert_eq!(a.members().current().len(), 1, "the node should have left the group");
}

#[tokio::test(start_paused = true)]
async fn a_signaled_node_leaves_without_a_call_to_shutdown() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    let signal = tokio::time::sleep(Duration::from_secs(10));
    let b = builder(&store, "b").shutdown_on(signal);
    let b = b.start().await.expect("node should start");
    pass(9.9).await;
    assert_eq!(a.members().current().len(), 2);
    pass(0.2).await;
    assert_eq!(a.members().current().len(), 1);
    drop(b);
}

/// Neither an election nor a keyspace treats an earlier shutdown as an error.
#[tokio::test(start_paused = true)]
async fn work_started_on_a_node_that_shuts_down_ends_cleanly() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await;
    a.shutdown().await.unwrap();
    a.election("e").run(async |_| Ok(())).await.expect("work should exit cleanly");
    a.sharding("orders").run(|_| async { Ok(()) }).await.expect("work should exit cleanly");
    a.sharding("mail").run_dense(|_| async { Ok(()) }).await.expect("work should exit cleanly");
}

/// P16: the backend owns the connections the store uses to detect that the process is alive.
#[test]
fn a_valid_view_keeps_the_backend_alive_after_runtime_shutdown() {
    for (of_shard, shuts_down) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let (view, members) = runtime.block_on(async {
            let backend = MemoryStore::new().connect("a");
            let members = Arc::downgrade(backend.members.as_ref().unwrap());
            let a = Node::builder("test").backend(backend).start().await.unwrap();
            let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
            let shard = shards.next().await.unwrap();
            let lock = a.lock("l").acquire().await.unwrap();
            let view = if of_shard { shard.view() } else { lock.view() };
            if shuts_down {
                drop((shards, shard, lock));
                a.shutdown().await.unwrap();
            }
            (view, members)
        });
        drop(runtime);
        let is_kept = members.strong_count() > 0;
        assert_eq!(is_kept, !shuts_down, "{view:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_in_scope_is_named_along_with_the_remedy() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    let _held = a.lock("report").acquire().await.unwrap();
    let error = a.shutdown().await.unwrap_err().to_string();
    assert!(error.contains("lock/report") && error.contains("still in scope"), "{error}");

    let _hold = b.hold_drain("http").unwrap();
    let error = b.shutdown().await.unwrap_err().to_string();
    assert!(error.contains("hold/http") && error.contains("`DrainGuard`"), "{error}");
}
