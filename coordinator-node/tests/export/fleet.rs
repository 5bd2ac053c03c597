//! A fleet with shards, items and schedules, which records its work across two stores.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::export::{ExportFile, Outcome, StateError};
use coordinator_node::{Backend, ItemConfig, Node, Operator, ShardConfig, StartError};
use tokio::sync::Notify;

use crate::support::{builder, node, pass};

pub(super) const LOCATION: &str = "postgres://app:hunter2@db/app";

/// The event number or due time of everything that a piece of work did, and its token.
type Log = BTreeMap<String, Vec<(i64, u64)>>;

#[derive(Clone)]
pub(super) struct Fleet {
    pub(super) old: MemoryStore,
    pub(super) new: MemoryStore,
    log: Arc<Mutex<Log>>,
}

impl Fleet {
    /// Returns a stopped fleet that has run on the old store, and has one paused schedule.
    pub(super) async fn stopped() -> Self {
        let fleet = Self { old: MemoryStore::new(), new: MemoryStore::new(), log: Arc::default() };
        fleet.run(&fleet.old).await;
        operator(&fleet.old).await.schedule("paused").pause().await.unwrap();
        fleet.log.lock().unwrap().remove("paused").unwrap();
        fleet
    }

    /// Starts a member that handles one event per grant.
    pub(super) async fn start(&self, store: &MemoryStore, name: &str) -> Node {
        let (node, fleet) = (node(store, name).await, self.clone());
        let orders = ShardConfig::new("orders", 1).grace_period(Duration::ZERO);
        tokio::spawn(node.sharding(orders).run(async move |shard| {
            let event = shard.load::<i64>().await?.unwrap_or(0);
            fleet.record("shard", event, shard.token()?.get());
            shard.save(event + 1).await?;
            shard.draining().await;
            Ok(())
        }));
        let (fleet, tenants) = (self.clone(), ItemConfig::from("tenants"));
        tokio::spawn(node.items(tenants, vec!["acme".to_owned()]).run(async move |item| {
            let event = item.load::<i64>().await?.unwrap_or(0);
            fleet.record("item", event, item.token()?.get());
            item.save(event + 1).await?;
            item.draining().await;
            Ok(())
        }));
        for job in ["job", "paused"] {
            let (fleet, link) = (self.clone(), store.link(name));
            let runs = node.schedule(job, "*/10 * * * * *").run(move |run| {
                fleet.record(job, run.due.as_second(), run.lease.token().unwrap().get());
                async { Ok(()) }
            });
            tokio::spawn(async move { link.run(Box::pin(runs)).await });
        }
        pass(12.0).await;
        node
    }

    /// Runs a member for a while, and checks that it makes progress.
    pub(super) async fn run(&self, store: &MemoryStore) {
        let before = self.counts();
        self.start(store, "a").await.shutdown().await.unwrap();
        let after = self.counts();
        assert!(before.iter().zip(&after).all(|(old, new)| new > old), "{before:?} {after:?}");
    }

    pub(super) fn counts(&self) -> [usize; 3] {
        ["shard", "item", "job"].map(|work| self.done(work).len())
    }

    pub(super) fn done(&self, work: &str) -> Vec<(i64, u64)> {
        self.log.lock().unwrap().get(work).cloned().unwrap_or_default()
    }

    pub(super) fn audit(&self) {
        for events in ["shard", "item"].map(|work| self.done(work)) {
            assert!(events.is_sorted_by(|a, b| a.0 + 1 == b.0 && a.1 < b.1), "{events:?}");
        }
        self.audit_schedules();
    }

    /// Runs a member after a restore, and checks that its shard and item continue from `event`.
    pub(super) async fn resumes_from(&self, store: &MemoryStore, event: i64) {
        let before = self.counts();
        self.run(store).await;
        for (work, count) in ["shard", "item"].into_iter().zip(before) {
            let events = self.done(work);
            assert_eq!(events[count].0, event, "{events:?}");
            assert!(events.is_sorted_by(|a, b| a.1 < b.1), "{events:?}");
        }
        self.audit_schedules();
    }

    fn audit_schedules(&self) {
        let runs = self.done("job");
        assert!(runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{runs:?}");
        assert_eq!(self.done("paused"), []);
    }

    pub(super) async fn move_all(&self) -> Result<Outcome, StateError> {
        move_between(self.old.connect("operator"), self.new.connect("operator")).await
    }

    fn record(&self, work: &str, number: i64, token: u64) {
        self.log.lock().unwrap().entry(work.into()).or_default().push((number, token));
    }
}

pub(super) async fn operator(store: &MemoryStore) -> Operator {
    operator_on(store.connect("operator")).await
}

pub(super) async fn operator_on(backend: Backend) -> Operator {
    Node::builder("test").backend(backend).operator().await.unwrap()
}

pub(super) async fn move_between(old: Backend, new: Backend) -> Result<Outcome, StateError> {
    let (source, target) = (operator_on(old).await, operator_on(new).await);
    source.state().move_to(&target, LOCATION).await
}

pub(super) async fn export(store: &MemoryStore) -> String {
    let mut bytes = Vec::new();
    operator(store).await.state().export(&mut bytes).await.unwrap();
    String::from_utf8(bytes).unwrap()
}

pub(super) async fn import(backend: Backend, text: &str) -> Result<Outcome, StateError> {
    let mut file = ExportFile::read(text.as_bytes())?;
    operator_on(backend).await.state().import(&mut file).await
}

pub(super) async fn replace(backend: Backend, text: &str) -> Result<Outcome, StateError> {
    let mut file = ExportFile::read(text.as_bytes())?;
    let state = operator_on(backend).await.state().replace(true);
    state.import(&mut file).await
}

pub(super) async fn move_over(old: Backend, new: Backend) -> Result<Outcome, StateError> {
    let state = operator_on(old).await.state().replace(true);
    state.move_to(&operator_on(new).await, LOCATION).await
}

/// Returns why a new process can't start, if it can't.
pub(super) async fn refusal(store: &MemoryStore) -> Option<String> {
    match builder(store, "newcomer").start().await {
        Ok(node) => node.shutdown().await.map(|()| None).unwrap(),
        Err(error @ StartError::Rejected { .. }) => Some(error.to_string()),
        Err(error) => panic!("{error}"),
    }
}

/// Delays one of an operator's requests by two minutes.
pub(super) struct Breakpoint {
    left: AtomicU32,
    reached: Notify,
}

impl Breakpoint {
    /// Only counts writes, because interrupting a read leaves the same state as the next write.
    pub(super) fn at_write(number: u32) -> Arc<Self> {
        Arc::new(Self { left: number.into(), reached: Notify::new() })
    }

    pub(super) fn connect(self: &Arc<Self>, store: &MemoryStore) -> Backend {
        let breakpoint = self.clone();
        intercept(store.connect("interrupted"), move |call| {
            let is_write = matches!(call, Call::Replace(_) | Call::Swap(_));
            if !is_write || breakpoint.left.fetch_sub(1, Ordering::SeqCst) != 0 {
                return Action::Forward;
            }
            breakpoint.reached.notify_one();
            Action::Delay(Duration::from_mins(2))
        })
    }

    /// Runs `action` up to the breakpoint. Returns `false` if it succeeded without reaching it.
    pub(super) async fn interrupts(
        &self,
        action: impl Future<Output = Result<Outcome, StateError>>,
    ) -> bool {
        tokio::select! {
            () = self.reached.notified() => true,
            outcome = action => outcome.map(|_| false).unwrap(),
        }
    }
}
