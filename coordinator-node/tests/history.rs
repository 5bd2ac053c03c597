//! History recording and store listings on the memory backend.

use std::time::Duration;

use coordinator_core::{FencingToken, Instance};
use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, HistoryEntry, Key, Node, ShardConfig};

use crate::support::{Stopwatch, builder, lead, pass, within};

async fn recording(store: &MemoryStore, name: &str) -> Node {
    builder(store, name).keep_history().start().await.unwrap()
}

async fn history(store: &MemoryStore, kind: &str) -> Vec<HistoryEntry> {
    let operator = builder(store, "operator").operator().await.unwrap();
    let mut entries = operator.history().await.unwrap();
    entries.retain(|entry| entry.kind == kind);
    entries
}

#[tokio::test(start_paused = true)]
async fn many_locks_push_out_only_older_locks() {
    let store = MemoryStore::new();
    let node = recording(&store, "a").await;
    let _term = lead(&node.election("scheduler")).await;
    for number in 0..1_000 {
        drop(node.lock(number.to_string()).acquire().await.unwrap());
        pass(0.01).await;
    }
    pass(1.0).await;
    let locks = history(&store, "lock").await;
    assert!((200..500).contains(&locks.len()), "{}", locks.len());
    assert_eq!(locks.last().unwrap().name, "999");
    assert_eq!(history(&store, "election").await.len(), 1);
    let held = store.connect("b").locks.unwrap().holders(&"test/".into()).await.unwrap();
    assert!(held.into_keys().eq([Key::from("test/election/scheduler")]));
}

#[tokio::test(start_paused = true)]
async fn concurrent_writers_do_not_lose_entries() {
    let store = MemoryStore::new();
    let mut terms = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        terms.push(lead(&recording(&store, name).await.election(name)).await);
        store.link(name).delay(Duration::from_millis(20));
    }
    pass(5.0).await;
    assert_eq!(history(&store, "election").await.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_ledger_does_not_delay_locks_or_duplicate_entries() {
    let store = MemoryStore::new();
    let backend =
        Backend { checkpoints: store.connect("ledger").checkpoints, ..store.connect("a") };
    let node = Node::builder("test").backend(backend).keep_history().start().await.unwrap();
    store.link("ledger").lose_replies(true);
    for _ in 0..3 {
        let watch = Stopwatch::start();
        node.lock("x").acquire().await.unwrap().release().await.unwrap();
        assert!(watch.seconds() < 0.001);
        pass(1.0).await;
    }
    store.link("ledger").clear();
    node.shutdown().await.unwrap();
    assert_eq!(history(&store, "lock").await.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_suspended_leaders_term_ends_before_its_successors_begins() {
    let store = MemoryStore::new();
    let (a, b) = (recording(&store, "a").await, recording(&store, "b").await);
    let _old = lead(&a.election("e")).await;
    pass(1.0).await;
    store.link("a").pause();
    let _new = within(60.0, b.election("e").campaign()).await.unwrap();
    pass(5.0).await;
    store.link("a").resume();
    pass(5.0).await;
    let entries = history(&store, "election").await;
    assert_eq!(entries.last().unwrap().to.as_ref(), Some(b.id()), "{entries:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_recorded_as_the_cause_of_takeovers() {
    let store = MemoryStore::new();
    for name in ["a", "b"] {
        let node = recording(&store, name).await;
        let orders = ShardConfig::new("orders", 4).grace_period(Duration::ZERO);
        tokio::spawn(node.election("scheduler").run(|term| async move {
            term.draining().await;
            Ok(())
        }));
        tokio::spawn(node.sharding(orders).run(|shard| async move {
            shard.draining().await;
            Ok(())
        }));
        pass(30.0).await;
    }
    store.link("a").crash();
    pass(60.0).await;
    let causes = async |kind| {
        let entries = history(&store, kind).await.into_iter();
        entries.map(|it| it.cause).collect::<Vec<_>>()
    };
    assert_eq!(causes("election").await, ["it was free", "a is gone, and recorded no end"]);
    assert_eq!(causes("shards").await, ["first assignment", "b joined", "a missed its heartbeats"]);
    let keyspaces =
        store.connect("c").assignments.unwrap().keyspaces(&"test".into()).await.unwrap();
    assert_eq!(keyspaces, ["orders".into()].into());
}

#[tokio::test(start_paused = true)]
async fn requests_reach_only_their_own_term_and_instance() {
    let store = MemoryStore::new();
    let node = builder(&store, "a").keep_history().drain_on_request().start().await.unwrap();
    let term = lead(&node.election("job")).await;
    let operator = builder(&store, "operator").operator().await.unwrap();
    pass(1.0).await;
    operator.ask_to_resign("test/election/job".into(), FencingToken::new(0)).await.unwrap();
    operator.ask_to_drain(Instance::from_random(1)).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(1), term.draining()).await.is_err());

    operator.ask_to_drain(node.members().current()[0].instance).await.unwrap();
    within(1.0, term.draining()).await;
    drop(term);
    node.shutdown().await.unwrap();
    assert_eq!(history(&store, "election").await[1].cause, "a was drained");
}
