//! The shards, items, crontabs and schedule sets that members report as failing.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use anyhow::Result;
use coordinator_node::__private::{FailureReport, Subject, failure_reports};
use coordinator_node::{Operator, Work};
use jiff::Timestamp;
use serde::Serialize;

use super::fleet::{Fleet, part, time_of};
use super::output::{abridged, counted, ranges};

/// Work that has failed on one member with the same error.
#[derive(Clone, PartialEq, Serialize)]
pub(super) struct Failure {
    pub(super) keyspace: String,
    pub(super) member: String,
    pub(super) kind: Kind,
    /// The shards or items, with their numbers of consecutive failures.
    pub(super) work: Vec<(Work, u32)>,
    /// How many there are, including those that the member had no room to name.
    pub(super) count: usize,
    pub(super) at: Timestamp,
    pub(super) error: String,
}

/// Ordered from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    /// The member still owns the work.
    Failing,
    /// The member cannot apply its crontab. `keyspace` holds the stage: `reload` or `rollout`.
    Crontab,
    /// Rows of a schedule set are invalid. `keyspace` holds the set, and `work` the rows.
    Invalid,
    /// The member's list of items differs from the set.
    List,
    /// The work has left the member since it failed.
    Moved,
}

impl Failure {
    /// Returns a phrase such as `tenants/acme`, `orders/0-3` or `tenants: acme, initech`.
    pub(super) fn subject(&self) -> String {
        let keyspace = &self.keyspace;
        let shards: Vec<_> = self
            .work
            .iter()
            .filter_map(|(work, _)| match work {
                Work::Shard(shard) => Some(shard.get()),
                Work::Item(_) => None,
            })
            .collect();
        match (&self.work[..], ranges(&shards)) {
            _ if matches!(self.kind, Kind::List | Kind::Crontab) => keyspace.clone(),
            (work, _) if work.len() < self.count => format!("{} in {keyspace}", self.count),
            ([(work, _)], _) => format!("{keyspace}/{work}"),
            (work, shards) if shards.is_empty() => {
                let names = work.iter().map(|(name, _)| name.to_string());
                format!("{keyspace}: {}", abridged(names, 30))
            }
            (_, shards) if shards.len() <= 20 => format!("{keyspace}/{shards}"),
            _ => format!("{keyspace}, {}", counted(self.count, "shard")),
        }
    }
}

/// Marks the failing shards in `fleet`.
pub(super) async fn mark(operator: &Operator, fleet: &mut Fleet) -> Result<()> {
    if !fleet.keyspaces.is_empty() {
        list(failure_reports(operator).await?, fleet);
    }
    Ok(())
}

/// Returns the recent failures, worst first, and marks the failing shards in `fleet`.
pub(super) fn list(reports: Vec<FailureReport>, fleet: &mut Fleet) -> Vec<Failure> {
    let mut failures: Vec<_> =
        reports.into_iter().flat_map(|report| classify(report, fleet)).collect();
    failures.sort_by_key(|failure| (failure.kind, Reverse(failure.at)));
    // A member that keeps restarting reports the same failure each time.
    let mut seen = BTreeSet::new();
    failures.retain(|failure| {
        seen.insert((
            failure.kind,
            failure.member.clone(),
            failure.keyspace.clone(),
            failure.error.clone(),
        ))
    });
    failures
}

/// Returns the invalid rows of the group's schedule sets, without reading the rest of the fleet.
pub(super) async fn read_invalid_rows(operator: &Operator) -> Result<Vec<Failure>> {
    let mut reports = failure_reports(operator).await?;
    reports.retain(|report| matches!(report.subject(), Subject::InvalidRows(_)));
    if reports.is_empty() {
        return Ok(Vec::new());
    }
    let members = part(operator.backend().members.as_ref())?;
    let snapshot = members.snapshot(operator.group()).await?;
    reports.retain(|report| snapshot.live().any(|member| member.instance == report.instance));
    Ok(reports.iter().filter_map(invalid_rows).collect())
}

fn invalid_rows(report: &FailureReport) -> Option<Failure> {
    let Subject::InvalidRows(set) = report.subject() else { return None };
    Some(Failure {
        keyspace: set.to_owned(),
        member: report.member.to_string(),
        kind: Kind::Invalid,
        work: report.work.clone(),
        count: report.total,
        at: time_of(report.at),
        error: report.error.clone(),
    })
}

fn classify(report: FailureReport, fleet: &mut Fleet) -> Vec<Failure> {
    let is_live = fleet.snapshot.live().any(|member| member.instance == report.instance);
    if !report.is_current(is_live, Timestamp::now().as_millisecond().unsigned_abs()) {
        return Vec::new();
    }
    let problem = |kind, name: &str| Failure {
        keyspace: name.to_owned(),
        member: report.member.to_string(),
        kind,
        work: Vec::new(),
        count: 1,
        at: time_of(report.at),
        error: report.error.clone(),
    };
    match report.subject() {
        Subject::Work => classify_work(report, is_live, fleet),
        Subject::ItemSource => {
            let set = fleet.keyspace(report.keyspace.as_str());
            set.map(|set| problem(Kind::List, &set.name)).into_iter().collect()
        }
        Subject::Crontab(stage) => vec![problem(Kind::Crontab, stage)],
        Subject::InvalidRows(_) => invalid_rows(&report).into_iter().collect(),
        // These have their own list.
        Subject::Leader(_) => Vec::new(),
    }
}

/// Splits a report into the work that its member still owns and the work that has moved.
fn classify_work(report: FailureReport, is_live: bool, fleet: &mut Fleet) -> Vec<Failure> {
    let member = report.member.to_string();
    let Some(keyspace) =
        fleet.keyspaces.iter_mut().find(|keyspace| keyspace.name == report.keyspace.as_str())
    else {
        return Vec::new();
    };

    let unnamed = report.total.saturating_sub(report.work.len());
    let mut failing = Vec::new();
    let mut moved = Vec::new();
    for (work, streak) in report.work {
        match keyspace.find_mut(&work) {
            Some(shard) if is_live && shard.owner.as_ref() == Some(&member) => {
                shard.error = Some(report.error.clone());
                failing.push((work, streak));
            }
            _ => moved.push((work, streak)),
        }
    }

    // Assume that the unnamed work is still there, as far as the member owns enough of it.
    let owned = if is_live { keyspace.owned_by(&member) } else { 0 };
    let unnamed_failing = unnamed.min(owned.saturating_sub(failing.len()));
    let failing_count = failing.len() + unnamed_failing;
    let moved_count = moved.len() + unnamed - unnamed_failing;

    let failure = |kind, work, count| Failure {
        keyspace: keyspace.name.clone(),
        member: member.clone(),
        kind,
        work,
        count,
        at: time_of(report.at),
        error: report.error.clone(),
    };
    let mut failures = Vec::new();
    if failing_count > 0 {
        failures.push(failure(Kind::Failing, failing, failing_count));
    }
    if moved_count > 0 {
        failures.push(failure(Kind::Moved, moved, moved_count));
    }
    failures
}

/// Returns how many of a keyspace's shards or items are failing.
pub(super) fn count(failures: &[Failure], keyspace: &str) -> usize {
    failures
        .iter()
        .filter(|failure| failure.kind == Kind::Failing && failure.keyspace == keyspace)
        .map(|failure| failure.count)
        .sum()
}
