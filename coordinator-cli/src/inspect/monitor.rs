//! Polls a group's state for `watch` and `serve`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result};
use coordinator_core::{StoreStatus, with_causes};
use coordinator_node::__private::failure_reports;
use coordinator_node::{LoginRefused, Operator};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::controls::{self, Report};
use super::failing_leaders::{self, FailingLeader};
use super::failures::{self, Failure};
use super::fleet::{self, Keyspace, Lease, Member};
use super::history::{self, Summary};
use super::locks::{self, Lock};
use super::marks::Marks;
use super::schedule_summary::{ELECTION_PREFIX, ScheduleSummary, summarize};
use crate::store_status::{self, Quarantine};

const INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CHANGES: usize = 50;
/// Each schedule costs a read of about 10 KB, so the polling interval grows with their number.
const INTERVAL_PER_SCHEDULE: Duration = Duration::from_millis(15);
const MAX_SCHEDULES_INTERVAL: Duration = Duration::from_secs(30);
const SCHEDULES_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the initial state waits for the schedules.
const SCHEDULES_STARTUP_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, Default, PartialEq, Serialize)]
pub(super) struct Overview {
    pub(super) group: String,
    /// The error from the last read, if it failed. In that case, the other fields come from the
    /// last successful read.
    pub(super) error: Option<String>,
    /// Whether the last read failed with an authentication error.
    pub(super) login_refused: bool,
    /// The store's quarantine, if it reports one.
    pub(super) quarantine: Option<Quarantine>,
    /// Why the quarantine could not be read. The other fields are still current.
    pub(super) quarantine_error: Option<String>,
    /// Whether the store reported its status, so that a missing `quarantine` means there is none.
    #[serde(skip)]
    pub(super) is_quarantine_known: bool,
    pub(super) members: Vec<Member>,
    /// Each member's color index, which stays stable as others join and leave.
    pub(super) marks: BTreeMap<String, usize>,
    pub(super) leaders: Vec<Lease>,
    /// Members whose work as a leader has failed in the last two minutes.
    pub(super) failing_leaders: Vec<FailingLeader>,
    pub(super) locks: Vec<Lock>,
    pub(super) keyspaces: Vec<Keyspace>,
    /// Shards and items that have failed recently, worst first.
    pub(super) failures: Vec<Failure>,
    #[serde(flatten)]
    pub(super) controls: Report,
    /// Recent changes, newest first.
    pub(super) changes: Vec<Summary>,
    /// Schedules, with problems first. `None` until they have been read.
    pub(super) schedules: Option<Vec<ScheduleSummary>>,
    /// Like `error`, but for the schedules, which are read separately.
    pub(super) schedules_error: Option<String>,
}

impl Overview {
    fn empty(operator: &Operator) -> Self {
        Self { group: operator.group().to_string(), ..Self::default() }
    }

    /// An error doesn't fail the whole view, because a role that can read the group may lack the
    /// privilege to read the status.
    fn set_store_status(&mut self, status: Result<Option<StoreStatus>>) {
        self.quarantine_error = status.as_ref().err().map(|error| with_causes(error.as_ref()));
        let status = status.ok().flatten();
        self.is_quarantine_known = status.is_some();
        self.quarantine = status.as_ref().and_then(Quarantine::of);
    }

    /// Removes the leases of spread schedules, which only last for one run.
    fn hide_run_leases(&mut self) {
        let spread: BTreeSet<_> = self
            .schedules
            .iter()
            .flatten()
            .filter(|schedule| schedule.spread)
            .map(|schedule| schedule.name.as_str())
            .collect();
        self.leaders.retain(|lease| {
            lease.name.strip_prefix(ELECTION_PREFIX).is_none_or(|name| !spread.contains(name))
        });
    }
}

/// Reads and returns the initial state, along with a future. Poll the future to keep the state up
/// to date.
pub(super) async fn start(
    operator: &Operator,
) -> Result<(watch::Receiver<Overview>, impl Future<Output = Infallible>)> {
    let (sender, mut receiver) = watch::channel(Overview::empty(operator));
    let mut marks = Marks::default();
    refresh_fleet(operator, &sender, &mut marks).await?;
    let mut updates = Box::pin(async move {
        tokio::select! {
            never = poll_fleet(operator, &sender, marks) => never,
            never = poll_schedules(operator, &sender) => never,
        }
    });
    tokio::select! {
        never = &mut updates => match never {},
        _ = receiver.wait_for(|overview| overview.schedules.is_some()) => {}
        () = sleep(SCHEDULES_STARTUP_WAIT) => {}
    }
    Ok((receiver, updates))
}

pub(super) async fn read_once(operator: &Operator) -> Result<Overview> {
    let state = watch::Sender::new(Overview::empty(operator));
    refresh_fleet(operator, &state, &mut Marks::default()).await?;
    let mut overview = state.borrow().clone();
    overview.schedules = Some(read_schedules(operator).await?);
    overview.hide_run_leases();
    Ok(overview)
}

async fn poll_fleet(
    operator: &Operator,
    state: &watch::Sender<Overview>,
    mut marks: Marks,
) -> Infallible {
    let mut read_time = Duration::ZERO;
    loop {
        // Back off on a slow store, so that polling adds little load.
        sleep(INTERVAL.max(read_time * 4)).await;
        let began = Instant::now();
        match refresh_fleet(operator, state, &mut marks).await {
            Ok(()) => read_time = began.elapsed(),
            Err(error) => state.send_modify(|overview| {
                overview.error = Some(with_causes(error.as_ref()));
                overview.login_refused = LoginRefused::find(error.as_ref()).is_some();
            }),
        }
    }
}

async fn refresh_fleet(
    operator: &Operator,
    state: &watch::Sender<Overview>,
    marks: &mut Marks,
) -> Result<()> {
    let parts = timeout(READ_TIMEOUT, async {
        tokio::try_join!(
            controls::read(operator),
            async { Ok(failure_reports(operator).await?) },
            fleet::leaders(operator),
            locks::read(operator, ""),
            history::summaries(operator, MAX_CHANGES),
            async { Ok(read_store_status(operator).await) },
        )
    });
    let ((mut fleet, controls), reports, leaders, locks, mut changes, status) =
        parts.await.ok().context("timed out reading from the store")??;

    let failing_leaders = failing_leaders::list(&reports, &fleet);
    let failures = failures::list(reports, &mut fleet);
    for change in &mut changes {
        change.item_set =
            !change.shards.is_empty() && history::is_item_set(&fleet.keyspaces, &change.name);
    }
    state.send_modify(|overview| {
        overview.error = None;
        overview.login_refused = false;
        overview.set_store_status(status);
        overview.marks = marks.assign(&fleet.members.iter().map(|member| &*member.name).collect());
        overview.members = fleet.members;
        overview.leaders = leaders;
        overview.failing_leaders = failing_leaders;
        overview.locks = locks;
        overview.keyspaces = fleet.keyspaces;
        overview.failures = failures;
        overview.controls = controls;
        overview.changes = changes;
        overview.hide_run_leases();
    });
    Ok(())
}

async fn read_store_status(operator: &Operator) -> Result<Option<StoreStatus>> {
    store_status::read(&**fleet::part(operator.backend().locks.as_ref())?).await
}

async fn poll_schedules(operator: &Operator, state: &watch::Sender<Overview>) -> Infallible {
    let mut interval = INTERVAL;
    loop {
        let began = Instant::now();
        match read_schedules(operator).await {
            Ok(schedules) => {
                interval = schedules_interval(schedules.len(), began.elapsed());
                state.send_modify(|overview| {
                    overview.schedules = Some(schedules);
                    overview.schedules_error = None;
                    overview.hide_run_leases();
                });
            }
            Err(error) => {
                state.send_modify(|overview| {
                    overview.schedules_error = Some(with_causes(error.as_ref()));
                });
            }
        }
        sleep(interval.max(began.elapsed())).await;
    }
}

async fn read_schedules(operator: &Operator) -> Result<Vec<ScheduleSummary>> {
    let reports = timeout(SCHEDULES_TIMEOUT, operator.schedules())
        .await
        .ok()
        .context("timed out reading schedules from the store")??;
    Ok(summarize(reports))
}

fn schedules_interval(count: usize, read_time: Duration) -> Duration {
    let by_count = INTERVAL_PER_SCHEDULE * count.try_into().unwrap_or(u32::MAX);
    by_count.max(read_time * 10).clamp(INTERVAL, MAX_SCHEDULES_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_are_polled_less_often_as_their_cost_grows() {
        for (count, millis, seconds) in [(5, 10, 1), (1_000, 200, 15), (5, 800, 8), (5, 9_000, 30)]
        {
            let interval = schedules_interval(count, Duration::from_millis(millis));
            assert_eq!(interval, Duration::from_secs(seconds));
        }
    }
}
