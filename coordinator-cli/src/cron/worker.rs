//! Runs one job's schedule.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, CheckpointError, with_causes};
use coordinator_node::{AcquireError, RunError, Schedule, ScheduleError, ScheduledRun};
use futures_util::FutureExt as _;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;
use tracing::{info, warn};

use super::job::Job;
use super::pauses::Pauses;
use crate::exec::Supervisor;

/// The delay before restarting a schedule that the store rejected.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay after any other error. Each such attempt acquires the lease.
const RESTART_DELAY: Duration = Duration::from_secs(30);

pub(super) struct Worker {
    pub(super) supervisor: Supervisor,
    pub(super) job: Job,
    /// The job's name before a reload renamed it. Cleared once that job has finished.
    pub(super) predecessor: Mutex<Option<String>>,
    pub(super) pauses: Arc<Pauses>,
    pub(super) stop: watch::Receiver<bool>,
}

impl Worker {
    /// Runs until stopped. Errors are retried unless the node is shutting down, because a reload can
    /// start a job at any time (T9).
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let (node, name) = (self.supervisor.node(), &self.job.name);
        let mut logged = String::new();
        // Boxing the futures keeps idle workers small.
        loop {
            let inherited = tokio::select! {
                biased;
                () = node.draining() => return Ok(()),
                () = stopped(self.stop.clone()) => return Ok(()),
                inherited = self.inherit_pause().boxed() => inherited,
            };
            let (delay, error) = match inherited {
                Err(error) => (RETRY_DELAY, error.to_string()),
                Ok(()) => match self.schedule().run(|run| self.execute(run).boxed()).await {
                    Ok(()) => return Ok(()),
                    Err(error) if node.draining().now_or_never().is_some() => {
                        return Err(error.into());
                    }
                    Err(error) => (restart_delay(&error), with_causes(&error)),
                },
            };
            if error != logged {
                warn!("cannot schedule job `{name}`: {error}; retrying every {delay:?}");
                logged = error;
            }
            tokio::select! {
                () = node.draining() => return Ok(()),
                () = stopped(self.stop.clone()) => return Ok(()),
                () = sleep(delay) => {}
            }
        }
    }

    async fn inherit_pause(&self) -> Result<(), ScheduleError> {
        let (node, predecessor) = (self.supervisor.node(), self.predecessor.lock().await);
        let previous = predecessor.as_deref();
        self.pauses.inherit(node, &self.job, previous).await
    }

    fn schedule(&self) -> Schedule {
        let job = &self.job;
        let schedule = (self.supervisor).schedule(&job.name, job.expression(), &job.settings);
        schedule.spread().stop_when(stopped(self.stop.clone()))
    }

    async fn execute(&self, run: ScheduledRun) -> Result<(), BoxError> {
        // The shell's exit code wouldn't prove that nothing ran, so check first. Another member can
        // then safely take this same run.
        if self.job.command.depends_on_program() && self.job.is_program_missing() {
            run.decline();
            let program = self.job.command.program().unwrap_or_default();
            return Err(format!("`{program}` is missing or not executable").into());
        }
        let mut predecessor = self.predecessor.lock().await;
        if let Some(previous) = predecessor.take() {
            let has_finished = tokio::select! {
                has_finished = self.wait_for(&previous) => has_finished,
                () = run.lease.draining() => false,
                () = stopped(self.stop.clone()) => false,
            };
            if !has_finished {
                let reason = format!("stopped while waiting for `{previous}` to finish");
                *predecessor = Some(previous);
                run.decline();
                return Err(reason.into());
            }
        }
        self.supervisor
            .run_scheduled(&self.job.invocation(), &run)
            .await
    }

    /// Waits until no member is running the job under its previous name, by briefly acquiring that
    /// schedule's lease. Returns `false` if the lease can't be acquired, as during a shutdown.
    async fn wait_for(&self, previous: &str) -> bool {
        info!(
            "job `{}` replaces `{previous}`; waiting for any run of that job to finish",
            self.job.name
        );
        let election = self
            .supervisor
            .node()
            .election(&*format!("schedule/{previous}"));
        election.campaign().await.is_ok()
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
