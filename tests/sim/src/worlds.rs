//! Simulated worlds. A world defines a fleet's workload, the leases and shards it must serve, and
//! the faults that can be injected.
//!
//! To add a kind, implement [`World`] and add a variant to [`Kind`].

mod bus;
mod catalog;
mod contention;
mod drain;
mod draw;
mod leases;
mod lock_handle;
mod operator;
mod orders;
mod owner;
mod reduced;
mod schedules;
mod shards;
mod votes;
mod weights;

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::Node;
use coordinator_node::core::{Backend, Group};
use rand::RngExt;
use rand::rngs::StdRng;

use super::bounds::Timing;
use super::faults::Class;
use super::fleet::Misbehavior;
use super::observation::Observation;
use super::observer::{HoldReporter, Observer};
use super::state::{HeldName, Process, WorldState};
use draw::Draw;

/// A task that ends when its node has shut down.
pub type ProcessTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The kind of world to simulate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An election, and a contended lock.
    Leases,
    /// A keyspace with a fixed number of shards.
    Shards,
    /// A keyspace with one part per member.
    Dense,
    /// A keyspace whose members have static names, and a grace period.
    Static,
    /// Two fleets in one store, each with an election and a keyspace.
    TwoGroups,
    /// Broadcast messages.
    Bus,
    /// A vote-based election that uses only a bus.
    Votes,
    /// A vote-based election that is backed by a lease in the store.
    Live,
    /// A keyspace whose members have weights and zones. It runs only when explicitly requested.
    Weighted,
    /// A contended semaphore.
    Semaphore,
    /// A contended read-write lock.
    RwLock,
    /// Overlapping sets of locks.
    MultiLock,
    /// A changing set of named items.
    Items,
    /// Shards or items, with operators who change controls and reset checkpoints.
    Operator,
    /// A leader-held or spread schedule.
    Schedules,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 15] = [
        Self::Leases,
        Self::Shards,
        Self::Dense,
        Self::Static,
        Self::TwoGroups,
        Self::Bus,
        Self::Votes,
        Self::Live,
        Self::Weighted,
        Self::Semaphore,
        Self::RwLock,
        Self::MultiLock,
        Self::Items,
        Self::Operator,
        Self::Schedules,
    ];

    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leases => "leases",
            Self::Shards => "shards",
            Self::Dense => "dense",
            Self::Static => "static",
            Self::TwoGroups => "two-groups",
            Self::Bus => "bus",
            Self::Votes => "votes",
            Self::Live => "live",
            Self::Weighted => "weighted",
            Self::Semaphore => "semaphore",
            Self::RwLock => "rw-lock",
            Self::MultiLock => "multi-lock",
            Self::Items => "items",
            Self::Operator => "operator",
            Self::Schedules => "schedules",
        }
    }

    /// Returns the kind that a seed selects.
    pub fn of(seed: u64) -> Self {
        // Consecutive seeds get different kinds. The most expensive kinds are the rarest.
        const ORDER: [Kind; 26] = [
            Kind::Leases,
            Kind::Shards,
            Kind::Dense,
            Kind::Static,
            Kind::TwoGroups,
            Kind::Bus,
            Kind::Votes,
            Kind::Live,
            Kind::Leases,
            Kind::Shards,
            Kind::Dense,
            Kind::Static,
            Kind::Leases,
            Kind::Shards,
            Kind::Bus,
            Kind::Votes,
            Kind::Semaphore,
            Kind::RwLock,
            Kind::MultiLock,
            Kind::Items,
            Kind::Operator,
            Kind::Semaphore,
            Kind::Items,
            Kind::Operator,
            Kind::Schedules,
            Kind::Schedules,
        ];
        let place = seed % (ORDER.len() as u64);
        ORDER[usize::try_from(place).unwrap_or(0)]
    }

    /// Generates the world for a seed.
    pub fn world(self, seed: u64) -> Arc<dyn World> {
        let mut draw = Draw::new(seed);
        match self {
            Self::Leases => Arc::new(leases::Leases::draw(&mut draw)),
            Self::Shards => Arc::new(shards::Shards::fixed(&mut draw)),
            Self::Dense => Arc::new(shards::Shards::dense(&mut draw)),
            Self::Static => Arc::new(shards::Shards::with_names(&mut draw)),
            Self::TwoGroups => Arc::new(shards::Shards::two_groups(&mut draw)),
            Self::Bus => Arc::new(bus::Messaging::draw(&mut draw)),
            Self::Votes => Arc::new(votes::Votes::fixed(&mut draw)),
            Self::Live => Arc::new(votes::Votes::live(&mut draw)),
            Self::Weighted => Arc::new(shards::Shards::weighted(&mut draw)),
            Self::Semaphore => Arc::new(contention::Contention::semaphore(&mut draw)),
            Self::RwLock => Arc::new(contention::Contention::rw_lock(&mut draw)),
            Self::MultiLock => Arc::new(contention::Contention::multi_lock(&mut draw)),
            Self::Items => Arc::new(shards::Shards::items(&mut draw)),
            Self::Operator => Arc::new(shards::Shards::operated(&mut draw)),
            Self::Schedules => Arc::new(schedules::Schedules::draw(&mut draw)),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown world `{text}`; expected one of {names}")
        })
    }
}

/// The configuration of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPlan {
    /// The group that the member belongs to.
    pub group: Group,
    /// Whether the member has a static name.
    pub fixed: bool,
    /// Whether the member is temporary.
    pub reserve: bool,
    /// The member's relative share of the shards.
    pub weight: u32,
    /// The member's zone.
    pub zone: Option<&'static str>,
}

impl HostPlan {
    /// Returns a member with a static name and default settings.
    fn named(group: impl Into<Group>, reserve: bool) -> Self {
        Self { group: group.into(), fixed: true, reserve, weight: 1, zone: None }
    }
}

/// A final disturbance that is applied to the settled fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalDisturbance {
    /// No disturbance.
    None,
    /// One member leaves and then rejoins.
    LeaveAndReturn,
    /// Up to three members restart one at a time, each within the grace period.
    Rolling,
}

/// A fleet and its workload, with settings generated from a seed.
pub trait World: Send + Sync + 'static {
    /// Returns the timing parameters.
    fn timing(&self) -> Timing;

    /// Returns the members, in index order.
    fn hosts(&self) -> Vec<HostPlan>;

    /// Returns the elections and shards that a healthy fleet must serve.
    fn wanted(&self) -> BTreeSet<HeldName>;

    /// Returns the fault classes that apply, with their weights.
    fn faults(&self) -> Vec<(Class, u32)>;

    /// Returns the maximum message latency when no fault is active.
    fn latency(&self) -> Duration;

    /// Selects the backend components that a host's processes use.
    fn backend(&self, _host: usize, all: Backend) -> Backend {
        all
    }

    /// Returns the workload for one process, which runs until its node shuts down.
    fn workload(&self, context: ProcessContext) -> ProcessTask;

    /// Checks whether the fleet has settled.
    ///
    /// # Errors
    /// Returns the reason if it hasn't.
    fn settled(&self, state: &WorldState) -> Result<(), String>;

    /// Returns how long the settled fleet runs undisturbed. No leader or shard owner may change
    /// during this period.
    fn quiet_period(&self) -> Duration {
        Duration::from_secs(20)
    }

    /// Returns the disturbance to apply after the quiet period.
    fn disturbance(&self) -> FinalDisturbance {
        FinalDisturbance::None
    }
}

/// The context passed to a simulated process's workload.
#[derive(Debug)]
pub struct ProcessContext {
    /// The process's node.
    pub node: Node,
    /// The process's host and generation.
    pub process: Process,
    /// The group that the process belongs to.
    pub group: Group,
    /// The observer of the run.
    pub observer: Observer,
    /// The faults currently affecting the process's work.
    pub misbehavior: Arc<Misbehavior>,
    /// The process's random number generator.
    pub random: StdRng,
}

impl ProcessContext {
    /// Returns a copy for another task of the same process, with its own random number generator.
    fn fork(&mut self) -> Self {
        use rand::SeedableRng;
        Self {
            node: self.node.clone(),
            process: self.process,
            group: self.group.clone(),
            observer: self.observer.clone(),
            misbehavior: self.misbehavior.clone(),
            random: StdRng::seed_from_u64(self.random.random()),
        }
    }

    fn what(&self, name: impl fmt::Display) -> HeldName {
        format!("{}/{name}", self.group).into()
    }

    /// Returns whether faults are still being injected.
    fn has_faults(&self) -> bool {
        self.observer.query(|state| state.healed.is_none())
    }

    fn random_duration(&mut self, max: Duration) -> Duration {
        max.mul_f64(self.random.random_range(0.0..1.0))
    }

    /// Completes at a random moment while a cancellation fault is active.
    async fn cancelled(&mut self) {
        loop {
            let changed = self.misbehavior.changed.notified();
            if !self.misbehavior.is(&self.misbehavior.cancels) {
                changed.await;
                continue;
            }
            drop(changed);
            let duration = self.random_duration(Duration::from_secs(3));
            tokio::time::sleep(duration).await;
            if self.misbehavior.is(&self.misbehavior.cancels) {
                return;
            }
        }
    }

    /// Waits while a fault keeps the work stuck.
    async fn while_wedged(&self, reporter: &HoldReporter) {
        if !self.misbehavior.is(&self.misbehavior.wedged) {
            return;
        }
        self.observer.observe(Observation::Stuck(reporter.hold(), true));
        loop {
            let changed = self.misbehavior.changed.notified();
            if !self.misbehavior.is(&self.misbehavior.wedged) {
                break;
            }
            changed.await;
        }
        self.observer.observe(Observation::Stuck(reporter.hold(), false));
    }

    /// Delays the end of the work if a slow-drain fault is active.
    async fn drain_slowly(&mut self, drain: Duration) {
        if self.misbehavior.is(&self.misbehavior.slow) {
            let duration = self.random_duration(drain * 2);
            tokio::time::sleep(duration).await;
        }
    }

    /// Returns whether the work should fail now.
    fn fails(&mut self) -> bool {
        self.misbehavior.is(&self.misbehavior.fails) && self.random.random_bool(0.3)
    }

    /// Reports an unexpected error.
    fn report_error(&self, error: impl fmt::Display) {
        let error = error.to_string();
        self.observer.observe(Observation::Errs(self.process, error));
    }
}

/// The prefix of a deliberate panic's message.
pub const INJECTED_PANIC: &str = "injected panic";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_parses_and_is_selected_by_some_seed() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse::<Kind>(), Ok(kind));
            let comes_up = (0..60).any(|seed| Kind::of(seed) == kind);
            assert_eq!(comes_up, kind != Kind::Weighted);
        }
        assert!("no such".parse::<Kind>().is_err());
    }

    #[test]
    fn worlds_have_3_to_25_members_and_are_usually_small() {
        let mut sizes = Vec::new();
        for seed in 0..600 {
            let world = Kind::of(seed).world(seed);
            let regular = world.hosts().iter().filter(|host| !host.reserve).count();
            sizes.push(regular);
        }
        assert!(sizes.iter().all(|size| (3..=25).contains(size)));
        assert!(sizes.iter().any(|size| *size > 15));
        assert!(sizes.iter().sum::<usize>() < sizes.len() * 6);
    }
}
