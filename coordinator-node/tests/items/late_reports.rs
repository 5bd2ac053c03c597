//! N6: a report whose write timed out can't land after the failure is over.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use coordinator_core::{
    CheckpointError, CheckpointStore, Group, Keyspace, ShardId, StoredCheckpoint, async_trait,
};
use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::__private::{crontab_problem, failure_reports};
use coordinator_node::{BoxError, Node, ShardConfig};

use super::fleet::names;
use crate::support::fleet::until;
use crate::support::{builder, pass};

const REPORTS: &str = "coordinator:failures";

/// Holds back the writes of reports for as long as the work is failing.
#[derive(Default)]
struct Proxy {
    has_recovered: AtomicBool,
    /// Whether a held write never returns, instead of returning an error.
    hangs: bool,
    held: Mutex<Vec<(ShardId, StoredCheckpoint)>>,
    requests: AtomicUsize,
}

impl Proxy {
    fn outcome(&self) -> Result<(), BoxError> {
        if self.has_recovered.load(Ordering::Relaxed) { Ok(()) } else { Err("no disk".into()) }
    }
}

#[async_trait]
impl Interceptor for Proxy {
    fn before(&self, call: Call<'_>) -> Action {
        if matches!(call, Call::List(it) | Call::Replace(it) if it.as_str() == REPORTS) {
            self.requests.fetch_add(1, Ordering::Relaxed);
        }
        Action::Forward
    }

    async fn replace(
        &self,
        store: &dyn CheckpointStore,
        group: &Group,
        keyspace: &Keyspace,
        page: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<bool, CheckpointError> {
        if keyspace.as_str() != REPORTS || self.outcome().is_ok() {
            return store.replace(group, keyspace, page, new).await;
        }
        self.held.lock().unwrap().push((page, new.clone()));
        if self.hangs {
            std::future::pending::<()>().await;
        }
        Err(CheckpointError::indeterminate("replace", keyspace, "timed out"))
    }
}

/// Delivers the held writes long after the work that `start` begins has recovered.
async fn assert_no_report_remains(start: impl Fn(&Node, Arc<Proxy>)) {
    for hangs in [false, true] {
        let store = MemoryStore::new();
        let proxy = Arc::new(Proxy { hangs, ..Proxy::default() });
        let backend = intercept_with(store.connect("a"), proxy.clone());
        let node = Node::builder("test").member("a").backend(backend).start().await.unwrap();
        start(&node, proxy.clone());
        until(|| !proxy.held.lock().unwrap().is_empty()).await;
        proxy.has_recovered.store(true, Ordering::Relaxed);
        pass(200.0).await;

        let requests = proxy.requests.load(Ordering::Relaxed);
        let checkpoints = store.connect("proxy").checkpoints.unwrap();
        let held = proxy.held.lock().unwrap().clone();
        for (page, new) in held {
            checkpoints.replace(node.group(), &REPORTS.into(), page, &new).await.unwrap();
        }
        pass(600.0).await;
        let operator = builder(&store, "operator").operator().await.unwrap();
        assert_eq!(failure_reports(&operator).await.unwrap(), []);
        assert_eq!(proxy.requests.load(Ordering::Relaxed), requests);
    }
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_late_report_of_an_item_source_is_refused() {
    assert_no_report_remains(|node, proxy| {
        let source = async move || proxy.outcome().map(|()| names(&["x"]));
        tokio::spawn(node.items("set", source).run(async |_| Ok(())));
    })
    .await;
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_late_report_of_a_shard_is_refused() {
    assert_no_report_remains(|node, proxy| {
        let sharding = node.sharding(ShardConfig::new("k", 1));
        tokio::spawn(sharding.run(async move |_| proxy.outcome()));
    })
    .await;
}

/// N6.
#[tokio::test(start_paused = true)]
async fn a_late_report_of_a_crontab_is_refused() {
    assert_no_report_remains(|node, proxy| {
        let problem = crontab_problem(node, "reload");
        problem.set(Some("line 1 is invalid"));
        tokio::spawn(async move {
            until(|| proxy.outcome().is_ok()).await;
            problem.set(None);
        });
    })
    .await;
}
