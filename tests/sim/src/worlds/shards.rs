//! Worlds in which one or two groups serve a fixed or dense keyspace, checkpoint their positions
//! and handle each event exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_node::core::Group;
use coordinator_node::{
    AcquireError, DenseShard, ElectionConfig, LostCause, OwnedShard, RunError, ShardConfig,
    WorkResult,
};
use rand::RngExt;
use tokio::time::timeout;

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::observation::Observation;
use super::super::resource::{Actor, Resources};
use super::super::state::{HeldName, HoldKind, WorldState};
use super::draw::{ANY, BUS, Draw, RECORDS, WORK};
use super::leases::{Leads, lead, leads};
use super::weights::{self, ZONES};
use super::{FinalDisturbance, HostPlan, INJECTED_PANIC, ProcessContext, ProcessTask, World};

/// The interval between an owner's batches of events.
const PERIOD: Duration = Duration::from_secs(3);
/// The initial delay before failed work restarts.
const RESTART: Duration = Duration::from_millis(200);

/// A world with one or two groups, each serving its own keyspace.
#[derive(Debug, Clone)]
pub(super) struct Shards {
    timing: Timing,
    latency: Duration,
    groups: Vec<Group>,
    members: usize,
    reserves: usize,
    fixed_names: bool,
    dense: bool,
    leads: bool,
    /// The weight of each member. Empty if all are equal.
    weights: Vec<u32>,
    resources: Resources,
}

impl Shards {
    /// Creates a world with a fixed number of shards.
    pub(super) fn fixed(draw: &mut Draw) -> Self {
        let fixed_names = draw.chance(0.5);
        let grace = draw.chance(0.3);
        let mut world = Self::draw(draw, 1);
        world.fixed_names = fixed_names;
        if grace {
            world.timing.grace = world.timing.ttl;
        }
        world
    }

    /// Creates a world with one part per member.
    pub(super) fn dense(draw: &mut Draw) -> Self {
        let fixed_names = draw.chance(0.5);
        let mut world = Self::draw(draw, 1);
        world.fixed_names = fixed_names;
        world.dense = true;
        if fixed_names && world.members.is_multiple_of(2) {
            world.timing.grace = world.grace();
        }
        world
    }

    /// Creates a world with static names and a grace period that covers a restart.
    pub(super) fn with_names(draw: &mut Draw) -> Self {
        let mut world = Self::draw(draw, 1);
        world.fixed_names = true;
        world.timing.grace = world.grace();
        world
    }

    /// Returns a grace period long enough for a member to drain, exit and rejoin.
    fn grace(&self) -> Duration {
        self.timing.drain + self.timing.ttl + Duration::from_secs(20)
    }

    /// Creates a world with two independent groups.
    pub(super) fn two_groups(draw: &mut Draw) -> Self {
        let mut world = Self::draw(draw, 2);
        world.leads = true;
        world.fixed_names = true;
        world
    }

    /// Creates a world with weights and zones, and sometimes fewer shards than members.
    pub(super) fn weighted(draw: &mut Draw) -> Self {
        let mut world = Self::draw(draw, 1);
        world.fixed_names = true;
        world.timing.shards = [2, 5, 11, 16][draw.number(0..4)];
        let hosts = world.members + world.reserves;
        world.weights = (0..hosts)
            .map(|_| [1, 1, 2, 3][draw.number(0..4)])
            .collect();
        if world.members > 3 {
            // This member must get no shards.
            world.weights[1] = 0;
        }
        world
    }

    fn draw(draw: &mut Draw, groups: usize) -> Self {
        let members = match groups {
            1 => draw.members(),
            _ => (draw.members() / groups).max(3),
        };
        let reserves = draw.reserves(members);
        let mut timing = draw.timing();
        timing.members = (members + reserves) * groups;
        timing.shards = [4, 5, 7, 11][draw.number(0..4)];
        if groups > 1 {
            timing.shards = 3;
        }
        timing.keyspaces = groups;
        Self {
            latency: draw.latency(),
            groups: ["g", "h"]
                .into_iter()
                .take(groups)
                .map(Group::from)
                .collect(),
            timing,
            members,
            reserves,
            fixed_names: false,
            dense: false,
            leads: false,
            weights: Vec::new(),
            resources: Resources::default(),
        }
    }

    fn config(&self) -> ShardConfig {
        ShardConfig::new(self.keyspace(), self.timing.shards)
            .drain_timeout(self.timing.drain)
            .grace_period(self.timing.grace)
            .reshard_interval(self.timing.reshard)
            .restart_after(RESTART)
            .restart_at_most(self.timing.work_restart)
    }

    fn keyspace(&self) -> &'static str {
        if self.dense { "mails" } else { "orders" }
    }
}

impl Leads for Shards {
    fn drain(&self) -> Duration {
        self.timing.drain
    }

    fn resources(&self) -> &Resources {
        &self.resources
    }
}

impl World for Shards {
    fn timing(&self) -> Timing {
        self.timing.clone()
    }

    fn hosts(&self) -> Vec<HostPlan> {
        let each = self.members + self.reserves;
        let host = |at: usize| HostPlan {
            group: self.groups[at / each].clone(),
            fixed: self.fixed_names,
            reserve: at % each >= self.members,
            weight: self.weights.get(at).copied().unwrap_or(1),
            zone: (!self.weights.is_empty()).then(|| ZONES[at % ZONES.len()]),
        };
        (0..each * self.groups.len()).map(host).collect()
    }

    fn wanted(&self) -> BTreeSet<HeldName> {
        let mut wanted = BTreeSet::new();
        for group in &self.groups {
            let keyspace = format!("{group}/{}", self.keyspace());
            if self.dense {
                wanted.insert(keyspace.into());
            } else {
                let shards = 0..self.timing.shards;
                wanted.extend(shards.map(|shard| HeldName::from(format!("{keyspace}/{shard}"))));
            }
            if self.leads {
                wanted.insert(format!("{group}/leader").into());
            }
        }
        wanted
    }

    fn faults(&self) -> Vec<(Class, u32)> {
        let mut faults = [&ANY[..], &WORK].concat();
        if !self.dense {
            faults.extend(RECORDS);
        }
        if self.leads {
            faults.extend(BUS);
        }
        if self.timing.grace > Duration::ZERO {
            faults.push((Class::RollingRestart, 6));
            // Shards are reserved by member id, so ids must not change.
            faults.retain(|(class, _)| *class != Class::RestartNewId);
        }
        faults
    }

    fn latency(&self) -> Duration {
        self.latency
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let world = self.clone();
        Box::pin(async move {
            let (owner, leader) = (context.fork(), context.fork());
            let lead = async {
                if world.leads {
                    lead(leader, ElectionConfig::new("leader"), world.clone()).await;
                }
            };
            tokio::join!(serve(owner, world.clone()), lead);
        })
    }

    fn settled(&self, state: &WorldState) -> Result<(), String> {
        for what in &state.wanted {
            leads(state, what)?;
        }
        let each = self.members + self.reserves;
        for (at, group) in self.groups.iter().enumerate() {
            let hosts = at * each..(at + 1) * each;
            let held = held(state, hosts);
            let even = if self.dense {
                held.values().all(|held| *held == 1)
            } else if self.weights.is_empty() {
                is_even(&held)
            } else {
                weights::is_by_weight(&held, &self.weights)
                    && weights::is_at_rest(state, &self.hosts(), self.timing.shards)
            };
            if !even {
                return Err(format!("{group} is unbalanced: {held:?}"));
            }
        }
        Ok(())
    }

    fn disturbance(&self) -> FinalDisturbance {
        if !self.weights.is_empty() {
            // LEAST-MOVED assumes equal shares.
            FinalDisturbance::None
        } else if self.timing.grace > Duration::ZERO && self.fixed_names {
            FinalDisturbance::Rolling
        } else {
            FinalDisturbance::LeaveAndReturn
        }
    }
}

/// Counts the shards held by each member of a group.
fn held(state: &WorldState, hosts: std::ops::Range<usize>) -> BTreeMap<usize, u32> {
    let present = state.present().filter(|host| hosts.contains(host));
    let mut held: BTreeMap<usize, u32> = present.map(|host| (host, 0)).collect();
    for (_, hold) in state.open_holds().filter(|(_, hold)| hold.is_trusted()) {
        if matches!(hold.kind, HoldKind::Shard { .. } | HoldKind::Part { .. })
            && let Some(held) = held.get_mut(&hold.process.host)
        {
            *held += 1;
        }
    }
    held
}

/// Returns whether shard counts differ by at most one.
fn is_even(held: &BTreeMap<usize, u32>) -> bool {
    let ends = held.values().min().zip(held.values().max());
    ends.is_some_and(|(min, max)| max - min <= 1)
}

/// Serves the keyspace until the node shuts down, restarting after each cancellation.
async fn serve(mut context: ProcessContext, world: Shards) {
    loop {
        let (part, settings) = (std::sync::Mutex::new(context.fork()), world.clone());
        let fork = move || {
            part.lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner)
                .fork()
        };
        let (config, node) = (world.config(), context.node.clone());
        let served = async move {
            if settings.dense {
                let work = move |shard| run_dense_part(fork(), shard, settings.clone());
                node.run_dense(config, work).await
            } else {
                let work = move |shard| run_shard(fork(), shard, settings.clone());
                node.run_shards(config, work).await
            }
        };
        tokio::select! {
            biased;
            ended = served => match ended {
                Ok(()) | Err(RunError::Acquire(AcquireError::ShuttingDown { .. })) => return,
                // The work was canceled by the node's shutdown.
                Err(RunError::Lost(lost)) if lost.cause == LostCause::Overran => return,
                Err(error) => return context.report_error(format!("{error}: {error:?}")),
            },
            () = context.cancelled() => {}
        }
        if context.node.health().draining {
            return;
        }
    }
}

async fn run_shard(mut context: ProcessContext, shard: OwnedShard, world: Shards) -> WorkResult {
    let number = shard.id().get();
    let what = context.what(format_args!("{}/{number}", world.keyspace()));
    let view = shard.view();
    let Ok(token) = shard.token() else {
        return Ok(());
    };
    let kind = HoldKind::Shard { number };
    let begun = context
        .observer
        .begins(context.process, &what, kind, view.clone());
    let Some(reporter) = begun else {
        return Ok(());
    };
    let observer = context.observer.clone();
    let actor = || Actor {
        observer: &observer,
        hold: reporter.hold(),
        what: &what,
        token: token.get(),
        trusted: view.token().is_ok(),
    };
    if context.misbehavior.is(&context.misbehavior.cancels) {
        // Cancel the call. The claim continues in the background and is repeated below.
        let max_wait = context.random_duration(Duration::from_millis(20));
        drop(timeout(max_wait, shard.load::<u64>()).await);
    }
    let position = shard.load::<u64>().await?.unwrap_or(0);
    observer.observe(Observation::Loads(reporter.hold(), position));
    let mut next = world.resources.write(actor())?;
    loop {
        context.while_wedged(&reporter).await;
        if !shard.tick(PERIOD).await {
            break;
        }
        for _ in 0..context.random.random_range(1..3) {
            world.resources.handle(actor(), next)?;
            next += 1;
        }
        let save = shard.save(next);
        if context.misbehavior.is(&context.misbehavior.cancels) {
            // Cancel the call: the save continues in the background.
            drop(timeout(context.random_duration(Duration::from_millis(20)), save).await);
        } else {
            save.await?;
            observer.observe(Observation::Saves(reporter.hold(), next));
        }
        if context.fails() {
            assert!(context.random.random_bool(0.5), "{INJECTED_PANIC}");
            return Err("injected failure".into());
        }
    }
    context.drain_slowly(world.timing.drain).await;
    Ok(())
}

async fn run_dense_part(
    mut context: ProcessContext,
    part: DenseShard,
    world: Shards,
) -> WorkResult {
    let what = context.what(world.keyspace());
    let kind = HoldKind::Part {
        cut: part.epoch().get(),
        index: part.index(),
        count: part.count().get(),
    };
    let begun = context
        .observer
        .begins(context.process, &what, kind, part.view());
    let Some(reporter) = begun else {
        return Ok(());
    };
    loop {
        context.while_wedged(&reporter).await;
        if !part.tick(PERIOD).await {
            break;
        }
        if context.fails() {
            return Err("injected failure".into());
        }
    }
    context.drain_slowly(world.timing.drain).await;
    Ok(())
}
