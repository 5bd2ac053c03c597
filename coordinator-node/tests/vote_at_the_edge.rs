//! Tests vote-based elections with misbehaving buses, unusual names, many campaigns on one node,
//! and dropped futures.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{lead, pass, within};
use coordinator_core::{Backend, BadFrame, Feed, FeedEvent, async_trait};
use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::{Election, ElectionConfig, Leadership, Node, Quorum};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const VOTERS: [&str; 3] = ["a", "b", "c"];

/// A fault to inject into the bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    SubscribePanics,
    SubscribeHangs,
    SubscribeFails,
    PublishPanics,
    PublishHangs,
    PublishFails,
    FeedPanics,
    FeedEnds,
}

const ALL: [Fault; 8] = [
    Fault::SubscribePanics,
    Fault::SubscribeHangs,
    Fault::SubscribeFails,
    Fault::PublishPanics,
    Fault::PublishHangs,
    Fault::PublishFails,
    Fault::FeedPanics,
    Fault::FeedEnds,
];

/// Injects a switchable fault into the bus.
struct Faulty {
    fault: Mutex<Fault>,
    /// The number of junk frames that are delivered immediately, before all others.
    flood: AtomicU32,
}

impl Faulty {
    fn fault(&self) -> Fault {
        *self.fault.lock().expect("mutex poisoned")
    }
}

#[async_trait]
impl Interceptor for Faulty {
    fn before(&self, call: Call<'_>) -> Action {
        match (call, self.fault()) {
            (Call::Publish(_), Fault::PublishPanics)
            | (Call::Subscribe(_), Fault::SubscribePanics) => panic!("a bug in the bus"),
            (Call::Publish(_), Fault::PublishHangs)
            | (Call::Subscribe(_), Fault::SubscribeHangs) => Action::Hang,
            (Call::Publish(_), Fault::PublishFails)
            | (Call::Subscribe(_), Fault::SubscribeFails) => Action::unavailable("away"),
            _ => Action::Forward,
        }
    }

    async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
        let drop = |left: u32| left.checked_sub(1);
        if self.flood.try_update(Ordering::Relaxed, Ordering::Relaxed, drop).is_ok() {
            return Some(FeedEvent::Malformed(BadFrame::new("rubbish")));
        }
        let event = feed.next().await;
        assert_ne!(self.fault(), Fault::FeedPanics, "a bug in the bus");
        event.filter(|_| self.fault() != Fault::FeedEnds)
    }
}

struct Voter {
    node: Node,
    bus: Arc<Faulty>,
}

impl Voter {
    async fn start(store: &MemoryStore, name: &str, fault: Fault) -> Self {
        let bus = Arc::new(Faulty { fault: Mutex::new(fault), flood: AtomicU32::new(0) });
        let backend = Backend {
            locks: None,
            members: None,
            assignments: None,
            checkpoints: None,
            ..intercept_with(store.connect(name), bus.clone())
        };
        let builder = Node::builder("test").member(name).backend(backend);
        let node = builder.start().await.expect("node should start");
        Self { node, bus }
    }

    fn set_fault(&self, fault: Fault) {
        *self.bus.fault.lock().expect("mutex poisoned") = fault;
    }

    fn election(&self) -> Election {
        let config = ElectionConfig::new("e").by_vote(Quorum::fixed(VOTERS));
        self.node.election(config)
    }
}

async fn three(store: &MemoryStore, fault: Fault) -> [Voter; 3] {
    let [a, b, c] = VOTERS;
    [
        Voter::start(store, a, fault).await,
        Voter::start(store, b, fault).await,
        Voter::start(store, c, fault).await,
    ]
}

async fn first(elections: &[Election]) -> Leadership {
    let campaigns = elections.iter().map(|one| Box::pin(one.campaign()));
    let (leadership, _, others) = futures_util::future::select_all(campaigns).await;
    drop(others);
    leadership.expect("expected a leader")
}

/// E7, E14: voters recover from bus faults during startup.
#[tokio::test(start_paused = true)]
async fn the_election_recovers_from_bus_faults_at_startup() {
    for fault in ALL {
        let store = MemoryStore::new();
        let voters = three(&store, fault).await;
        let elections = voters.each_ref().map(Voter::election);
        let mut leadership = Box::pin(first(&elections));
        let early = tokio::time::timeout(Duration::from_secs(20), &mut leadership).await;
        assert!(early.is_err(), "{fault:?}: a quorum should be unreachable");
        for voter in &voters {
            voter.set_fault(Fault::None);
        }
        let leadership = tokio::time::timeout(Duration::from_secs(20), leadership).await;
        let leadership = leadership.unwrap_or_else(|_| panic!("{fault:?}: no leader"));
        assert!(leadership.token().is_ok(), "{fault:?}");
    }
}

/// E8, E11: a bus fault may end the current term, but the voters must still be able to elect a new
/// leader afterward.
#[tokio::test(start_paused = true)]
async fn the_election_recovers_from_bus_faults_during_a_term() {
    for fault in ALL {
        let store = MemoryStore::new();
        let voters = three(&store, Fault::None).await;
        let elections = voters.each_ref().map(Voter::election);
        let leadership = first(&elections).await;
        pass(3.0).await;
        for voter in &voters {
            voter.set_fault(fault);
        }
        pass(10.0).await;
        for voter in &voters {
            voter.set_fault(Fault::None);
        }
        drop(leadership);
        let leadership = tokio::time::timeout(Duration::from_secs(20), first(&elections)).await;
        let leadership = leadership.unwrap_or_else(|_| panic!("{fault:?}: no leader"));
        pass(10.0).await;
        assert!(leadership.token().is_ok(), "{fault:?}: the new leader lost its lease");
    }
}

/// E3: a flood of junk messages can't block a resignation or monopolize a thread.
#[tokio::test(start_paused = true)]
async fn a_flood_of_garbage_does_not_delay_requests() {
    let store = MemoryStore::new();
    let voters = three(&store, Fault::None).await;
    let elections = voters.each_ref().map(Voter::election);
    let leadership = first(&elections).await;
    let at = VOTERS.iter().position(|name| leadership.term().leader == (*name).into());
    let flood = &voters[at.expect("leader should be a voter")].bus.flood;
    flood.store(1_000_000, Ordering::Relaxed);
    // Advance time to wake the receiving task.
    pass(1.0).await;
    let before = flood.load(Ordering::Relaxed);
    flood.store(1_000_000, Ordering::Relaxed);
    let resign = leadership.resign();
    resign.await.expect("resignation should succeed");
    let after = flood.load(Ordering::Relaxed);
    assert!(after > 0, "{before}, {after}: the resignation waited for the flood");
}

/// Records a term, and checks that its token is the highest so far.
fn note(
    leaderships: &Mutex<Vec<(u64, &'static str)>>,
    token: u64,
    leader: &'static str,
    seed: u64,
) {
    let mut leaderships = leaderships.lock().expect("mutex poisoned");
    let taken = leaderships.iter().find(|(term, _)| *term >= token).copied();
    assert_eq!(taken, None, "seed {seed}: E15, {token} of {leader}");
    leaderships.push((token, leader));
}

/// V9: maximum-length names must not produce topic names that the bus rejects.
#[tokio::test(start_paused = true)]
async fn elections_work_with_maximum_length_names() {
    let store = MemoryStore::new();
    let long = "x".repeat(512);
    let node = Voter::start(&store, &long, Fault::None).await.node;
    let voters = Quorum::fixed([long.as_str()]);
    let election = node.election(ElectionConfig::new("y".repeat(512)).by_vote(voters));
    let leadership = lead(&election).await;
    within(10.0, leadership.resign()).await.expect("resignation should succeed");
}

/// V9: the election fails instead of hanging.
#[tokio::test(start_paused = true)]
async fn a_payload_limit_too_small_for_votes_is_rejected() {
    let store = MemoryStore::builder().payload_limit(64).build();
    let node = Voter::start(&store, "a", Fault::None).await.node;
    let election = node.election(ElectionConfig::new("e").by_vote(Quorum::fixed(["a"])));
    let error = within(30.0, election.campaign()).await;
    let error = error.expect_err("votes exceed the payload limit");
    assert!(error.to_string().contains("the bus limit is 64"), "{error}");
}

mod extended {
    use super::*;

    /// E2, E15, E19, V7: each node starts and cancels claims at random times. Releasing a term
    /// frees the voters from their promises, so no other claim may reuse that term.
    #[tokio::test(start_paused = true)]
    async fn campaigns_of_one_node_never_share_a_term() {
        for seed in 0..4 {
            let store = MemoryStore::new();
            let voters = three(&store, Fault::None).await;
            for name in VOTERS {
                store.link(name).delay(Duration::from_millis(3));
            }
            let leaderships: Arc<Mutex<Vec<(u64, &'static str)>>> = Arc::default();
            let mut campaigns = tokio::task::JoinSet::new();
            for (at, voter) in voters.iter().enumerate() {
                for more in 0..4 {
                    let mut random = StdRng::seed_from_u64(seed * 64 + at as u64 * 8 + more);
                    let (election, leaderships) = (voter.election(), leaderships.clone());
                    campaigns.spawn(async move {
                        loop {
                            let max_wait = random.random_range(0..400);
                            let max_wait = Duration::from_millis(max_wait);
                            let leadership =
                                tokio::time::timeout(max_wait, election.campaign()).await;
                            let Ok(leadership) = leadership else {
                                continue;
                            };
                            let leadership = leadership.expect("should be the leader");
                            let token = leadership.token().expect("should be the leader").get();
                            note(&leaderships, token, VOTERS[at], seed);
                            let duration = random.random_range(0..20);
                            tokio::time::sleep(Duration::from_millis(duration)).await;
                            leadership.resign().await.ok();
                        }
                    });
                }
            }
            let failed = tokio::time::timeout(Duration::from_secs(20), campaigns.join_next()).await;
            assert!(failed.is_err(), "{failed:?}");
            let terms = leaderships.lock().expect("mutex poisoned").len();
            assert!(terms > 5, "seed {seed}: only {terms} terms");
        }
    }
}
