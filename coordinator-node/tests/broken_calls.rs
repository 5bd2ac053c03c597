//! Tests that a node recovers when a single call to the store hangs or panics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_intercept::{Action, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, Node, ShardConfig};

use crate::support::fleet::{Log, serve, until};
use crate::support::{builder, node, pass, within};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Hangs,
    Panics,
}

/// Injects `fault` into the call with the given number. Also returns a count of the calls.
fn break_call(backend: &Backend, faulty_call: u32, fault: Fault) -> (Backend, Arc<AtomicU32>) {
    let calls = Arc::new(AtomicU32::new(0));
    let counter = calls.clone();
    let broken = intercept(backend.clone(), move |_| {
        if counter.fetch_add(1, Ordering::Relaxed) != faulty_call {
            return Action::Forward;
        }
        match fault {
            Fault::Hangs => Action::Hang,
            Fault::Panics => panic!("the store's client is broken"),
        }
    });
    (broken, calls)
}

#[tokio::test(start_paused = true)]
async fn a_hanging_checkpoint_save_is_retried() {
    let store = MemoryStore::new();
    let mut backend = store.connect("a");
    // The save follows the read of the group's mark and the load.
    backend.checkpoints = break_call(&backend, 2, Fault::Hangs).0.checkpoints;
    let a = Node::builder("test").backend(backend).start().await.unwrap();
    let mut shards = a.shards(ShardConfig::new("orders", 1)).await.unwrap();
    let shard = within(30.0, shards.next()).await.unwrap();
    assert_eq!(shard.load::<u64>().await.unwrap(), None);
    within(70.0, shard.save(7)).await.unwrap();
    assert_eq!(shard.load::<u64>().await.unwrap(), Some(7));
}

mod extended {
    use super::*;

    /// No matter which call fails, the node still acquires shards, hands off half of them, routes
    /// keys and records history.
    #[tokio::test(start_paused = true)]
    async fn one_call_that_hangs_or_panics_costs_only_time() {
        for fault in [Fault::Hangs, Fault::Panics] {
            // Skip call 0, the initial join, because `start` fails without it.
            for faulty_call in 1..50 {
                println!("call {faulty_call}: {fault:?}");
                let (store, log) = (MemoryStore::new(), Log::default());
                let mut backend = store.connect("a");
                let (broken, calls) = break_call(&backend, faulty_call, fault);
                backend.members = broken.members;
                backend.assignments = broken.assignments;
                backend.checkpoints = broken.checkpoints;
                let a = Node::builder("test").member("a").backend(backend);
                let a = within(60.0, a.keep_history().start()).await.unwrap();
                let router = a.router("orders");
                let orders = || ShardConfig::new("orders", 6);
                drop(serve(&a, &log, orders(), Duration::ZERO));
                within(60.0, until(|| log.held_by("a").len() == 6)).await;
                let b = node(&store, "b").await;
                drop(serve(&b, &log, orders(), Duration::ZERO));
                pass(60.0).await;

                assert!(calls.load(Ordering::Relaxed) > faulty_call);
                assert_eq!((log.held_by("a").len(), log.held_by("b").len()), (3, 3));
                let routed_to_b = |key: u32| router.owner_of(key.to_string()) == Some("b".into());
                assert!((0..100).any(routed_to_b));
                log.check_one_owner();
                for node in [a, b] {
                    within(30.0, node.shutdown()).await.unwrap();
                }
                let operator = builder(&store, "operator").operator().await.unwrap();
                let history = operator.history().await.unwrap();
                assert!(history.iter().any(|entry| entry.name == "orders"), "{history:?}");
            }
        }
    }
}
