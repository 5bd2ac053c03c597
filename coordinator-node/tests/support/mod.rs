//! Helpers for tests that run several nodes against a shared memory store, in virtual time.

pub(crate) mod faulty;
pub(crate) mod fleet;
pub(crate) mod logs;

use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{Election, Leadership, Node, NodeBuilder, Term};

/// Returns a builder for a node in group `test`.
pub(crate) fn builder(store: &MemoryStore, name: &str) -> NodeBuilder {
    Node::builder("test").member(name).backend(store.connect(name))
}

/// Starts a node in group `test`.
pub(crate) async fn node(store: &MemoryStore, name: &str) -> Node {
    builder(store, name).start().await.expect("node should start")
}

/// Advances virtual time.
pub(crate) async fn pass(seconds: f64) {
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
}

/// A stopwatch on the virtual clock, in seconds.
pub(crate) struct Stopwatch(tokio::time::Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(tokio::time::Instant::now())
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

/// Campaigns until elected. Panics after a timeout, so that the test fails instead of hanging.
pub(crate) async fn lead(election: &Election) -> Leadership {
    within(120.0, election.campaign()).await.expect("campaign should succeed")
}

/// Awaits `f`, panicking if it takes longer than `seconds`.
pub(crate) async fn within<F: Future>(seconds: f64, f: F) -> F::Output {
    let duration = Duration::from_secs_f64(seconds);
    tokio::time::timeout(duration, f).await.expect("timed out")
}

/// Waits for a term that satisfies `wanted`.
pub(crate) async fn sees_leader(election: &Election, wanted: impl Fn(&Term) -> bool) -> Term {
    let mut observer = election.observe();
    within(120.0, async {
        loop {
            if let Some(term) = observer.current().filter(&wanted) {
                return term;
            }
            assert!(observer.changed().await, "the node shut down unexpectedly");
        }
    })
    .await
}
