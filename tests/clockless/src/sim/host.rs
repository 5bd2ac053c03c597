//! A machine that runs one node at a time. The memory backend supplies its clocks and processes.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::ClocklessBackend;
use coordinator_core::{Backend, BoxError};
use coordinator_memory::{Link, MemoryStore};
use coordinator_node::Node;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::ledger::Ledger;
use super::scenario::{GROUP, pick, up_to};
use super::workload::Application;
use crate::store::{Connection, Server};

/// How far a wall clock can be off or stepped, in milliseconds.
pub(super) const MAX_SKEW: i64 = 6 * 3_600_000;

pub(super) struct Host {
    pub(super) index: usize,
    pub(super) machine: Link,
    pub(super) connection: Connection,
    /// Asks the node to shut down cleanly.
    pub(super) terminate: Notify,
    node: Mutex<Option<Node>>,
    ledger: Arc<Ledger>,
}

impl Host {
    pub(super) fn boot(
        index: usize,
        (machines, server): (&MemoryStore, &Server),
        ledger: &Arc<Ledger>,
        random: &mut StdRng,
    ) -> Arc<Self> {
        let (scenario, machine) = (ledger.scenario, machines.link(format!("h{index}")));
        let small_skew = i64::try_from(scenario.max_ttl.as_millis() / 3).unwrap_or_default();
        let skew = if scenario.is_skewed { MAX_SKEW } else { small_skew };
        machine.wall_step(random.random_range(-skew..=skew));
        machine.clock_rate(pick(random, &[0.999, 1.0, 1.001]));
        let connection = Connection::new(server, random.random());
        connection.configure(|it| {
            (it.latency, it.coalesces) = (scenario.latency, random.random_bool(0.3));
        });
        let host = Arc::new(Self {
            index,
            machine,
            connection,
            terminate: Notify::new(),
            node: Mutex::default(),
            ledger: ledger.clone(),
        });
        tokio::spawn(host.clone().supervise(machines.clone(), StdRng::from_rng(random)));
        host
    }

    /// Returns how many live members the node sees.
    pub(super) fn members(&self) -> usize {
        let node = self.node.lock().clone();
        node.map_or(0, |it| it.members().current().len())
    }

    /// Restarts the process whenever it exits or is killed.
    async fn supervise(self: Arc<Self>, machines: MemoryStore, mut random: StdRng) {
        loop {
            let base = Backend { bus: None, ..machines.connect(self.machine.name().clone()) };
            let process = Box::pin(self.run_process(base, StdRng::from_rng(&mut random)));
            let exit = self.machine.run(process).await;
            self.machine.crash();
            *self.node.lock() = None;
            self.ledger.log(format_args!("h{} exits: {exit:?}", self.index));
            sleep(up_to(&mut random, self.ledger.scenario.ttl)).await;
        }
    }

    async fn run_process(&self, base: Backend, random: StdRng) -> Result<(), BoxError> {
        let scenario = self.ledger.scenario;
        let kit = ClocklessBackend::new("sim").max_ttl(scenario.max_ttl).based_on(base);
        let backend = kit.connect(self.connection.for_new_process()).await?;
        let mut builder = Node::builder(GROUP)
            .backend(backend.clone())
            .ttl(scenario.ttl)
            .drain_timeout(scenario.ttl)
            .wait_for_store(Duration::from_mins(5));
        if scenario.has_static_names {
            builder = builder.member(self.machine.name().clone());
        }
        let node = Box::pin(builder.start()).await?;
        self.ledger.log(format_args!("h{} starts as {}", self.index, node.id()));
        *self.node.lock() = Some(node.clone());
        let application = Arc::new(Application {
            host: self.index,
            node: node.clone(),
            backend,
            ledger: self.ledger.clone(),
            random: Mutex::new(random),
            grants: Mutex::default(),
        });
        let shutdown = async {
            self.terminate.notified().await;
            node.shutdown().await
        };
        tokio::select! {
            biased;
            result = shutdown => Ok(result?),
            () = application.run() => Ok(node.shutdown().await?),
        }
    }
}
