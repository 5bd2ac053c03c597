//! An election and a contended lock, with stall limits, priorities, transfers, canceled calls and
//! misbehaving work.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use coordinator_node::core::{Key, MemberId};
use coordinator_node::{
    AcquireError, Election, ElectionConfig, Leadership, LockConfig, LockGuard, LostCause, OnError,
    RunError, WorkResult,
};
use futures_util::FutureExt;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::resource::{Actor, Resources};
use super::super::state::{HeldName, HoldKind, WorldState};
use super::drain::{finish_job, last_request};
use super::draw::{ANY, BUS, Draw, WORK};
use super::orders::lock_orders;
use super::{HostPlan, INJECTED_PANIC, ProcessContext, ProcessTask, World};

/// The timeout of a transfer request.
pub(super) const TRANSFER: Duration = Duration::from_secs(20);
/// The interval between a leader's writes.
pub(super) const PERIOD: Duration = Duration::from_secs(1);

/// An election and, optionally, a lock.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Leases {
    timing: Timing,
    latency: Duration,
    members: usize,
    reserves: usize,
    priorities: bool,
    locks: bool,
    /// Whether members also acquire short-lived locks with many different names.
    orders: bool,
    /// Whether the store's clock may be set back by much more than a TTL. Data loss is disabled in
    /// that case, because the combination would violate A-SKEW.
    large_steps: bool,
    resources: Resources,
}

impl Leases {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let members = draw.members();
        let reserves = draw.reserves(members);
        let priorities = draw.chance(0.25);
        let mut timing = draw.timing();
        timing.members = members + reserves;
        timing.stall = draw.chance(0.6).then(|| timing.ttl / 2 + PERIOD * 2);
        timing.has_priorities = priorities;
        let (latency, locks, orders) = (draw.latency(), draw.chance(0.6), draw.chance(0.5));
        if orders {
            // Use a much shorter retention than the default, so that deletions coincide with faults
            // and the clock can be set back past a deleted token.
            timing.retention = [Duration::ZERO, timing.ttl / 20, timing.ttl][draw.number(0..3)];
        }
        let large_steps = orders && draw.chance(0.4);
        if large_steps {
            timing.set_back = Duration::from_mins(1);
        }
        Self {
            large_steps,
            latency,
            locks,
            orders,
            timing,
            members,
            reserves,
            priorities,
            resources: Resources::default(),
        }
    }
}

impl World for Leases {
    fn timing(&self) -> Timing {
        self.timing.clone()
    }

    fn hosts(&self) -> Vec<HostPlan> {
        let host = |at| HostPlan::named("g", at >= self.members);
        (0..self.members + self.reserves).map(host).collect()
    }

    fn wanted(&self) -> BTreeSet<HeldName> {
        BTreeSet::from(["g/leader".into()])
    }

    fn faults(&self) -> Vec<(Class, u32)> {
        let own = [(Class::Transfer, 14), (Class::RestartNewId, 6), (Class::LateRequests, 10)];
        let mut faults = [&ANY[..], &WORK, &BUS, &own].concat();
        if self.large_steps {
            let replaced = [Class::StoreDataLoss, Class::FailOver, Class::WallBack];
            faults.retain(|(class, _)| !replaced.contains(class));
            faults.push((Class::WallBack, 8));
        }
        faults
    }

    fn latency(&self) -> Duration {
        self.latency
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let world = self.clone();
        Box::pin(async move {
            let (leader, locker) = (context.fork(), context.fork());
            let lead = lead(leader, world.election(context.process.host), world.clone());
            let lock = async {
                if world.locks {
                    lock(locker, &world).await;
                }
            };
            let order_context = context.fork();
            let orders = async {
                if world.orders {
                    lock_orders(order_context, world.timing.ttl, &world.resources).await;
                }
            };
            let request = last_request(context.fork(), &world.timing, &world.resources);
            tokio::join!(lead, lock, orders, request, hand_over(context, world.election(0)));
        })
    }

    fn settled(&self, state: &WorldState) -> Result<(), String> {
        leads(state, "g/leader")
    }
}

impl Leases {
    fn election(&self, host: usize) -> ElectionConfig {
        let mut config = ElectionConfig::new("leader");
        config.stall_limit = self.timing.stall;
        if self.priorities {
            config = config.priority(u32::try_from(host % 3).unwrap_or(0));
        }
        config
    }
}

/// Checks that there is a leader.
pub(super) fn leads(state: &WorldState, what: &str) -> Result<(), String> {
    if state.is_served(&what.into()) { Ok(()) } else { Err(format!("{what} is not being served")) }
}

/// Campaigns and leads repeatedly until the node shuts down.
pub(super) async fn lead(mut context: ProcessContext, config: ElectionConfig, world: impl Leads) {
    // The default backoff would dominate the bounds on how soon there is a leader.
    let election = context.node.election(config.on_error(OnError::Stop));
    loop {
        let mut part = context.fork();
        let work = |term: Leadership| leading(part.fork(), term, world.clone());
        let led = AssertUnwindSafe(election.run(work)).catch_unwind();
        tokio::select! {
            biased;
            ended = led => match ended {
                Ok(Ok(()) | Err(RunError::Acquire(AcquireError::ShuttingDown { .. }))) => return,
                // The work was canceled by the node's shutdown.
                Ok(Err(RunError::Lost(lost))) if lost.cause == LostCause::Overran => return,
                // An injected failure.
                Ok(Err(RunError::Work { .. })) | Err(_) => sleep(Duration::from_millis(300)).await,
                Ok(Err(error)) => return context.report_error(format!("{error}: {error:?}")),
            },
            () = context.cancelled() => {}
        }
        if context.node.health().draining {
            return;
        }
    }
}

/// The settings that a leader's work needs.
pub(super) trait Leads: Clone + Send + Sync + 'static {
    fn drain(&self) -> Duration;
    fn resources(&self) -> &Resources;
    /// Returns the kind of a leader's hold.
    fn hold_kind(&self, key: Key) -> HoldKind {
        HoldKind::Lease(key)
    }
}

impl Leads for Leases {
    fn drain(&self) -> Duration {
        self.timing.drain
    }

    fn resources(&self) -> &Resources {
        &self.resources
    }
}

async fn leading(mut context: ProcessContext, term: Leadership, world: impl Leads) -> WorkResult {
    let what = context.what("leader");
    let key = Key::scoped(&context.group, "election", "leader");
    let view = term.view();
    let begun = context.observer.begins(context.process, &what, world.hold_kind(key), view.clone());
    let Some(reporter) = begun else {
        return Ok(());
    };
    let token = term.term().token.get();
    loop {
        context.while_wedged(&reporter).await;
        if !term.tick(PERIOD).await {
            break;
        }
        world.resources().write(Actor {
            observer: &context.observer,
            hold: reporter.hold(),
            what: &what,
            token,
            trusted: view.token().is_ok(),
        })?;
        if context.fails() {
            assert!(context.random.random_bool(0.5), "{INJECTED_PANIC}");
            return Err("injected failure".into());
        }
    }
    context.drain_slowly(world.drain()).await;
    Ok(())
}

/// Acquires the lock at random intervals, using a random acquire method each time.
async fn lock(mut context: ProcessContext, world: &Leases) {
    let draining = context.node.draining();
    let mut draining = std::pin::pin!(draining);
    while (&mut draining).now_or_never().is_none() {
        let delay = context.random_duration(world.timing.ttl);
        tokio::select! {
            biased;
            () = &mut draining => return,
            () = sleep(delay) => {}
        }
        let mut config = LockConfig::new("lock");
        config.stall_limit = world.timing.stall;
        let lock = context.node.lock(config);
        let max_wait = context.random_duration(world.timing.ttl * 2);
        match context.random.random_range(0..3) {
            0 => {
                if let Ok(Ok(Some(guard))) = timeout(max_wait, lock.try_acquire()).await {
                    hold(&mut context, guard, world).await;
                }
            }
            1 => {
                // Cancel the acquire if it takes too long.
                if let Ok(Ok(guard)) = timeout(max_wait, lock.acquire()).await {
                    hold(&mut context, guard, world).await;
                }
            }
            _ => {
                let mut part = context.fork();
                let held = lock.run(async |guard| {
                    hold(&mut part, guard, world).await;
                    Ok(())
                });
                drop(timeout(max_wait, held).await);
            }
        }
    }
}

async fn hold(context: &mut ProcessContext, guard: LockGuard, world: &Leases) {
    let what = context.what("lock");
    let key = Key::scoped(&context.group, "lock", "lock");
    let (view, process) = (guard.view(), context.process);
    let begun = context.observer.begins(process, &what, HoldKind::Lease(key), view.clone());
    let (Some(reporter), Ok(token)) = (begun, guard.token()) else {
        return;
    };
    // Only this function drops the guard.
    reporter.keeps_guard();
    let duration = context.random_duration(world.timing.ttl * 2);
    let predates_shutdown = !context.node.health().draining;
    let held = guard.until_drain(sleep(duration)).await;
    if predates_shutdown && context.node.health().draining {
        let is_held = || guard.token().is_ok();
        finish_job(context, world.timing.drain / 4, &world.resources, is_held).await;
    }
    let actor = Actor {
        observer: &context.observer,
        hold: reporter.hold(),
        what: &what,
        token: token.get(),
        trusted: view.token().is_ok(),
    };
    let refused = world.resources.write(actor).is_err();
    context.while_wedged(&reporter).await;
    drop(reporter);
    if held.is_some() && !refused && context.random.random_bool(0.5) {
        let max_wait = context.random_duration(world.timing.ttl);
        drop(timeout(max_wait, guard.release()).await);
    }
}

/// Requests a leadership transfer whenever a transfer fault hits this member.
pub(super) async fn hand_over(mut context: ProcessContext, config: ElectionConfig) {
    let (election, draining) = (context.node.election(config), context.node.draining());
    let asked = async {
        loop {
            context.misbehavior.transfer.notified().await;
            transfer(&mut context, &election).await;
        }
    };
    tokio::select! {
        biased;
        () = draining => {}
        () = asked => {}
    }
}

async fn transfer(context: &mut ProcessContext, election: &Election) {
    let members = context.node.members().current();
    let Some(successor) = members.get(context.random.random_range(0..members.len().max(1))) else {
        return;
    };
    let successor: MemberId = successor.id.clone();
    let max_wait = context.random_duration(TRANSFER);
    // The transfer may fail in many ways. Only the resulting state is checked.
    drop(timeout(max_wait, election.transfer_to(&successor)).await);
}
