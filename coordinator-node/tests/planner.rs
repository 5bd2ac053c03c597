//! End-to-end planning and handoff on the memory backend, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Stopwatch, builder, node, pass, within};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, OwnedShard, ShardConfig};
use tokio::task::JoinHandle;

const SHARDS: u16 = 12;

/// Shard ownership as reported by the work. Panics if a shard ever has two owners (ONE-OWNER).
#[derive(Clone, Default)]
struct ShardOwners(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    owners: BTreeMap<u16, String>,
    /// The total number of shard starts.
    begun: usize,
}

struct Working {
    tracker: ShardOwners,
    shard: u16,
}

impl ShardOwners {
    fn begin(&self, who: &str, shard: u16) -> Working {
        let mut state = self.0.lock().unwrap();
        let before = state.owners.insert(shard, who.to_owned());
        assert_eq!(before, None, "ONE-OWNER: {who} started shard {shard}, which is already owned");
        state.begun += 1;
        let tracker = self.clone();
        Working { tracker, shard }
    }

    fn owners(&self) -> BTreeMap<u16, String> {
        self.0.lock().unwrap().owners.clone()
    }

    fn begun(&self) -> usize {
        self.0.lock().unwrap().begun
    }

    /// Returns how many shards each of these members owns.
    fn counts(&self, names: &[&str]) -> Vec<usize> {
        let owners = self.owners();
        let count = |name: &&str| owners.values().filter(|owner| owner == name).count();
        names.iter().map(count).collect()
    }

    /// Waits until only these members own shards, with the given counts.
    async fn settles(&self, names: &[&str], counts: &[usize]) {
        let everyone: BTreeSet<_> = names.iter().map(ToString::to_string).collect();
        within(120.0, async {
            loop {
                let owners: BTreeSet<_> = self.owners().into_values().collect();
                if self.counts(names) == counts && owners.is_subset(&everyone) {
                    return;
                }
                pass(0.005).await;
            }
        })
        .await;
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.tracker.0.lock().unwrap().owners.remove(&self.shard);
    }
}

/// Serves the keyspace on a node in the background, and returns the task.
fn serve(node: &Node, tracker: &ShardOwners, config: ShardConfig) -> JoinHandle<()> {
    let (node, tracker, who) = (node.clone(), tracker.clone(), node.id().to_string());
    tokio::spawn(async move {
        let work = move |shard: OwnedShard| {
            let working = tracker.begin(&who, shard.id().get());
            async move {
                shard.draining().await;
                drop(working);
                Ok(())
            }
        };
        node.sharding(config).run(work).await.expect("work should exit cleanly");
    })
}

fn orders() -> ShardConfig {
    ShardConfig::new("orders", SHARDS)
}

/// H1, H2: scales from one member up to three and back down.
#[tokio::test(start_paused = true)]
async fn shards_are_shared_evenly_as_members_come_and_go() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let a = node(&store, "a").await;
    let watch = Stopwatch::start();
    let serving_a = serve(&a, &tracker, orders());
    tracker.settles(&["a"], &[12]).await;
    assert!(watch.seconds() < 0.5, "{}", watch.seconds());
    pass(2.0).await;
    let b = node(&store, "b").await;
    let serving_b = serve(&b, &tracker, orders());
    tracker.settles(&["a", "b"], &[6, 6]).await;
    assert_eq!(tracker.begun(), 12 + 6, "LEAST-MOVED");
    pass(2.0).await;
    let c = node(&store, "c").await;
    let serving_c = serve(&c, &tracker, orders());
    tracker.settles(&["a", "b", "c"], &[4, 4, 4]).await;
    assert_eq!(tracker.begun(), 12 + 6 + 4, "LEAST-MOVED");
    pass(2.0).await;
    // Shut down the planner first.
    a.shutdown().await.expect("shutdown should be clean");
    tracker.settles(&["b", "c"], &[6, 6]).await;
    b.shutdown().await.expect("shutdown should be clean");
    tracker.settles(&["c"], &[12]).await;
    c.shutdown().await.expect("shutdown should be clean");
    assert_eq!(tracker.owners(), BTreeMap::new());
    for serving in [serving_a, serving_b, serving_c] {
        within(1.0, serving).await.expect("work should exit cleanly");
    }
}

/// H4, H5: disconnects each member in turn, including the planner.
#[tokio::test(start_paused = true)]
async fn shards_move_off_a_disconnected_member_without_overlap() {
    for victim in ["a", "b", "c"] {
        let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
        let names = ["a", "b", "c"];
        let mut nodes = Vec::new();
        for name in names {
            let node = node(&store, name).await;
            serve(&node, &tracker, orders());
            nodes.push(node);
        }
        tracker.settles(&names, &[4, 4, 4]).await;
        pass(5.0).await;
        let watch = Stopwatch::start();
        store.link(victim).cut();
        let rest: Vec<_> = names.into_iter().filter(|name| *name != victim).collect();
        tracker.settles(&rest, &[6, 6]).await;
        // Allow one TTL for the membership, one for the planner lease, and a planning round.
        assert!(watch.seconds() < 22.0, "{victim}: {}", watch.seconds());
        store.link(victim).heal();
        // H5: the member rejoins without shards, and gets its share once the planner no longer
        // considers it to be flapping.
        tracker.settles(&names, &[4, 4, 4]).await;
    }
}

/// H12: if a planner dies after revoking a shard but before reassigning it, the next planner
/// completes the handoff.
#[tokio::test(start_paused = true)]
async fn a_handoff_outlives_its_planner() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let a = node(&store, "a").await;
    serve(&a, &tracker, orders());
    tracker.settles(&["a"], &[12]).await;
    pass(2.0).await;
    let b = node(&store, "b").await;
    serve(&b, &tracker, orders());
    // Disconnect `a`, the planner, in the middle of the revocation.
    pass(0.002).await;
    store.link("a").cut();
    tracker.settles(&["b"], &[12]).await;
    store.link("a").heal();
    tracker.settles(&["a", "b"], &[6, 6]).await;
}

/// A member that stops serving keeps acking revocations, and can serve again later.
#[tokio::test(start_paused = true)]
async fn a_member_that_stops_serving_hands_its_shards_over() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    let serving = serve(&a, &tracker, orders());
    serve(&b, &tracker, orders());
    tracker.settles(&["a", "b"], &[6, 6]).await;
    pass(2.0).await;
    let watch = Stopwatch::start();
    serving.abort();
    tracker.settles(&["b"], &[12]).await;
    assert!(watch.seconds() < 1.0, "{}", watch.seconds());
    serve(&a, &tracker, orders());
    tracker.settles(&["a", "b"], &[6, 6]).await;
}

/// H16.
#[tokio::test(start_paused = true)]
async fn a_rolling_restart_within_the_grace_period_moves_no_shard() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let config = || orders().grace_period(Duration::from_secs(60));
    let mut nodes = BTreeMap::new();
    for name in ["a", "b", "c"] {
        let node = node(&store, name).await;
        serve(&node, &tracker, config());
        nodes.insert(name, node);
    }
    tracker.settles(&["a", "b", "c"], &[4, 4, 4]).await;
    pass(5.0).await;
    let before = tracker.owners();
    for name in ["a", "b", "c"] {
        let old = nodes.remove(name).expect("member should be live");
        old.shutdown().await.expect("shutdown should be clean");
        pass(10.0).await;
        let rest: BTreeMap<_, _> =
            before.clone().into_iter().filter(|(_, owner)| owner != name).collect();
        assert_eq!(tracker.owners(), rest, "{name}'s shards should stay reserved");
        let new = node(&store, name).await;
        serve(&new, &tracker, config());
        nodes.insert(name, new);
        within(60.0, async {
            while tracker.owners() != before {
                pass(0.01).await;
            }
        })
        .await;
    }
}

/// H10.
#[tokio::test(start_paused = true)]
async fn simultaneous_joins_are_batched() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let names: Vec<String> = (0..24).map(|at| format!("m{at:02}")).collect();
    let mut nodes = Vec::new();
    for name in &names {
        let node = node(&store, name).await;
        serve(&node, &tracker, ShardConfig::new("orders", 240));
        nodes.push(node);
    }
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    tracker.settles(&all, &[10; 24]).await;
    assert!(tracker.begun() <= 240 * 3, "{} starts for 240 shards", tracker.begun());
}

/// Shares are proportional to weight, and a member with weight 0 gets nothing.
#[tokio::test(start_paused = true)]
async fn shares_follow_the_weights() {
    let (store, tracker) = (MemoryStore::new(), ShardOwners::default());
    let mut nodes = Vec::new();
    for (name, weight) in [("a", 1), ("b", 2), ("c", 0)] {
        let node = builder(&store, name).weight(weight).start().await;
        let node = node.expect("node should start");
        serve(&node, &tracker, orders());
        nodes.push(node);
    }
    tracker.settles(&["a", "b", "c"], &[4, 8, 0]).await;
}

/// G4: the post-outage delay applies even if the process has never sent a successful heartbeat.
#[tokio::test(start_paused = true)]
async fn a_member_that_started_during_an_outage_gives_the_others_time_to_return() {
    use crate::support::fleet::{Log, serve, until};

    let (store, log) = (MemoryStore::new(), Log::default());
    let config = ShardConfig::new("orders", SHARDS);
    let old = node(&store, "old").await;
    serve(&old, &log, config.clone(), Duration::ZERO);
    until(|| log.held_by("old").len() == usize::from(SHARDS)).await;
    store.stop();
    store.link("old").cut();
    let outage = async {
        // Pause the process so that startup doesn't time out.
        pass(1.0).await;
        store.link("new").pause();
        pass(11.0).await;
        store.start();
        store.link("new").resume();
    };
    let (new, ()) = tokio::join!(node(&store, "new"), outage);
    let back = Stopwatch::start();
    serve(&new, &log, config, Duration::ZERO);
    until(|| !log.held_by("new").is_empty()).await;
    assert!(back.seconds() >= 10.0, "after {} s", back.seconds());
}
