//! A fleet whose members vote, and an observer that records every term.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::{
    Backend, ElectionConfig, FencingToken, Leadership, LeaseView, Node, Quorum, WorkResult,
};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

pub(crate) const WINDOW: Duration = Duration::from_millis(500);

/// A leadership term, as reported by its work.
#[derive(Clone)]
pub(crate) struct Begun {
    pub(crate) member: String,
    pub(crate) token: FencingToken,
    pub(crate) at: Instant,
    view: LeaseView,
}

/// Tracks the terms that may still be within their trust window, and records violations.
#[derive(Default)]
pub(crate) struct Observer {
    terms: Vec<Begun>,
    pub(crate) violations: Vec<String>,
}

impl Observer {
    fn begins(&mut self, begun: Begun) {
        self.terms.retain(|term| term.view.token().is_ok());
        for other in &self.terms {
            let (member, token, other_member) = (&begun.member, begun.token, &other.member);
            let overlap = format!(
                "ONE-LEADER: {member} started term {token} while {other_member} was still leading"
            );
            self.violations.push(overlap);
        }
        self.terms.push(begun);
    }

    /// Returns the members that currently consider themselves the leader.
    pub(crate) fn leaders(&self) -> Vec<&str> {
        let trusting = self.terms.iter().filter(|term| term.view.token().is_ok());
        trusting.map(|term| term.member.as_str()).collect()
    }
}

/// Returns the interceptor for a member's backend.
pub(crate) type Wrap = Arc<dyn Fn(&str) -> Arc<dyn Interceptor> + Send + Sync>;

/// Member startup settings.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) quorum: Quorum,
    pub(crate) window: Duration,
    /// Whether members also get the store's lock backend.
    pub(crate) locks: bool,
    pub(crate) wrap: Option<Wrap>,
}

impl Plan {
    pub(crate) fn fixed(names: &[String]) -> Self {
        Self {
            quorum: Quorum::fixed(names.iter().map(String::as_str)),
            window: WINDOW,
            locks: false,
            wrap: None,
        }
    }

    pub(crate) fn window(self, window: Duration) -> Self {
        Self { window, ..self }
    }

    fn backend(&self, store: &MemoryStore, name: &str) -> Backend {
        let mut backend =
            Backend { members: None, assignments: None, checkpoints: None, ..store.connect(name) };
        if !self.locks {
            backend.locks = None;
        }
        if let Some(wrap) = &self.wrap {
            backend = intercept_with(backend, wrap(name));
        }
        backend
    }
}

pub(crate) struct Fleet {
    pub(crate) store: MemoryStore,
    running: BTreeMap<String, (JoinHandle<()>, Arc<Notify>)>,
    newest: watch::Sender<Option<Begun>>,
    observer: Arc<Mutex<Observer>>,
}

pub(crate) fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("m{number:02}")).collect()
}

impl Fleet {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            store: MemoryStore::builder().seed(seed).build(),
            running: BTreeMap::new(),
            newest: watch::Sender::new(None),
            observer: Arc::default(),
        }
    }

    /// Starts a new process for this member, which campaigns until it is stopped or killed.
    pub(crate) fn start(&mut self, name: &str, plan: &Plan) {
        let link = self.store.link(name);
        let backend = plan.backend(&self.store, name);
        let stop = Arc::new(Notify::new());
        let (stopped, key) = (stop.clone(), name.to_owned());
        let (newest, observer) = (self.newest.clone(), self.observer.clone());
        let (name, quorum) = (name.to_owned(), plan.quorum.clone());
        let window = plan.window;
        let process_main = async move {
            let node = Node::builder("fleet").member(name.as_str()).backend(backend);
            let node = node.shutdown_on(async move { stopped.notified().await });
            let node = node.start().await.expect("the node should start with only a bus");
            let config = ElectionConfig::new("e").ttl(window).cool_down(Duration::ZERO);
            let election = node.election(config.by_vote(quorum));
            let work = async |term| lead(term, &name, &newest, &observer).await;
            election.run(work).await.expect("`run` should return `Ok` on shutdown");
            node.shutdown().await.ok();
        };
        let task = tokio::spawn(async move {
            link.run(process_main).await;
        });
        self.running.insert(key, (task, stop));
    }

    /// Kills a member's process.
    pub(crate) async fn kill(&mut self, name: &str) {
        // A process that was just started must attach to its link first, or it would miss the
        // crash.
        tokio::task::yield_now().await;
        self.store.link(name).crash();
        self.ended(name).await;
    }

    /// Stops a member's process and waits for it to exit.
    pub(crate) async fn stop(&mut self, name: &str) {
        if let Some((_, stop)) = self.running.get(name) {
            stop.notify_one();
        }
        self.ended(name).await;
    }

    async fn ended(&mut self, name: &str) {
        if let Some((task, _)) = self.running.remove(name) {
            let ended = timeout(Duration::from_secs(60), task).await;
            ended.expect("the process should exit in time").expect("the process should not panic");
        }
    }

    /// Waits for a term newer than `token`.
    pub(crate) async fn leader(&self, token: Option<FencingToken>, within: Duration) -> Begun {
        let mut newest = self.newest.subscribe();
        let newer = |begun: &Option<Begun>| begun.as_ref().map(|begun| begun.token) > token;
        let found = timeout(within, newest.wait_for(newer)).await;
        let found = found.unwrap_or_else(|_| panic!("no leader within {within:?}"));
        found.expect("the fleet owns the sender").clone().expect("a newer term is always `Some`")
    }

    pub(crate) fn observer(&self) -> MutexGuard<'_, Observer> {
        self.observer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn no_violations(&self, seed: u64) {
        let violations = &self.observer().violations;
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    }
}

async fn lead(
    term: Leadership,
    name: &str,
    newest: &watch::Sender<Option<Begun>>,
    observer: &Mutex<Observer>,
) -> WorkResult {
    let begun = Begun {
        member: name.to_owned(),
        token: term.token()?,
        at: Instant::now(),
        view: term.view(),
    };
    let reported = begun.clone();
    observer.lock().unwrap_or_else(PoisonError::into_inner).begins(reported);
    newest.send_replace(Some(begun));
    term.draining().await;
    Ok(())
}
