//! Vote-based elections, either over a bus alone or backed by a lease in the store.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_node::core::{Backend, Key};
use coordinator_node::{ElectionConfig, Quorum};
use tokio::time::sleep;

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::resource::Resources;
use super::super::state::{HeldName, HoldKind, Phase, WorldState};
use super::draw::{ANY, BUS, Draw, WORK};
use super::leases::{self, Leads};
use super::{HostPlan, ProcessContext, ProcessTask, World};

/// A vote-based election.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Votes {
    timing: Timing,
    latency: Duration,
    members: usize,
    live: bool,
    priorities: bool,
    /// Whether the last member is misconfigured with a different window, which excludes it (V9).
    outsider: bool,
    /// Whether members keep requesting transfers until the faults stop, to cause many elections.
    busy: bool,
    resources: Resources,
}

impl Votes {
    /// Creates a world with a fixed voter list and no store.
    pub(super) fn fixed(draw: &mut Draw) -> Self {
        Self::draw(draw, false)
    }

    /// Creates a world where the visible members vote on who acquires the lease.
    pub(super) fn live(draw: &mut Draw) -> Self {
        Self::draw(draw, true)
    }

    fn draw(draw: &mut Draw, live: bool) -> Self {
        let members = draw.members();
        let priorities = draw.chance(0.2);
        let window = Duration::from_secs([1, 2, 2, 5][draw.number(0..4)]);
        let mut timing = draw.timing();
        timing.ttl = Duration::from_secs([5, 10][draw.number(0..2)]);
        timing.max_ttl = timing.max_ttl.max(window);
        timing.members = members;
        timing.stall = draw.chance(0.5).then(|| window * 2 + leases::PERIOD * 2);
        timing.has_priorities = priorities;
        timing.window = Some(window);
        // A message that is more than a window late is stale, and has little effect.
        timing.delay = window * [1, 2, 4][draw.number(0..3)] / 4;
        timing.drain = timing.drain.min(Duration::from_secs(2));
        Self {
            latency: draw.latency().min(window / 50),
            timing,
            members,
            live,
            priorities,
            outsider: !live && members >= 5 && draw.chance(0.5),
            busy: draw.chance(0.5),
            resources: Resources::default(),
        }
    }

    fn election(&self, host: usize) -> ElectionConfig {
        let voters = (0..self.members).map(|at| format!("m{at}"));
        let quorum = if self.live { Quorum::Live } else { Quorum::fixed(voters) };
        let mut config = ElectionConfig::new("leader").by_vote(quorum);
        config.ttl = self.timing.window;
        if self.outsider && host + 1 == self.members {
            config.ttl = self.timing.window.map(|window| window * 4);
        }
        config.stall_limit = self.timing.stall;
        if self.priorities {
            config = config.priority(u32::try_from(host % 3).unwrap_or(0));
        }
        config
    }
}

/// Returns whether a fault class applies. Some require a store or a changing set of members.
fn fits(class: Class, live: bool) -> bool {
    match class {
        // Voters have static names, and other members do not vote.
        Class::RestartNewId | Class::MassJoin => false,
        Class::StoreOutage
        | Class::StoreSilent
        | Class::StoreRestart
        | Class::StoreDataLoss
        | Class::FailOver
        | Class::ReplyLost
        | Class::LateRequests
        | Class::WallForward
        | Class::WallBack => live,
        _ => true,
    }
}

impl World for Votes {
    fn timing(&self) -> Timing {
        self.timing.clone()
    }

    fn hosts(&self) -> Vec<HostPlan> {
        let host = |_| HostPlan::named("g", false);
        (0..self.members).map(host).collect()
    }

    fn wanted(&self) -> BTreeSet<HeldName> {
        BTreeSet::from(["g/leader".into()])
    }

    fn faults(&self) -> Vec<(Class, u32)> {
        // Favor faults that make a voter lose state, the main risk in a vote-based election.
        let own = [
            (Class::Transfer, 6),
            (Class::MemberWall, 3),
            (Class::RestartSameId, 20),
            (Class::OneWayIn, 8),
        ];
        let all = [&ANY[..], &WORK, &BUS, &BUS, &own].concat();
        let fitting = all.into_iter().filter(|(class, _)| fits(*class, self.live));
        fitting.collect()
    }

    fn latency(&self) -> Duration {
        self.latency
    }

    /// Uses the bus for membership. Only `Live` also gets a lock backend.
    fn backend(&self, _: usize, backend: Backend) -> Backend {
        Backend {
            locks: backend.locks.filter(|_| self.live),
            members: None,
            assignments: None,
            checkpoints: None,
            ..backend
        }
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let world = self.clone();
        Box::pin(async move {
            let config = world.election(context.process.host);
            let ask = transfers(context.fork(), world.clone());
            let lead = leases::lead(context.fork(), config.clone(), world);
            tokio::join!(lead, leases::hand_over(context, config), ask);
        })
    }

    fn settled(&self, state: &WorldState) -> Result<(), String> {
        leases::leads(state, "g/leader")?;
        // Allow for the transfer in progress and the next one.
        if self.busy && state.since(state.phase_began) < leases::TRANSFER * 2 {
            return Err("a transfer may still be pending".to_owned());
        }
        // A voter that is still abstaining would miss the next renewal (V4).
        let window = self.timing.window.unwrap_or_default() * 2;
        for at in state.present() {
            let up = state.now.saturating_sub(state.hosts[at].running_since);
            if up < window {
                return Err(format!("m{at} is still abstaining"));
            }
        }
        Ok(())
    }
}

impl Leads for Votes {
    fn drain(&self) -> Duration {
        self.timing.drain
    }

    fn resources(&self) -> &Resources {
        &self.resources
    }

    fn hold_kind(&self, key: Key) -> HoldKind {
        if self.live { HoldKind::Lease(key) } else { HoldKind::Vote }
    }
}

/// Keeps requesting transfers during the fault phase.
async fn transfers(mut context: ProcessContext, world: Votes) {
    let window = world.timing.window.unwrap_or_default();
    let draining = context.node.draining();
    let asking = async {
        while world.busy && context.observer.query(|state| state.phase) == Phase::Faulty {
            let duration = context.random_duration(window * 8);
            sleep(duration).await;
            context.misbehavior.transfer.notify_one();
        }
    };
    tokio::select! {
        biased;
        () = draining => {}
        () = asking => {}
    }
}
