//! N6: work that keeps failing is published, and moves if that can help.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::__private::{FailureReport, Subject, failure_reports, report_exit};
use coordinator_node::{Node, ShardConfig};
use tokio::time::{Instant, sleep_until};

use super::fleet::numbered;
use crate::support::fleet::until;
use crate::support::{builder, pass};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const POISON: &str = "item-00000";

#[derive(Default)]
struct State {
    /// The member that each item last ran on without failing.
    healthy: BTreeMap<String, &'static str>,
    /// The member that each item last ran on.
    owners: BTreeMap<String, &'static str>,
    /// Every token that each item has had.
    tokens: BTreeMap<String, Vec<u64>>,
    fails: Option<Box<Fails>>,
}

/// Whether an item fails, given its member and its name.
type Fails = dyn Fn(&str, &str) -> bool + Send;

struct Fleet {
    store: MemoryStore,
    state: Arc<Mutex<State>>,
    nodes: Vec<Node>,
}

impl Fleet {
    async fn start(items: usize) -> Self {
        let (store, state) = (MemoryStore::new(), Arc::<Mutex<State>>::default());
        let mut nodes = Vec::new();
        for member in MEMBERS {
            let node = builder(&store, member).keep_history().start().await.unwrap();
            let state = state.clone();
            tokio::spawn(node.items("set", numbered(items)).run(async move |item| {
                loop {
                    {
                        let (mut state, name) = (state.lock().unwrap(), item.name());
                        let tokens = state.tokens.entry(name.into()).or_default();
                        tokens.push(item.token()?.get());
                        tokens.dedup();
                        state.owners.insert(name.into(), member);
                        if state.fails.as_ref().is_some_and(|fails| fails(member, name)) {
                            state.healthy.remove(name);
                            return Err(format!("{name}: redis://app:hunter2@db is down").into());
                        }
                        state.healthy.insert(name.into(), member);
                    }
                    if !item.tick(Duration::from_secs(1)).await {
                        return Ok(());
                    }
                }
            }));
            nodes.push(node);
        }
        pass(20.0).await;
        state.lock().unwrap().tokens.clear();
        Self { store, state, nodes }
    }

    fn fail_where(&self, fails: impl Fn(&str, &str) -> bool + Send + 'static) {
        self.state.lock().unwrap().fails = Some(Box::new(fails));
    }

    fn owned_by(&self, member: &str) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state.owners.iter().filter(|it| *it.1 == member).map(|it| it.0.clone()).collect()
    }

    fn healthy_on(&self, member: &str) -> usize {
        let state = self.state.lock().unwrap();
        state.healthy.values().filter(|it| **it == member).count()
    }

    fn moves(&self) -> usize {
        let state = self.state.lock().unwrap();
        state.tokens.values().map(|it| it.len() - 1).sum()
    }

    async fn reports(&self) -> Vec<FailureReport> {
        let operator = builder(&self.store, "operator").operator().await.unwrap();
        failure_reports(&operator).await.unwrap()
    }
}

/// N6.
#[tokio::test(start_paused = true)]
async fn the_work_of_broken_members_moves_to_a_healthy_one_and_stays_during_a_freeze() {
    let fleet = Fleet::start(12).await;
    let placement = fleet.nodes[0].placement();
    placement.freeze_all().await.unwrap();
    fleet.fail_where(|member, _| member != "c");
    pass(40.0).await;
    assert_eq!(fleet.healthy_on("c"), 12);
    let moves = fleet.moves();
    pass(300.0).await;
    assert_eq!(fleet.moves(), moves);

    let operator = builder(&fleet.store, "operator").operator().await.unwrap();
    let last = operator.history().await.unwrap().pop().unwrap();
    assert!(last.cause.starts_with("it kept failing or stalled on "), "{last:?}");
    assert!(last.items[0].starts_with("item-"), "{last:?}");
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_shared_outage_moves_nothing_and_is_published_until_the_work_recovers() {
    let fleet = Fleet::start(900).await;
    assert_eq!(fleet.reports().await, []);
    fleet.fail_where(|_, _| true);
    pass(120.0).await;
    assert_eq!(fleet.moves(), 0);
    let reports = fleet.reports().await;
    assert_eq!(reports.iter().map(|it| it.total).sum::<usize>(), 900);
    assert!(reports.iter().any(|it| it.error.ends_with("redis://app:***@db is down")));
    assert!(format!("{reports:?}").len() < 30_000);

    fleet.fail_where(|_, _| false);
    pass(200.0).await;
    assert_eq!(fleet.reports().await, []);
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_member_keeps_its_work_once_the_others_have_over_half_as_many_failures() {
    let fleet = Fleet::start(24).await;
    let broken = [&fleet.owned_by("b")[..2], &fleet.owned_by("c")[..2]].concat();
    fleet.fail_where(move |member, item| member == "a" || broken.iter().any(|it| it == item));
    pass(120.0).await;
    assert_eq!(fleet.owned_by("a").len(), 3);
}

/// N6. A member's keyspaces share one page, so they take turns to write.
#[tokio::test(start_paused = true)]
async fn keyspaces_that_start_failing_together_are_all_published() {
    const KEYSPACES: usize = 250;
    let store = MemoryStore::new();
    let node = builder(&store, "a").start().await.unwrap();
    store.link("a").delay(Duration::from_millis(5));
    let outage = Instant::now() + Duration::from_secs(20);
    for keyspace in 0..KEYSPACES {
        let sharding = node.sharding(ShardConfig::new(format!("k{keyspace}"), 1));
        tokio::spawn(sharding.run(async move |_| {
            sleep_until(outage).await;
            Err("no disk".into())
        }));
    }
    sleep_until(outage + Duration::from_secs(10)).await;
    let operator = builder(&store, "operator").operator().await.unwrap();
    assert_eq!(failure_reports(&operator).await.unwrap().len(), KEYSPACES);
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_full_page_loses_names_before_reports_and_says_that_it_lost_some() {
    let store = MemoryStore::new();
    let node = builder(&store, "a").start().await.unwrap();
    let operator = builder(&store, "operator").operator().await.unwrap();
    let shards: Vec<_> = (0..256).collect();
    let fail = async |keyspaces: std::ops::Range<u32>| {
        for keyspace in keyspaces {
            report_exit(&node, &format!("{keyspace:0>500}"), &shards, "exit code 1").await;
        }
        failure_reports(&operator).await.unwrap()
    };

    let reports = fail(0..40).await;
    assert_eq!(reports.iter().map(|it| it.total).collect::<Vec<_>>(), [256; 40]);
    assert!(reports[0].work.len() == 256 && reports[39].work.is_empty());

    let reports = fail(40..120).await;
    let marker = reports.iter().find(|it| it.subject() == Subject::OmittedWork).unwrap();
    assert!(marker.is_current(true, marker.at + 119_999));
    assert!(!marker.is_current(true, marker.at + 120_000));
}

/// N6. Reports are stored on 16 pages, so some of these members must share one.
#[tokio::test(start_paused = true)]
async fn a_member_does_not_erase_the_report_of_one_that_has_just_exited() {
    let store = MemoryStore::new();
    for member in 0..48 {
        let node = builder(&store, &format!("m{member}")).start().await.unwrap();
        report_exit(&node, "k", &[member], "exit code 1").await;
        node.shutdown().await.unwrap();
    }
    let operator = builder(&store, "operator").operator().await.unwrap();
    let reports = failure_reports(&operator).await.unwrap();
    assert!(reports.len() > 16, "{reports:?}");
}

/// N6.
#[tokio::test(start_paused = true)]
async fn an_item_that_fails_everywhere_tries_each_member_and_then_stays() {
    let fleet = Fleet::start(12).await;
    fleet.fail_where(|_, item| item == POISON);
    pass(150.0).await;
    assert_eq!(fleet.reports().await.len(), MEMBERS.len());
    let moves = fleet.moves();
    pass(400.0).await;
    assert_eq!(fleet.moves(), moves);
    assert!(moves <= 6, "{moves}");
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_failing_shard_moves_too() {
    let (store, owner) = (MemoryStore::new(), Arc::new(Mutex::new("")));
    for member in ["broken", "healthy"] {
        let (node, seen) = (builder(&store, member).start().await.unwrap(), owner.clone());
        let sharding = node.sharding(ShardConfig::new("k", 1));
        tokio::spawn(sharding.run(async move |shard| {
            *seen.lock().unwrap() = member;
            if member == "broken" {
                return Err("no disk".into());
            }
            shard.draining().await;
            Ok(())
        }));
        until(|| *owner.lock().unwrap() == member).await;
    }
}
