//! Worlds in which processes contend for a semaphore, a read-write lock or overlapping multi-locks.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_node::core::Backend;
use coordinator_node::{AcquireError, LockConfig};
use futures_util::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::observation::Observation;
use super::super::resource::{Actor, Resources};
use super::super::state::{Access, HeldName, HoldKind, RequestId, WorldState};
use super::draw::{ANY, BUS, Draw, WORK};
use super::lock_handle::{Guard, Handle};
use super::reduced::{Features, reduce};
use super::{HostPlan, ProcessContext, ProcessTask, World};

/// The longest that a guard is held once the faults have stopped.
const TURN: Duration = Duration::from_secs(5);
/// The longest pause between a writer's requests. Writers are expensive to simulate.
const WRITER_PAUSE: Duration = Duration::from_secs(40);
/// Larger fleets only make the queue longer.
const MAX_MEMBERS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Primitive {
    /// If `disputed`, the first member uses a lower limit until the faults stop.
    Semaphore {
        limit: u16,
        disputed: bool,
    },
    /// The first `writers` members each have a task that writes.
    RwLock {
        writers: usize,
    },
    MultiLock,
}

/// A fleet whose members repeatedly acquire the same primitive.
#[derive(Debug, Clone)]
pub(super) struct Contention {
    primitive: Primitive,
    timing: Timing,
    latency: Duration,
    members: usize,
    /// Whether the store serves waiters in arrival order.
    fair: bool,
    /// The host that reads and acquires slots one at a time, like an older version (Q8).
    unbatched_host: Option<usize>,
    resources: Resources,
}

impl Contention {
    pub(super) fn semaphore(draw: &mut Draw) -> Self {
        let limit = [1, 2, 2, 3][draw.number(0..4)];
        let disputed = limit > 1 && draw.chance(0.25);
        Self::draw(draw, Primitive::Semaphore { limit, disputed })
    }

    pub(super) fn rw_lock(draw: &mut Draw) -> Self {
        let writers = draw.number(1..3);
        Self::draw(draw, Primitive::RwLock { writers })
    }

    pub(super) fn multi_lock(draw: &mut Draw) -> Self {
        Self::draw(draw, Primitive::MultiLock)
    }

    fn draw(draw: &mut Draw, primitive: Primitive) -> Self {
        let members = draw.members().min(MAX_MEMBERS);
        let mut timing = draw.timing();
        timing.members = members + 1;
        timing.stall = draw.chance(0.5).then(|| timing.ttl / 2 + TURN);
        let tasks = u32::try_from(members + 1).unwrap_or(u32::MAX);
        timing.queue = match primitive {
            Primitive::RwLock { .. } => TURN * tasks,
            // Processes take turns, so the first member's two tasks need two rounds (Q3).
            Primitive::Semaphore { .. } => TURN * (tasks - 1) * 2,
            // Each earlier waiter for the first lock may have to queue again for the second.
            Primitive::MultiLock => TURN * tasks * tasks,
        };
        if let Primitive::RwLock { writers } = primitive {
            timing.writers = writers;
        }
        Self {
            primitive,
            timing,
            latency: draw.latency(),
            members,
            // Like a plain lock, a multi-lock is only as fair as its store.
            fair: primitive == Primitive::MultiLock || draw.chance(0.75),
            unbatched_host: draw.chance(0.4).then(|| draw.number(0..members.min(3))),
            resources: Resources::default(),
        }
    }

    /// Chooses what one of a process's tasks acquires next.
    fn choose(&self, context: &mut ProcessContext, task: usize) -> (Handle, Access) {
        let config = |name: &str| {
            let mut config = LockConfig::new(name);
            config.stall_limit = self.timing.stall;
            config
        };
        let (node, host) = (&context.node, context.process.host);
        match self.primitive {
            Primitive::Semaphore { limit, disputed } => {
                let own = limit - u16::from(disputed && host == 0 && context.has_faults());
                let semaphore = node.semaphore(config("gpu"), own);
                (Handle::Semaphore(semaphore), Access::Permit { limit })
            }
            Primitive::RwLock { writers } => {
                let lock = node.rw_lock(config("index"));
                if host < writers && task == 0 {
                    (Handle::Lock(lock.write()), Access::Write)
                } else {
                    (Handle::Lock(lock.read()), Access::Read)
                }
            }
            Primitive::MultiLock if context.random.random_bool(0.2) => {
                (Handle::Lock(node.lock(config("b"))), Access::Locks)
            }
            Primitive::MultiLock => {
                let mut names = vec!["a", "a", "b", "c"];
                names.shuffle(&mut context.random);
                names.truncate(context.random.random_range(2..4));
                let locks = node.locks(names.iter().map(|name| config(name)));
                (Handle::Multi(locks, names.into_iter().collect()), Access::Locks)
            }
        }
    }

    /// Acquires and releases until the node drains. Most tasks reacquire immediately, which would
    /// starve the waiters of an unfair implementation.
    async fn contend(&self, mut context: ProcessContext, task: usize) {
        let mut acquired = false;
        loop {
            let (handle, access) = self.choose(&mut context, task);
            let pause = match access {
                Access::Write => Some(WRITER_PAUSE),
                Access::Permit { .. } | Access::Read | Access::Locks => (!acquired).then_some(TURN),
            };
            if let Some(max) = pause {
                drop(timeout(context.random_duration(max), context.node.draining()).await);
            }
            if context.node.health().draining {
                return;
            }
            let request = context.observer.requests(context.process, access);
            let guard = self.acquire(&mut context, &handle).await;
            acquired = guard.is_some();
            if let Some(guard) = guard {
                self.work(&mut context, request, &guard).await;
                if context.random.random_bool(0.5) {
                    drop(timeout(context.random_duration(TURN), guard.release()).await);
                }
            }
            context.observer.observe(Observation::Finishes(request));
        }
    }

    async fn acquire(&self, context: &mut ProcessContext, handle: &Handle) -> Option<Guard> {
        let waits = !context.has_faults() || context.random.random_bool(0.75);
        let result = tokio::select! {
            biased;
            result = handle.acquire(waits) => result,
            () = context.cancelled() => return None,
        };
        let disputed = matches!(self.primitive, Primitive::Semaphore { disputed: true, .. });
        match result {
            Ok(guard) => return guard,
            Err(AcquireError::ShuttingDown { .. }) => {}
            Err(AcquireError::Rejected { .. }) if disputed => {}
            Err(error) if waits || matches!(error, AcquireError::Rejected { .. }) => {
                context.report_error(format!("{error}: {error:?}"));
            }
            // A single attempt can fail because of any fault.
            Err(_) => {}
        }
        None
    }

    /// Holds the guard for a while, then writes to the resource of each of its leases.
    async fn work(&self, context: &mut ProcessContext, request: RequestId, guard: &Guard) {
        let observer = context.observer.clone();
        let mut holds = Vec::new();
        for (lease, view) in guard.leases() {
            let what = HeldName::from(lease.key.as_str());
            let kind = HoldKind::Lease(lease.key);
            if let Some(reporter) = observer.begins(context.process, &what, kind, view.clone()) {
                reporter.keeps_guard();
                observer.observe(Observation::Admitted(request, reporter.hold()));
                holds.push((reporter, what, lease.token.get(), view));
            }
        }
        let Some((first, .., view)) = holds.first() else {
            return;
        };
        let max = if context.has_faults() { self.timing.ttl * 2 } else { TURN };
        let duration = max / 4 + context.random_duration(max * 3 / 4);
        let _ = view.until_drain(sleep(duration)).await;
        context.while_wedged(first).await;
        context.drain_slowly(self.timing.drain).await;
        for (reporter, what, token, view) in &holds {
            let actor = Actor {
                observer: &observer,
                hold: reporter.hold(),
                what,
                token: *token,
                trusted: view.token().is_ok(),
            };
            // The invariants check whether a rejection is correct.
            self.resources.write(actor).ok();
        }
    }
}

impl World for Contention {
    fn timing(&self) -> Timing {
        self.timing.clone()
    }

    fn hosts(&self) -> Vec<HostPlan> {
        let host = |at| HostPlan::named("g", at >= self.members);
        (0..self.timing.members).map(host).collect()
    }

    fn wanted(&self) -> BTreeSet<HeldName> {
        BTreeSet::new()
    }

    fn faults(&self) -> Vec<(Class, u32)> {
        [&ANY[..], &WORK, &BUS].concat()
    }

    fn latency(&self) -> Duration {
        self.latency
    }

    fn backend(&self, host: usize, all: Backend) -> Backend {
        let (queues, batches) = (self.fair, self.unbatched_host != Some(host));
        reduce(all, Features { queues, batches })
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let world = self.clone();
        // The first member also contends with itself. Beside its writer, two readers share turns (Q9).
        let tasks = match (context.process.host, self.primitive) {
            (0, Primitive::RwLock { .. }) => 3,
            (0, Primitive::Semaphore { .. } | Primitive::MultiLock) => 2,
            _ => 1,
        };
        Box::pin(async move {
            join_all((0..tasks).map(|task| world.contend(context.fork(), task))).await;
        })
    }

    /// Keeps the run going while a waiter is overdue, so that NO-STARVATION can reach a verdict.
    fn settled(&self, state: &WorldState) -> Result<(), String> {
        let healed = state.healed.unwrap_or(state.now);
        if state.since(healed) < WRITER_PAUSE {
            return Err("some tasks may not have made a request yet".to_owned());
        }
        match state.waiters().find(|it| it.began <= healed + WRITER_PAUSE) {
            Some(waiter) => Err(format!("{} is still waiting", waiter.process)),
            None => Ok(()),
        }
    }
}
