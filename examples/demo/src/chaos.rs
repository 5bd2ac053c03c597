//! Injects the scheduled faults into the fleet.

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep, sleep_until};

use crate::faults::{Fault, PlannedFault, Target};
use crate::fleet::Fleet;
use crate::observer::Workload;
use crate::state::{Phase, Tone, counted};
use crate::world::World;

/// How long to wait for a node to become busy before injecting a fault anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A scheduled repair.
struct Repair {
    at: Instant,
    name: String,
    fault: Fault,
}

/// Injects and repairs faults.
pub(crate) struct Chaos<F> {
    world: World,
    fleet: F,
    random: StdRng,
    repairs: Vec<Repair>,
}

impl<F: Fleet> Chaos<F> {
    pub(crate) fn new(world: World, fleet: F, seed: u64) -> Self {
        Self { world, fleet, random: StdRng::seed_from_u64(seed), repairs: Vec::new() }
    }

    /// Injects and repairs the faults on schedule, then returns the fleet.
    pub(crate) async fn inject(mut self, faults: Vec<PlannedFault>) -> F {
        for planned in faults {
            self.repair_until(self.world.instant_at(planned.at)).await;
            self.inject_one(&planned).await;
        }
        while let Some(last) = self.repairs.iter().map(|repair| repair.at).max() {
            self.repair_until(last).await;
        }
        self.fleet
    }

    async fn repair_until(&mut self, deadline: Instant) {
        loop {
            let next =
                self.repairs.iter().map(|repair| repair.at).filter(|at| *at <= deadline).min();
            let Some(at) = next else {
                return sleep_until(deadline).await;
            };
            sleep_until(at).await;
            for repair in self.repairs.extract_if(.., |repair| repair.at <= at) {
                apply_repair(&self.world, &mut self.fleet, &repair);
            }
        }
    }

    async fn inject_one(&mut self, planned: &PlannedFault) {
        let fault = planned.fault;
        if fault == Fault::Join {
            self.fleet.start_new();
            self.count(fault, Workload::default());
            return;
        }
        self.ensure_two_nodes().await;
        let Some(name) = self.find_victim(planned.target).await else {
            self.world.log(Tone::Bad, format!("skipped {fault:?} fault: no live nodes"));
            return;
        };
        let workload = self.apply_fault(fault, &name);
        self.count(fault, workload);

        let action = describe(fault);
        let shards = counted(workload.shards, "shard");
        let events = counted(workload.unsaved, "unsaved event");
        self.world.log(Tone::Bad, format!("{name} {action}: {shards}, {events}"));
        if needs_repair(fault) {
            let at = Instant::now() + planned.outage;
            self.repairs.push(Repair { at, name, fault });
        }
    }

    /// Starts another node if needed, so that a fault never takes down the last one.
    async fn ensure_two_nodes(&mut self) {
        let live_count = |world: &World| world.record().nodes_in(Phase::Live).len();
        if live_count(&self.world) >= 2 {
            return;
        }
        self.fleet.start_new();
        let deadline = Instant::now() + MAX_WAIT;
        while live_count(&self.world) < 2 && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Picks a node with unsaved events if possible, then a node with shards, then any node.
    async fn find_victim(&mut self, target: Target) -> Option<String> {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            let Candidates { busy, owning, live } = self.candidates(target);
            if let Some(name) = busy.choose(&mut self.random) {
                return Some(name.clone());
            }
            if Instant::now() >= deadline {
                return owning.choose(&mut self.random).or(live.choose(&mut self.random)).cloned();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn candidates(&self, target: Target) -> Candidates {
        let record = self.world.record();
        let mut live = record.nodes_in(Phase::Live);
        let planner = record.planner.as_ref().map(|planner| &planner.name);
        if target == Target::Planner && planner.is_some_and(|name| live.contains(name)) {
            live.retain(|name| Some(name) == planner);
        }
        let nodes_with = |count: fn(Workload) -> usize| {
            live.iter().filter(|name| count(record.observer.workload(name)) > 0).cloned().collect()
        };
        Candidates {
            busy: nodes_with(|workload| workload.unsaved),
            owning: nodes_with(|workload| workload.shards),
            live: live.clone(),
        }
    }

    /// Injects the fault, and returns the node's workload from just before.
    fn apply_fault(&mut self, fault: Fault, name: &str) -> Workload {
        let workload = self.world.record().observer.workload(name);
        let phase = match fault {
            Fault::Join => return workload,
            Fault::Leave => Phase::Leaving,
            Fault::Crash => Phase::Crashed,
            Fault::Pause => Phase::Paused,
            Fault::Cut => Phase::Cut,
        };
        self.world.set_phase(name, phase);
        self.fleet.inject(name, fault);
        workload
    }

    fn count(&self, fault: Fault, workload: Workload) {
        let mut record = self.world.record();
        let injections = record.faults.entry(fault).or_default();
        injections.times += 1;
        if workload.shards > 0 {
            injections.under_load += 1;
        }
    }
}

/// The nodes that a fault could hit.
struct Candidates {
    /// Nodes with unsaved events.
    busy: Vec<String>,
    /// Nodes with shards.
    owning: Vec<String>,
    live: Vec<String>,
}

fn needs_repair(fault: Fault) -> bool {
    match fault {
        Fault::Join | Fault::Leave => false,
        Fault::Crash | Fault::Pause | Fault::Cut => true,
    }
}

fn describe(fault: Fault) -> &'static str {
    match fault {
        Fault::Join => "started",
        Fault::Leave => "is leaving",
        Fault::Crash => "crashed",
        Fault::Pause => "paused",
        Fault::Cut => "disconnected",
    }
}

fn apply_repair(world: &World, fleet: &mut impl Fleet, repair: &Repair) {
    let name = &repair.name;
    let action = match repair.fault {
        Fault::Join | Fault::Leave => return,
        Fault::Crash => "restarted",
        Fault::Pause => "resumed",
        Fault::Cut => "reconnected",
    };
    if repair.fault != Fault::Crash {
        world.set_phase(name, Phase::Live);
    }
    world.log(Tone::Good, format!("{name} {action}"));
    fleet.repair(name, repair.fault);
}
