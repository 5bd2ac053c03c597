//! A world in which every member runs the same schedule.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_node::{RunError, ScheduledRun, WorkResult};
use tokio::time::sleep;

use super::super::bounds::Timing;
use super::super::faults::Class;
use super::super::observation::Observation;
use super::super::schedule::{Cadence, KEY, NAME, RUN_TIME, wall};
use super::super::state::{HeldName, HoldKind, WorldState};
use super::draw::{ANY, Draw, WORK};
use super::{HostPlan, ProcessContext, ProcessTask, World};

/// Larger fleets only add standbys.
const MAX_MEMBERS: usize = 5;
/// A restart that usually outlasts every lease.
const RESTART: (Class, u32) = (Class::StoreReplaced, 3);
/// Faults that leave the members alone.
const STORE: [(Class, u32); 5] = [
    RESTART,
    (Class::StoreOutage, 2),
    (Class::StoreRestart, 1),
    (Class::StoreDataLoss, 1),
    (Class::FailOver, 2),
];

/// A fleet that runs a leader-held schedule, a spread one, or a mix of both.
#[derive(Debug, Clone)]
pub(super) struct Schedules {
    timing: Timing,
    cadence: Cadence,
    members: usize,
    /// The members with a lower index than this spread the schedule.
    spread: usize,
    retries: u32,
    faults: Vec<(Class, u32)>,
}

impl Schedules {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let members = draw.members().min(MAX_MEMBERS);
        let period = Duration::from_secs([12, 15, 30][draw.number(0..3)]);
        let cadence = Cadence { period, jitter: period / 3 * u32::from(draw.chance(0.6)) };
        let mut timing = draw.timing();
        timing.members = members + 1;
        timing.schedule = Some(cadence);
        timing.latency = draw.latency();
        Self {
            timing,
            cadence,
            members,
            spread: [0, 2, usize::MAX, usize::MAX][draw.number(0..4)],
            retries: u32::from(draw.chance(0.3)),
            faults: Self::draw_faults(draw),
        }
    }

    /// J3 assumes that data loss doesn't come with a clock that is set back past the latest run.
    fn draw_faults(draw: &mut Draw) -> Vec<(Class, u32)> {
        let without = |excluded: &[Class]| {
            let all = ANY.into_iter().chain(WORK).chain([(Class::MemberWall, 2), RESTART]);
            all.filter(|it| !excluded.contains(&it.0)).collect::<Vec<_>>()
        };
        match draw.number(0..6) {
            0 => STORE.into(),
            1 => without(&[Class::StoreDataLoss, Class::FailOver, Class::StoreReplaced]),
            // Repeating a run takes a failover and the loss of every member that saw it.
            2 => [&STORE[..], &[(Class::RestartNewId, 12), (Class::Partition, 4)]].concat(),
            3 => vec![RESTART],
            _ => without(&[Class::WallBack]),
        }
    }

    async fn work(&self, mut context: ProcessContext, run: ScheduledRun) -> WorkResult {
        let (observer, process) = (context.observer.clone(), context.process);
        observer.observe(Observation::Runs(process, wall(run.due), run.attempt));
        let (what, kind) = (HeldName::from(KEY), HoldKind::Lease(KEY.into()));
        let Some(reporter) = observer.begins(process, &what, kind, run.lease.clone()) else {
            return Ok(());
        };
        let duration = context.random_duration(RUN_TIME);
        if run.lease.until_drain(sleep(duration)).await.is_none() {
            context.drain_slowly(self.timing.drain).await;
        }
        context.while_wedged(&reporter).await;
        if context.fails() {
            return Err("injected failure".into());
        }
        Ok(())
    }
}

impl World for Schedules {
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
        self.faults.clone()
    }

    fn latency(&self) -> Duration {
        self.timing.latency
    }

    fn workload(&self, mut context: ProcessContext) -> ProcessTask {
        let world = self.clone();
        Box::pin(async move {
            let Cadence { period, jitter } = world.cadence;
            let schedule = (context.node).schedule(NAME, format!("@every {}s", period.as_secs()));
            let schedule = schedule.jitter(jitter).keep_runs(250);
            let mut schedule = schedule.retries(world.retries).retry_delay(RUN_TIME);
            if context.process.host < world.spread {
                schedule = schedule.spread();
            }
            let result = schedule.run(|run| world.work(context.fork(), run)).await;
            match result {
                // A run can exceed the drain timeout during a shutdown.
                Ok(()) | Err(RunError::Lost(_)) => {}
                Err(error) => context.report_error(format!("{error}: {error:?}")),
            }
        })
    }

    fn settled(&self, state: &WorldState) -> Result<(), String> {
        // A run that started late can't show whether the members have caught up.
        let since = state.healed.unwrap_or(state.now) + self.cadence.period;
        let latest = state.holds.last().filter(|hold| hold.began > since);
        let interval = self.cadence.period + self.cadence.jitter + RUN_TIME;
        match latest {
            Some(hold) if state.since(hold.began) <= interval => Ok(()),
            _ => Err("no run has started recently".to_owned()),
        }
    }

    fn quiet_period(&self) -> Duration {
        3 * self.cadence.period
    }
}
