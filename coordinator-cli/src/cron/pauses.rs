//! Keeps a job paused when an edit renames it, whether the edit arrives by a reload or a restart.

use std::collections::BTreeSet;

use coordinator_node::__private::{pause_if_new, recent_pauses, schedule_control};
use coordinator_node::{Node, ScheduleError};
use tokio::sync::OnceCell;
use tracing::warn;

use super::job::Job;

/// Shared by the jobs in one version of the file, so that they cost one read together.
#[derive(Default)]
pub(super) struct Pauses {
    in_file: BTreeSet<String>,
    /// The result of [`recent_pauses`], without the jobs that are still in the file.
    of_former_jobs: OnceCell<Vec<(String, bool)>>,
}

impl Pauses {
    pub(super) fn new(in_file: BTreeSet<String>) -> Self {
        Self {
            in_file,
            of_former_jobs: OnceCell::new(),
        }
    }

    /// Pauses `job` if it is new and appears to replace a paused job. This must succeed before the
    /// job starts.
    pub(super) async fn inherit(
        &self,
        node: &Node,
        job: &Job,
        predecessor: Option<&str>,
    ) -> Result<(), ScheduleError> {
        let pauses = self.of_former_jobs.get_or_try_init(|| async {
            let mut pauses = recent_pauses(node).await?;
            pauses.retain(|(name, _)| !self.in_file.contains(name));
            Ok::<_, ScheduleError>(pauses)
        });
        // The latest request decides, because an older version can still be listed as paused.
        for (former, is_paused) in pauses.await? {
            if predecessor != Some(former) && !resembles(node, job, former).await? {
                continue;
            }
            let name = &job.name;
            if *is_paused && pause_if_new(node, name.clone()).await? {
                warn!(
                    "job `{name}` starts paused, because it appears to replace the paused job \
                     `{former}`; to start it, run `coordinator schedule resume {name}`"
                );
            }
            break;
        }
        Ok(())
    }
}

/// Returns whether `former` is an unnamed job with the same command, or with the same program and
/// times. Commands aren't stored, so this is a guess.
async fn resembles(node: &Node, job: &Job, former: &str) -> Result<bool, ScheduleError> {
    if former == job.command.default_name() {
        return Ok(true);
    }
    if !job.command.shares_label_with(former) {
        return Ok(false);
    }
    match schedule_control(node, former.into()).report().await {
        Err(ScheduleError::NotFound { .. }) => Ok(false),
        report => Ok(report?.state.cron == job.expression()),
    }
}
