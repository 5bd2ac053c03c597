//! Short-lived processes on a store without a clock, where old holders start out unconfirmed (Y8).

mod requests;
#[cfg(feature = "schedule")]
mod schedules;
mod store;

use std::time::Duration;

use coordinator_backend_kit::clockless::ClocklessBackend;
use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, LockConfig, Node, PlacementError, ShardConfig, StartPositions};
use tokio::time::timeout;

use self::store::Store;
use crate::support::fleet::{Log, serve, until};
use crate::support::logs::Logs;
use crate::support::{Stopwatch, lead, pass, within};

const TTL: Duration = Duration::from_secs(10);

struct Cluster {
    store: Store,
    /// Only provides each process's clock and executor.
    hosts: MemoryStore,
}

impl Cluster {
    fn new() -> Self {
        Self { store: Store::default(), hosts: MemoryStore::new() }
    }

    async fn backend(&self, name: &str) -> Backend {
        let host = Backend { bus: None, ..self.hosts.connect(name) };
        let backend = ClocklessBackend::new("clockless").trust_empty_store(true).based_on(host);
        backend.connect(self.store.clone()).await.unwrap()
    }

    async fn node(&self, name: &str) -> Node {
        let backend = self.backend(name).await;
        let builder = Node::builder("test").member(name).ttl(TTL);
        builder.backend(backend).start().await.unwrap()
    }

    /// Starts a node whose records look stale because its wall clock is an hour behind.
    async fn skewed_node(&self, name: &str) -> Node {
        self.hosts.link(name).wall_step(-3_600_000);
        self.node(name).await
    }

    /// Kills a node, and lets its leases go stale while no process is watching.
    async fn crash(&self, name: &str) {
        self.hosts.link(name).crash();
        pass(60.0).await;
    }

    /// Makes one attempt in a new process. Returns whether it succeeded, and the seconds it took.
    async fn attempt(&self, kind: Kind) -> (bool, f64) {
        let (node, stopwatch) = (self.node("job").await, Stopwatch::start());
        let is_acquired = within(60.0, kind.try_acquire(&node)).await.is_some();
        let seconds = stopwatch.seconds();
        node.shutdown().await.unwrap();
        // Also stop the backend's janitor.
        self.hosts.link("job").crash();
        (is_acquired, seconds)
    }

    /// Checks that one process waits for the dead holder, and that the next one doesn't have to.
    async fn assert_recovers(&self, kind: Kind) {
        let (is_acquired, seconds) = self.attempt(kind).await;
        assert!(
            is_acquired && (9.9..11.0).contains(&seconds),
            "{kind:?}: {is_acquired} after {seconds} s"
        );
        let (is_acquired, seconds) = self.attempt(kind).await;
        assert!(is_acquired && seconds < 1.0, "{kind:?} again: {is_acquired} after {seconds} s");
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Lock,
    Multi,
    Permit(u16),
    Read,
    Write,
}

impl Kind {
    async fn try_acquire(self, node: &Node) -> Option<Box<dyn Send>> {
        Some(match self {
            Self::Lock => Box::new(node.lock("a").try_acquire().await.unwrap()?),
            Self::Multi => Box::new(node.locks(["a", "b"]).try_acquire().await.unwrap()?),
            Self::Permit(limit) => {
                Box::new(node.semaphore("a", limit).try_acquire().await.unwrap()?)
            }
            Self::Read => Box::new(node.rw_lock("a").read().try_acquire().await.unwrap()?),
            Self::Write => Box::new(node.rw_lock("a").write().try_acquire().await.unwrap()?),
        })
    }
}

/// Pairs of a held lock and a request that it blocks.
const CONFLICTS: [(Kind, Kind); 6] = [
    (Kind::Lock, Kind::Lock),
    (Kind::Multi, Kind::Multi),
    (Kind::Permit(1), Kind::Permit(1)),
    (Kind::Read, Kind::Write),
    (Kind::Write, Kind::Read),
    (Kind::Write, Kind::Write),
];

#[tokio::test(start_paused = true)]
async fn a_single_attempt_takes_over_from_a_dead_holder() {
    let new_limit = (Kind::Permit(2), Kind::Permit(3));
    for (held, wanted) in CONFLICTS.into_iter().chain([new_limit]) {
        let cluster = Cluster::new();
        let _guard = held.try_acquire(&cluster.node("old").await).await.unwrap();
        cluster.crash("old").await;
        cluster.assert_recovers(wanted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_gives_up_when_an_unconfirmed_holder_renews() {
    for (held, wanted) in CONFLICTS {
        let cluster = Cluster::new();
        let _guard = held.try_acquire(&cluster.skewed_node("old").await).await.unwrap();
        let (is_acquired, seconds) = cluster.attempt(wanted).await;
        assert!(
            !is_acquired && (1.0..5.0).contains(&seconds),
            "{wanted:?}: {is_acquired} after {seconds} s"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_does_not_wait_for_a_holder_that_renewed_recently() {
    for (held, wanted) in CONFLICTS {
        let cluster = Cluster::new();
        let _guard = held.try_acquire(&cluster.node("old").await).await.unwrap();
        let (is_acquired, seconds) = cluster.attempt(wanted).await;
        assert!(!is_acquired && seconds < 1.0, "{wanted:?}: {is_acquired} after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_dead_holder_does_not_suggest_a_deadlock() {
    let (cluster, logs) = (Cluster::new(), Logs::capture());
    let lock = cluster.node("old").await.lock(LockConfig::new("a").ttl(TTL * 2));
    let _guard = lock.acquire().await.unwrap();
    cluster.crash("old").await;
    assert!(cluster.attempt(Kind::Lock).await.0);
    assert_eq!(logs.count(&["still waiting", "earlier lease"]), 1);
    assert_eq!(logs.count(&["nest locks"]), 0);
}

#[tokio::test(start_paused = true)]
async fn a_dead_holder_does_not_delay_a_free_permit() {
    let (cluster, kind) = (Cluster::new(), Kind::Permit(2));
    let _guard = kind.try_acquire(&cluster.node("old").await).await.unwrap();
    cluster.crash("old").await;
    let (is_acquired, seconds) = cluster.attempt(kind).await;
    assert!(is_acquired && seconds < 1.0, "{is_acquired} after {seconds} s");
}

#[tokio::test(start_paused = true)]
async fn a_dead_waiter_loses_its_place_in_the_queue() {
    for kind in [Kind::Permit(1), Kind::Write] {
        let cluster = Cluster::new();
        let old = cluster.node("old").await;
        let _guard = kind.try_acquire(&old).await.unwrap();
        let waiter = tokio::spawn(async move {
            match kind {
                Kind::Permit(limit) => drop(old.semaphore("a", limit).acquire().await),
                _ => drop(old.rw_lock("a").write().acquire().await),
            }
        });
        pass(1.0).await;
        waiter.abort();
        cluster.crash("old").await;
        cluster.assert_recovers(kind).await;
    }
}

#[tokio::test(start_paused = true)]
async fn confirming_a_leader_changes_neither_the_term_nor_the_roster() {
    let cluster = Cluster::new();
    let old = cluster.skewed_node("old").await;
    let _term = lead(&old.election("e")).await;
    let new = cluster.node("new").await;
    let (mut observer, mut members) = (new.election("e").observe(), new.members());
    observer.leader().await.unwrap();
    timeout(TTL / 100, members.changed()).await.ok();
    assert!(new.leader_of("e").await.unwrap().unwrap().unconfirmed);

    assert!(timeout(TTL * 2, observer.changed()).await.is_err());
    assert!(timeout(TTL, members.changed()).await.is_err());
    assert!(!new.leader_of("e").await.unwrap().unwrap().unconfirmed);
    assert!(members.current().iter().all(|it| !it.unconfirmed));
}

#[tokio::test(start_paused = true)]
async fn a_resize_waits_to_learn_whether_an_owner_is_alive() {
    for is_alive in [true, false] {
        let (cluster, log) = (Cluster::new(), Log::default());
        let old = cluster.skewed_node("old").await;
        let _serving = serve(&old, &log, ShardConfig::new("k", 2), Duration::ZERO);
        until(|| log.held_by("old").len() == 2).await;
        if !is_alive {
            cluster.crash("old").await;
        }
        let operator = cluster.node("operator").await;
        let placement = operator.placement();
        let resized = within(11.0, placement.resize("k", 4, StartPositions::Keep)).await;
        match resized {
            Err(PlacementError::InUse { .. }) => assert!(is_alive),
            resized => assert!(resized.is_ok() && !is_alive, "{resized:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_to_write_does_not_time_out_behind_its_own_requests() {
    let cluster = Cluster::new();
    // One write per reader slot takes longer than the request timeout.
    cluster.store.slow_down(Duration::from_millis(70));
    assert!(cluster.attempt(Kind::Write).await.0);
}
