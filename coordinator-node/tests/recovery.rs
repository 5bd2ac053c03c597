//! Long-running work outlasts store errors, and resumes promptly whatever its TTL.

mod errors;
mod outages;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_node::{LeaseView, Node, ShardConfig};

use crate::support::fleet::{Log, serve, until};
use crate::support::{Stopwatch, pass};

const SHARDS: u16 = 6;
/// How soon work must resume once the store does.
const PROMPTLY: f64 = 4.0;

/// Nodes that each campaign in one election and serve one keyspace.
struct Fleet {
    nodes: Vec<Node>,
    terms: Arc<Mutex<Vec<LeaseView>>>,
    shards: Log,
}

impl Fleet {
    /// Starts the work, and waits until it has settled.
    async fn start(nodes: Vec<Node>) -> Self {
        let (terms, shards) = (Arc::<Mutex<Vec<_>>>::default(), Log::default());
        for node in &nodes {
            let terms = terms.clone();
            tokio::spawn(node.election("e").run_cloned(async move |term| {
                terms.lock().unwrap().push(term.view());
                term.draining().await;
                Ok(())
            }));
            let config = ShardConfig::new("orders", SHARDS);
            serve(node, &shards, config, Duration::ZERO);
        }
        pass(30.0).await;
        let fleet = Self { nodes, terms, shards };
        assert!(fleet.has_leader() && fleet.has_owners());
        fleet
    }

    fn has_leader(&self) -> bool {
        let terms = self.terms.lock().unwrap();
        let leaders = terms.iter().filter(|term| term.token().is_ok()).count();
        assert!(leaders <= 1, "ONE-LEADER");
        leaders == 1
    }

    fn has_owners(&self) -> bool {
        let held = |node: &Node| self.shards.held_by(node.id().as_str()).len();
        self.nodes.iter().map(held).sum::<usize>() == usize::from(SHARDS)
    }

    /// Returns how often a term or shard has started.
    fn starts(&self) -> usize {
        self.terms.lock().unwrap().len() + self.shards.ownerships().len()
    }

    /// Checks that there is soon a leader, and an owner for every shard.
    async fn resumes_promptly(&self, case: &str) {
        let watch = Stopwatch::start();
        until(|| self.has_leader()).await;
        assert!(watch.seconds() < PROMPTLY, "{case}: {}", watch.seconds());
        until(|| self.has_owners()).await;
        assert!(watch.seconds() < PROMPTLY, "{case}: {}", watch.seconds());
        self.shards.check_one_owner();
    }
}

/// Returns the names in a node's list of failures, sorted.
fn failing(node: &Node) -> Vec<String> {
    let failures = node.health().failures.into_iter();
    let mut names: Vec<_> = failures.map(|failure| failure.name).collect();
    names.sort();
    names
}
