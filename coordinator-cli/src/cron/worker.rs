//! Runs one job's schedule.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, CheckpointError, with_causes};
use coordinator_node::__private::crontab_job;
use coordinator_node::{AcquireError, RunError, Schedule, ScheduledRun};
use futures_util::FutureExt as _;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{Instrument as _, warn};

use super::description::task_of;
use super::job::Job;
use super::rollout::Rollout;
use crate::exec::Supervisor;
use crate::log::schedule_span;

/// The delay before restarting a schedule that the store rejected.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay after any other error. Each such attempt acquires the lease.
const RESTART_DELAY: Duration = Duration::from_secs(30);

pub(super) struct Worker {
    pub(super) supervisor: Supervisor,
    pub(super) job: Job,
    pub(super) rollouts: watch::Receiver<Arc<Rollout>>,
    pub(super) stop: watch::Receiver<bool>,
}

impl Worker {
    /// Runs until stopped or replaced. Errors are retried unless the node is shutting down, because a
    /// reload can start a job at any time (T9).
    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let node = self.supervisor.node();
        let name = &self.job.name;
        let mut logged_error = String::new();
        let mut failing_since = None;
        let mut has_alerted = false;
        // Boxing the futures keeps idle workers small.
        loop {
            let admitted = tokio::select! {
                biased;
                () = node.draining() => return Ok(()),
                () = stopped(self.stop.clone()) => return Ok(()),
                admitted = self.admit().boxed() => admitted,
            };
            let (delay, error) = match admitted {
                Err(error) => (RETRY_DELAY, format!("{error:#}")),
                Ok(starts_after) => match self
                    .schedule(starts_after)
                    .run(|run| self.execute(run).boxed())
                    .instrument(schedule_span(name))
                    .await
                {
                    Ok(()) => return Ok(()),
                    Err(error) if node.draining().now_or_never().is_some() => {
                        return Err(error.into());
                    }
                    Err(error) => (restart_delay(&error), with_causes(&error)),
                },
            };

            // A reload during a short outage isn't worth an alert.
            let has_lasted =
                failing_since.get_or_insert_with(Instant::now).elapsed() >= self.supervisor.ttl();
            if has_lasted && !has_alerted {
                has_alerted = true;
                self.supervisor.report_failed_start(name, &self.job.settings, &error);
            }
            if error != logged_error {
                warn!("cannot schedule job `{name}`: {error}; retrying every {delay:?}");
                logged_error = error;
            }
            tokio::select! {
                () = node.draining() => return Ok(()),
                () = stopped(self.stop.clone()) => return Ok(()),
                () = sleep(delay) => {}
            }
        }
    }

    /// Waits until the job may start. A reload can change what it has to wait for.
    async fn admit(&self) -> anyhow::Result<Option<Timestamp>> {
        let mut rollouts = self.rollouts.clone();
        loop {
            let rollout = rollouts.borrow_and_update().clone();
            tokio::select! {
                biased;
                Ok(()) = rollouts.changed() => {}
                admitted = rollout.admit(&self.job) => return admitted,
            }
        }
    }

    fn schedule(&self, starts_after: Option<Timestamp>) -> Schedule {
        let job = &self.job;
        let mut settings = job.settings.clone();
        settings.description = settings.description.or_else(|| task_of(&job.command));
        let schedule = self.supervisor.schedule(&job.name, job.expression(), &settings);
        crontab_job(schedule, starts_after).spread().stop_when(stopped(self.stop.clone()))
    }

    async fn execute(&self, run: ScheduledRun) -> Result<(), BoxError> {
        // The shell's exit code wouldn't prove that nothing ran, so check first. Another member can
        // then safely take this same run.
        if self.job.command.depends_on_program() && self.job.is_program_missing() {
            run.decline();
            let program = self.job.command.program().unwrap_or_default();
            return Err(format!("`{program}` is missing or not executable").into());
        }
        self.supervisor.run_scheduled(&self.job.invocation(), &run).await
    }
}

fn restart_delay(error: &RunError) -> Duration {
    match error {
        RunError::Acquire(AcquireError::Rejected { .. }) => RETRY_DELAY,
        RunError::Work { source, .. } if source.is::<CheckpointError>() => RETRY_DELAY,
        _ => RESTART_DELAY,
    }
}

async fn stopped(mut stop: watch::Receiver<bool>) {
    stop.wait_for(|is_stopped| *is_stopped).await.ok();
}
