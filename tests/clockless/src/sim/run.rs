//! Runs one seed on its own runtime.

use std::cell::Cell;
use std::panic;
use std::sync::{Arc, Once};
use std::time::Duration;

use coordinator_backend_kit::clockless::ClocklessBackend;
use coordinator_core::{BoxError, ShardId};
use coordinator_memory::MemoryStore;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};

use super::chaos::Chaos;
use super::host::Host;
use super::ledger::{Ledger, Report, Resource};
use super::scenario::{SHARDS, Scenario, Workload};
use crate::store::{Connection, Defect, Server};

thread_local! {
    /// Tokio catches the panics of tasks, so a hook has to report them.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Settings that apply to every seed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Simulation {
    /// Whether to print each fault, write and grant.
    pub is_traced: bool,
    /// A defect that the store develops after the first processes have probed it.
    pub defect: Option<Defect>,
    /// Whether the first host talks to a different server from the others.
    pub is_split: bool,
}

impl Simulation {
    /// Runs a seed. The same seed always produces the same report.
    pub fn run(self, seed: u64) -> Result<Report, BoxError> {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let previous = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                HAS_PANICKED.set(true);
                previous(info);
            }));
        });
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        runtime.block_on(self.simulate(seed))
    }

    async fn simulate(self, seed: u64) -> Result<Report, BoxError> {
        let mut random = StdRng::seed_from_u64(seed);
        let (scenario, server) = (Scenario::draw(&mut random), Server::default());
        let ledger = Ledger::new(scenario, server.clone(), self.is_traced);
        ledger.log(format_args!("{scenario:?}"));
        if self.is_traced {
            server.trace();
        }
        if seed.is_multiple_of(2) {
            server.omit_freed_leases();
        }
        // Only this connection trusts an empty store. The hosts must survive a wipe.
        let machines = MemoryStore::builder().seed(seed).build();
        ClocklessBackend::new("sim")
            .max_ttl(scenario.max_ttl)
            .trust_empty_store(true)
            .based_on(machines.connect("installer"))
            .connect(Connection::new(&server, seed))
            .await?;
        let replica = self.is_split.then(Server::default);
        let boot = |index| {
            let server = replica.as_ref().filter(|_| index == 0).unwrap_or(&server);
            Host::boot(index, (&machines, server), &ledger, &mut random)
        };
        let hosts: Vec<_> = (0..scenario.hosts).map(boot).collect();
        if let Some(defect) = self.defect {
            sleep(scenario.ttl).await;
            server.sabotage(defect);
        }
        let mut chaos = Chaos::new(&hosts, &ledger, random);
        chaos.run().await;
        check_recovery(&ledger, &hosts).await;
        check_quarantines(&ledger, chaos.longest_lag);
        if HAS_PANICKED.take() {
            ledger.violate("NO-STRAY-ERROR", "a task panicked");
        }
        ledger.count("seeds: clocks hours apart", scenario.is_skewed.into());
        ledger.count("store: requests", server.take_traffic().requests);
        ledger.count("store: quarantines", server.quarantines());
        ledger.count("store: cleaned-up records", server.history(|it| it.cleanups));
        for host in &hosts {
            host.machine.crash();
        }
        Ok(ledger.report())
    }
}

async fn check_recovery(ledger: &Ledger, hosts: &[Arc<Host>]) {
    ledger.log(format_args!("the faults have ended"));
    // Work only counts once the trust windows from before the last fault have ended.
    let (scenario, since) = (ledger.scenario, Instant::now() + ledger.scenario.ttl);
    let is_served = |workload: &Workload| match workload {
        Workload::Election => ledger.has_worked(since, |it| it == Resource::Leadership),
        Workload::Locks => ledger.has_worked(since, |it| matches!(it, Resource::Lock(_))),
        Workload::Semaphore => ledger.has_worked(since, |it| matches!(it, Resource::Permit(_))),
        Workload::Shards => (0..SHARDS)
            .all(|id| ledger.has_worked(since, |it| it == Resource::Shard(ShardId::new(id)))),
    };
    loop {
        sleep(scenario.ttl / 4).await;
        let problem = if let Some(idle) = scenario.workloads.iter().find(|it| !is_served(it)) {
            format!("{idle:?} made no progress")
        } else if let Some(host) = hosts.iter().find(|it| it.members() != hosts.len()) {
            format!("h{} sees {} members", host.index, host.members())
        } else {
            return;
        };
        if since.elapsed() > scenario.recovery_limit() {
            return ledger.violate("RECOVERS", problem);
        }
    }
}

fn check_quarantines(ledger: &Ledger, longest_lag: Duration) {
    ledger.server.history(|history| {
        if history.quarantines == 0 || !history.last_loss.is_empty() {
            return;
        }
        if history.has_early_cleanup && ledger.scenario.is_skewed {
            ledger.count("exception: quarantine after a new process's early cleanup", 1);
        } else if history.cleanups > 0 && longest_lag + ledger.scenario.ttl > Duration::from_mins(1)
        {
            ledger.count("exception: quarantine after a long lag and a cleanup", 1);
        } else {
            ledger.violate("NO-FALSE-QUARANTINE", "the identity was replaced without data loss");
        }
    });
}
