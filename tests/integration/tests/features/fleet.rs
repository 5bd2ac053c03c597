//! The nodes of one cell, which have an empty store to themselves.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use coordinator_node::{Node, NodeBuilder, RunError, ShutdownError};
use coordinator_servers::memory_dir;
use futures_util::future::try_join_all;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::ledger::Ledger;
use crate::servers::{Server, Store};

/// Shorter than the test runner's limit, so that a hung scenario can report its state.
const MAX_WAIT: Duration = Duration::from_secs(200);

/// Nodes use the default settings, including the 10 s TTL, unless the manual says otherwise.
pub(crate) struct Fleet {
    pub(crate) store: Store,
    pub(crate) round_trip: Duration,
    pub(crate) server: Server,
    pub(crate) ledger: Ledger,
    pub(crate) url: String,
    nodes: RefCell<Vec<Node>>,
    tasks: RefCell<JoinSet<Result<(), RunError>>>,
    _directory: TempDir,
}

impl Fleet {
    pub(crate) async fn new(
        store: Store,
        round_trip: Duration,
        parameter: Option<&str>,
    ) -> Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!("cell{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let server = store.server(round_trip).await?;
        let directory = tempfile::tempdir_in(memory_dir())?;
        let isolated = |by| format!("{}{by}={name}&trust_empty_store=true", server.url);
        let url = match store {
            Store::Sqlite => format!("{}{}/fleet.db", server.url, directory.path().display()),
            Store::Postgres | Store::PgBouncer => isolated("?schema"),
            Store::Redis | Store::Sentinel | Store::Cluster => isolated("?namespace"),
            Store::MySql => isolated("?prefix"),
            Store::Kubernetes => isolated("&prefix"),
            Store::Memory => format!("{}{name}", server.url),
        };
        let separator = if url.contains('?') { '&' } else { '?' };
        Ok(Self {
            store,
            round_trip,
            server,
            ledger: Ledger::default(),
            url: parameter.map_or(url.clone(), |it| format!("{url}{separator}{it}")),
            nodes: RefCell::default(),
            tasks: RefCell::default(),
            _directory: directory,
        })
    }

    /// Runs a scenario, and then shuts the nodes down. Fails as soon as the ledger records a
    /// violation or a background task fails.
    pub(crate) async fn run(&self, scenario: impl Future<Output = Result<()>>) -> Result<()> {
        let result = tokio::select! {
            biased;
            violation = self.ledger.until_violated() => violation,
            result = async { scenario.await?; self.shut_down().await } => result,
            error = self.failed_task() => Err(error),
            () = sleep(MAX_WAIT) => Err(anyhow!("timed out after {MAX_WAIT:?}")),
        };
        result.and_then(|()| self.ledger.check()).with_context(|| self.state())
    }

    pub(crate) fn builder(&self, member: &str) -> NodeBuilder {
        let builder = Node::builder("fleet").url(&self.url).member(member);
        // The manual says to raise the TTL for such a slow link to MySQL.
        if matches!(self.store, Store::MySql) && self.round_trip >= Duration::from_secs(1) {
            return builder.ttl(Duration::from_secs(30));
        }
        builder
    }

    pub(crate) async fn start(&self, builder: NodeBuilder) -> Result<Node> {
        let node = builder.start().await.context("cannot start a node")?;
        self.nodes.borrow_mut().push(node.clone());
        Ok(node)
    }

    /// Starts the members `a` and `b`.
    pub(crate) async fn pair(&self) -> Result<(Node, Node)> {
        tokio::try_join!(self.start(self.builder("a")), self.start(self.builder("b")))
    }

    /// Runs work in the background until its node shuts down.
    pub(crate) fn spawn(&self, work: impl Future<Output = Result<(), RunError>> + Send + 'static) {
        self.tasks.borrow_mut().spawn(work);
    }

    /// Must be polled after the scenario, because spawning a task doesn't wake it.
    async fn failed_task(&self) -> anyhow::Error {
        poll_fn(|context| {
            loop {
                match ready!(self.tasks.borrow_mut().poll_join_next(context)) {
                    None => return Poll::Pending,
                    Some(Ok(Ok(()))) => {}
                    Some(Ok(Err(error))) => return Poll::Ready(error.into()),
                    Some(Err(panic)) => return Poll::Ready(panic.into()),
                }
            }
        })
        .await
    }

    async fn shut_down(&self) -> Result<()> {
        let nodes = self.nodes.borrow().clone();
        try_join_all(nodes.iter().map(stop)).await.context("cannot shut down")?;
        for result in self.tasks.take().join_all().await {
            result?;
        }
        Ok(())
    }

    fn state(&self) -> String {
        let nodes = self.nodes.borrow();
        let health = nodes.iter().map(|node| format!("\n{}: {:?}", node.id(), node.health()));
        format!("owners: {:?}{}", self.ledger.owners(), health.collect::<Vec<_>>().concat())
    }
}

/// Shuts a node down. A node only waits briefly for the store to confirm, so a slow store or a busy
/// machine can leave the shutdown unconfirmed. Its leases and membership then expire.
pub(crate) async fn stop(node: &Node) -> Result<()> {
    match node.shutdown().await {
        Ok(()) | Err(ShutdownError::Unconfirmed { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
