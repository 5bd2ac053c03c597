//! Schedules.

use std::convert::identity;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use coordinator_node::{RunOutcome, Schedule, ScheduleStatus};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::fleet::{Fleet, stop};

const POLL: Duration = Duration::from_millis(200);

pub(crate) async fn schedule(fleet: &Fleet) -> Result<()> {
    runs_once_per_due_time(fleet, identity).await
}

pub(crate) async fn spread_schedule(fleet: &Fleet) -> Result<()> {
    runs_once_per_due_time(fleet, Schedule::spread).await
}

/// A row runs, is kept with its history while it is missing, and runs again when it returns.
pub(crate) async fn schedule_set(fleet: &Fleet) -> Result<()> {
    const ROW: (&str, &str) = ("acme", "* * * * * *");
    let table = watch::Sender::new(vec![ROW]);
    let (record, mut runs) = watch::channel(Vec::new());
    let (a, b) = fleet.pair().await?;
    for node in [&a, &b] {
        let rows = table.subscribe();
        let record = record.clone();
        let set = node
            .schedules("reports", async move || anyhow::Ok(rows.borrow().clone()))
            .refresh_every(POLL)
            .keep_removed(Duration::from_hours(1))
            .concurrency(1);
        fleet.spawn(set.run(async move |run| {
            record.send_modify(|runs| runs.push(run.due));
            Ok(())
        }));
    }
    let first = runs.wait_for(|runs| !runs.is_empty()).await?[0];

    table.send_replace(Vec::new());
    let operator = fleet.builder("operator").operator().await?;
    let schedule = operator.schedule("reports/acme");
    while schedule.report().await?.status != ScheduleStatus::Retired {
        sleep(POLL).await;
    }
    let before = runs.borrow().len();
    table.send_replace(vec![ROW]);
    let all = runs.wait_for(|runs| runs.len() > before).await?.clone();
    ensure!(all.is_sorted_by(|earlier, later| earlier < later), "a run repeated: {all:?}");
    let history = schedule.report().await?.runs;
    ensure!(history.iter().any(|run| run.due == first), "{history:?}");
    Ok(())
}

/// No due time runs twice, the schedule outlives a member, and the history records the runs.
async fn runs_once_per_due_time(fleet: &Fleet, configure: fn(Schedule) -> Schedule) -> Result<()> {
    let (record, mut runs) = watch::channel(Vec::new());
    let (a, b) = fleet.pair().await?;
    for node in [&a, &b] {
        let (member, record) = (node.id().clone(), record.clone());
        let schedule = configure(node.schedule("backup", "* * * * * *"));
        fleet.spawn(schedule.run_cloned(|run| async move {
            record.send_modify(|runs| runs.push((run.due, member)));
            Ok(())
        }));
    }
    let (due, member) = runs.wait_for(|runs| runs.len() >= 2).await?[0].clone();
    stop(if member == *a.id() { &a } else { &b }).await?;
    let before = runs.borrow().len();
    let all = runs.wait_for(|runs| runs.len() > before).await?.clone();
    ensure!(all.is_sorted_by(|earlier, later| earlier.0 < later.0), "a run repeated: {all:?}");

    let operator = fleet.builder("operator").operator().await?;
    let history = operator.schedule("backup").report().await?.runs;
    let first = history.iter().find(|run| run.due == due).context("the first run is missing")?;
    ensure!(first.outcome == RunOutcome::Succeeded && first.member == Some(member), "{first:?}");
    Ok(())
}
