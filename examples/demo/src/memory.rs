//! Runs nodes as tasks that share one in-memory store.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use coordinator_memory::{Link, MemoryStore};
use coordinator_node::{Node, RunError, ShardConfig};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::faults::Fault;
use crate::fleet::{Fleet, GROUP, KEYSPACE};
use crate::state::{Phase, Tone};
use crate::work;
use crate::world::World;

/// The membership TTL.
pub(crate) const TTL: Duration = Duration::from_secs(6);

/// The latency between a node and the store. A nonzero latency allows writes to be in flight.
const LATENCY: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(5);

const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for shutting down the whole fleet.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);

/// A fleet with one task per node.
pub(crate) struct Tasks {
    world: World,
    store: MemoryStore,
    shards: NonZeroU16,
    running: BTreeMap<String, RunningNode>,
    leaving: Vec<JoinHandle<()>>,
    /// The number of node names handed out so far.
    name_count: usize,
}

/// A running node.
struct RunningNode {
    /// Signals the node to leave.
    leave: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Tasks {
    pub(crate) fn new(world: World, store: MemoryStore, shards: NonZeroU16) -> Self {
        Self { world, store, shards, running: BTreeMap::new(), leaving: Vec::new(), name_count: 0 }
    }

    /// Returns the handle for injecting faults into a node.
    fn link(&self, name: &str) -> Link {
        self.store.link(name)
    }

    /// Asks a node to drain and leave, without waiting for it.
    fn leave(&mut self, name: &str) {
        if let Some(running) = self.running.remove(name) {
            running.leave.notify_one();
            self.leaving.push(running.task);
        }
    }

    /// Records that the node has stopped working. Writes that it has sent may still arrive late.
    fn stop(&self, name: &str) {
        let now = self.world.now();
        let mut record = self.world.record();
        record.observer.may_write_late(name);
        record.observer.stopped(now, name);
    }
}

impl Fleet for Tasks {
    fn new_name(&mut self) -> String {
        self.name_count += 1;
        format!("node-{}", self.name_count)
    }

    fn start(&mut self, name: &str) {
        self.world.set_phase(name, Phase::Joining);
        self.link(name).delay(LATENCY);
        let leave = Arc::new(Notify::new());
        let node = NodeTask {
            world: self.world.clone(),
            store: self.store.clone(),
            shards: self.shards,
            name: name.into(),
        };
        let task = tokio::spawn(node.run(leave.clone()));
        self.running.insert(name.to_owned(), RunningNode { leave, task });
    }

    fn inject(&mut self, name: &str, fault: Fault) {
        match fault {
            Fault::Join => {}
            Fault::Leave => self.leave(name),
            Fault::Crash => {
                self.stop(name);
                self.link(name).crash();
                if let Some(running) = self.running.remove(name) {
                    running.task.abort();
                }
            }
            Fault::Pause => {
                self.stop(name);
                self.link(name).pause();
            }
            Fault::Cut => {
                self.world.record().observer.may_write_late(name);
                self.link(name).cut();
            }
        }
    }

    fn repair(&mut self, name: &str, fault: Fault) {
        match fault {
            Fault::Join | Fault::Leave => {}
            Fault::Crash => self.start(name),
            Fault::Pause => self.link(name).resume(),
            Fault::Cut => self.link(name).heal(),
        }
    }

    async fn end(mut self) {
        let names: Vec<String> = self.running.keys().cloned().collect();
        for name in &names {
            self.leave(name);
        }
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        for task in self.leaving {
            match timeout_at(deadline, task).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.world.violated(format!("a node panicked: {error}")),
                Err(_) => self
                    .world
                    .violated(format!("a node did not shut down within {SHUTDOWN_TIMEOUT:?}")),
            }
        }
    }
}

/// The state passed to a node's task.
struct NodeTask {
    world: World,
    store: MemoryStore,
    shards: NonZeroU16,
    name: Arc<str>,
}

impl NodeTask {
    async fn run(self, leave: Arc<Notify>) {
        let Self { world, name, .. } = &self;
        match self.serve(leave).await {
            Ok(()) => {
                world.set_phase(name, Phase::Left);
                world.log(Tone::Plain, format!("{name} left"));
            }
            Err(error) => world.violated(format!("{name} failed: {error:#}")),
        }
    }

    async fn serve(&self, leave: Arc<Notify>) -> anyhow::Result<()> {
        let node = Node::builder(GROUP)
            .member(&*self.name)
            .backend(self.store.connect(&*self.name))
            .ttl(TTL)
            .drain_timeout(DRAIN_TIMEOUT)
            .shutdown_on(async move { leave.notified().await })
            .start()
            .await?;
        self.world.set_phase(&self.name, Phase::Live);
        self.world.log(Tone::Good, format!("{} joined", self.name));
        self.serve_shards(&node).await?;
        self.world.set_phase(&self.name, Phase::Leaving);
        node.shutdown().await?;
        Ok(())
    }

    /// Works on this node's shards until the node is asked to leave.
    async fn serve_shards(&self, node: &Node) -> Result<(), RunError> {
        let world = self.world.clone();
        let name = self.name.clone();
        let config = ShardConfig::new(KEYSPACE, self.shards.get()).drain_timeout(DRAIN_TIMEOUT);
        node.sharding(config).run(move |shard| work::fold(shard, world, name)).await
    }
}
