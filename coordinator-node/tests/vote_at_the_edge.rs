//! Elections by vote with misbehaving buses, unusual names, many campaigns on one node, and dropped futures.

use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{lead, pass, within};
use coordinator_core::{
    Backend, BadFrame, BusError, Capabilities, ClusterBus, Feed, FeedEvent, Frame, Start, Topic,
    async_trait,
};
use coordinator_memory::MemoryStore;
use coordinator_node::{Election, ElectionConfig, Leadership, Node, Quorum};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const VOTERS: [&str; 3] = ["a", "b", "c"];

/// How a bus misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Misbehaviour {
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

const ALL: [Misbehaviour; 8] = [
    Misbehaviour::SubscribePanics,
    Misbehaviour::SubscribeHangs,
    Misbehaviour::SubscribeFails,
    Misbehaviour::PublishPanics,
    Misbehaviour::PublishHangs,
    Misbehaviour::PublishFails,
    Misbehaviour::FeedPanics,
    Misbehaviour::FeedEnds,
];

/// The memory bus, with an injected misbehaviour that can change.
struct Faulty {
    inner: Arc<dyn ClusterBus>,
    script: Arc<AtomicU8>,
    /// The number of junk frames that are delivered immediately, before all others.
    flood: Arc<AtomicU32>,
}

struct FaultyFeed {
    inner: Box<dyn Feed>,
    script: Arc<AtomicU8>,
    flood: Arc<AtomicU32>,
}

fn is(script: &AtomicU8, misbehaviour: Misbehaviour) -> bool {
    script.load(Ordering::Relaxed) == misbehaviour as u8
}

#[async_trait]
impl ClusterBus for Faulty {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        assert!(
            !is(&self.script, Misbehaviour::PublishPanics),
            "a bug in the bus"
        );
        if is(&self.script, Misbehaviour::PublishHangs) {
            return std::future::pending().await;
        }
        if is(&self.script, Misbehaviour::PublishFails) {
            return Err(BusError::unavailable("publish", Topic::new("*"), "away"));
        }
        self.inner.publish(batch).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        assert!(
            !is(&self.script, Misbehaviour::SubscribePanics),
            "a bug in the bus"
        );
        if is(&self.script, Misbehaviour::SubscribeHangs) {
            return std::future::pending().await;
        }
        if is(&self.script, Misbehaviour::SubscribeFails) {
            return Err(BusError::unavailable("subscribe", Topic::new("*"), "away"));
        }
        let inner = self.inner.subscribe(topics, start).await?;
        let (script, flood) = (self.script.clone(), self.flood.clone());
        Ok(Box::new(FaultyFeed {
            inner,
            script,
            flood,
        }))
    }
}

#[async_trait]
impl Feed for FaultyFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        let drop = |left: u32| left.checked_sub(1);
        if self
            .flood
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, drop)
            .is_ok()
        {
            return Some(FeedEvent::Malformed(BadFrame::new("rubbish")));
        }
        let event = self.inner.next().await;
        assert!(
            !is(&self.script, Misbehaviour::FeedPanics),
            "a bug in the bus"
        );
        event.filter(|_| !is(&self.script, Misbehaviour::FeedEnds))
    }
}

struct Voter {
    node: Node,
    script: Arc<AtomicU8>,
    flood: Arc<AtomicU32>,
}

impl Voter {
    async fn start(store: &MemoryStore, name: &str, misbehaviour: Misbehaviour) -> Self {
        let script = Arc::new(AtomicU8::new(misbehaviour as u8));
        let flood = Arc::new(AtomicU32::new(0));
        let backend = store.connect(name);
        let bus: Arc<dyn ClusterBus> = Arc::new(Faulty {
            inner: backend.bus.clone().expect("the memory backend has a bus"),
            script: script.clone(),
            flood: flood.clone(),
        });
        let backend = Backend {
            bus: Some(bus),
            locks: None,
            members: None,
            assignments: None,
            checkpoints: None,
            ..backend
        };
        let builder = Node::builder("test").member(name).backend(backend);
        let node = builder.start().await.expect("it needs nothing but a bus");
        Self {
            node,
            script,
            flood,
        }
    }

    fn is_now(&self, misbehaviour: Misbehaviour) {
        self.script.store(misbehaviour as u8, Ordering::Relaxed);
    }

    fn election(&self) -> Election {
        let config = ElectionConfig::new("e").by_vote(Quorum::fixed(VOTERS));
        self.node.election(config)
    }
}

async fn three(store: &MemoryStore, misbehaviour: Misbehaviour) -> [Voter; 3] {
    let [a, b, c] = VOTERS;
    [
        Voter::start(store, a, misbehaviour).await,
        Voter::start(store, b, misbehaviour).await,
        Voter::start(store, c, misbehaviour).await,
    ]
}

async fn first(elections: &[Election]) -> Leadership {
    let campaigns = elections.iter().map(|one| Box::pin(one.campaign()));
    let (leads, _, others) = futures_util::future::select_all(campaigns).await;
    drop(others);
    leads.expect("somebody leads")
}

/// E7, E14: a bus that misbehaves while all voters start does not stop any voter.
#[tokio::test(start_paused = true)]
async fn a_bus_that_misbehaved_at_the_start_costs_no_election() {
    for misbehaviour in ALL {
        let store = MemoryStore::new();
        let voters = three(&store, misbehaviour).await;
        let elections = voters.each_ref().map(Voter::election);
        let mut leads = Box::pin(first(&elections));
        let early = tokio::time::timeout(Duration::from_secs(20), &mut leads).await;
        assert!(early.is_err(), "{misbehaviour:?}: no quorum can talk");
        for voter in &voters {
            voter.is_now(Misbehaviour::None);
        }
        let leads = tokio::time::timeout(Duration::from_secs(20), leads).await;
        let leads = leads.unwrap_or_else(|_| panic!("{misbehaviour:?}: nobody leads"));
        assert!(leads.token().is_ok(), "{misbehaviour:?}");
    }
}

/// E8, E11: a bus that misbehaves during a term may end the term, but not the election.
#[tokio::test(start_paused = true)]
async fn a_bus_that_misbehaves_in_a_term_costs_the_term_at_most() {
    for misbehaviour in ALL {
        let store = MemoryStore::new();
        let voters = three(&store, Misbehaviour::None).await;
        let elections = voters.each_ref().map(Voter::election);
        let leads = first(&elections).await;
        pass(3.0).await;
        for voter in &voters {
            voter.is_now(misbehaviour);
        }
        pass(10.0).await;
        for voter in &voters {
            voter.is_now(Misbehaviour::None);
        }
        drop(leads);
        let leads = tokio::time::timeout(Duration::from_secs(20), first(&elections)).await;
        let leads = leads.unwrap_or_else(|_| panic!("{misbehaviour:?}: nobody leads"));
        pass(10.0).await;
        assert!(leads.token().is_ok(), "{misbehaviour:?}: and it stays");
    }
}

/// E3: an endless flood of junk on the topic neither keeps a leader from resigning nor monopolizes a thread.
#[tokio::test(start_paused = true)]
async fn a_flood_of_garbage_delays_no_request() {
    let store = MemoryStore::new();
    let voters = three(&store, Misbehaviour::None).await;
    let elections = voters.each_ref().map(Voter::election);
    let leads = first(&elections).await;
    let at = VOTERS
        .iter()
        .position(|name| leads.term().leader == (*name).into());
    let flood = &voters[at.expect("it is a voter")].flood;
    flood.store(1_000_000, Ordering::Relaxed);
    // Something has to wake the receiving task.
    pass(1.0).await;
    let before = flood.load(Ordering::Relaxed);
    flood.store(1_000_000, Ordering::Relaxed);
    let resign = leads.resign();
    resign.await.expect("it led");
    let after = flood.load(Ordering::Relaxed);
    assert!(after > 0, "{before}, {after}: the flood came first");
}

/// Records a term, and checks that tokens rise across all terms.
fn note(
    leaderships: &Mutex<Vec<(u64, &'static str)>>,
    token: u64,
    leader: &'static str,
    seed: u64,
) {
    let mut leaderships = leaderships.lock().expect("nobody panicked");
    let taken = leaderships.iter().find(|(term, _)| *term >= token).copied();
    assert_eq!(taken, None, "seed {seed}: E15, {token} of {leader}");
    leaderships.push((token, leader));
}

/// E2, E15, E19, V7: claims of one node start and end at arbitrary times. If one releases a term, the promises for it
/// are void, so no other claim may take that term over.
#[tokio::test(start_paused = true)]
async fn campaigns_of_one_node_never_share_a_term() {
    for seed in 0..4 {
        let store = MemoryStore::new();
        let voters = three(&store, Misbehaviour::None).await;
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
                        let leads = tokio::time::timeout(max_wait, election.campaign()).await;
                        let Ok(leads) = leads else {
                            continue;
                        };
                        let leads = leads.expect("it leads");
                        let token = leads.token().expect("it leads").get();
                        note(&leaderships, token, VOTERS[at], seed);
                        let span = random.random_range(0..20);
                        tokio::time::sleep(Duration::from_millis(span)).await;
                        leads.resign().await.ok();
                    }
                });
            }
        }
        let failed = tokio::time::timeout(Duration::from_secs(20), campaigns.join_next()).await;
        assert!(failed.is_err(), "{failed:?}");
        let terms = leaderships.lock().expect("nobody panicked").len();
        assert!(terms > 5, "seed {seed}: only {terms} terms");
    }
}

/// V9: names of maximum length would give topic names that no bus accepts, unless they are handled specially.
#[tokio::test(start_paused = true)]
async fn the_longest_names_elect_too() {
    let store = MemoryStore::new();
    let long = "x".repeat(512);
    let node = Voter::start(&store, &long, Misbehaviour::None).await.node;
    let voters = Quorum::fixed([long.as_str()]);
    let election = node.election(ElectionConfig::new("y".repeat(512)).by_vote(voters));
    let leads = lead(&election).await;
    within(10.0, leads.resign()).await.expect("it led");
}

/// V9: a bus whose payload limit is too small for a vote causes an error instead of an endless election.
#[tokio::test(start_paused = true)]
async fn a_bus_that_is_too_small_for_a_vote_is_refused() {
    let store = MemoryStore::builder().payload_limit(64).build();
    let node = Voter::start(&store, "a", Misbehaviour::None).await.node;
    let election = node.election(ElectionConfig::new("e").by_vote(Quorum::fixed(["a"])));
    let error = within(30.0, election.campaign()).await;
    let error = error.expect_err("it cannot speak");
    let source = std::error::Error::source(&error).map(ToString::to_string);
    let reported = source.is_some_and(|source| source.contains("the bus takes 64"));
    assert!(reported, "{error:?}");
}
