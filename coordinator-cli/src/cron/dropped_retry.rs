//! Reports a retry that will never start, because its job was renamed or deleted (J8).

use coordinator_node::__private::crontabs;
use jiff::Timestamp;
use tracing::warn;

use super::departure::Progress;
use crate::exec::Supervisor;

const REASON: &str = "the job was renamed or deleted";

/// Call this after trying to mark the job as retired at `time`. Every member does that, but only the
/// one whose time was stored raises the alert.
pub(super) async fn report(supervisor: &Supervisor, progress: &Progress, time: Timestamp) {
    let Progress::Gone(Some(report)) = progress else {
        return;
    };
    if report.retry_at.is_none() {
        return;
    }
    let name = &report.state.name;
    let last_run = report.runs.iter().rfind(|run| Some(run.outcome) == report.last_outcome);
    let Some(mut run) = last_run.cloned() else {
        return;
    };

    // If the read fails, a repeated alert is better than none.
    if let Ok(origins) = crontabs(supervisor.node()).origins().await
        && origins.get(name).is_some_and(|origin| origin.retired != Some(time))
    {
        return;
    }
    warn!("schedule `{name}` will not retry the run due at {}, because {REASON}", run.due);
    run.detail = run.detail.map(|detail| format!("{detail}; not retried because {REASON}"));
    supervisor.report_given_up(name, &run);
}
