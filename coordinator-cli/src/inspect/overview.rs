//! A group's state, as `status`, `watch` and `serve` show it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use coordinator_core::{StoreStatus, with_causes};
use coordinator_node::Operator;
use jiff::Timestamp;
use serde::Serialize;

use super::controls::Report;
use super::failing_leaders::FailingLeader;
use super::failures::{Failure, Kind};
use super::fleet::{Keyspace, Lease, Member};
use super::history::Summary;
use super::leaderless::Leaderless;
use super::locks::Lock;
use super::schedule_summary::{ELECTION_PREFIX, ScheduleSummary};
use crate::store_status::Quarantine;

#[derive(Clone, Default, PartialEq, Serialize)]
pub(super) struct Overview {
    pub(super) group: String,
    /// When the last successful read began.
    pub(super) read_at: Timestamp,
    /// Set if the last read failed, or the current one is overdue. In that case, the other fields
    /// come from the last successful read.
    pub(super) error: Option<String>,
    /// What is wrong with the group, in short phrases.
    pub(super) problems: Vec<String>,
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
    /// Elections that have lost their leader in the last ten minutes.
    pub(super) leaderless: Vec<Leaderless>,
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
    pub(super) fn empty(operator: &Operator) -> Self {
        Self { group: operator.group().to_string(), ..Self::default() }
    }

    pub(super) fn failures_of(&self, kind: Kind) -> impl Iterator<Item = &Failure> {
        self.failures.iter().filter(move |failure| failure.kind == kind)
    }

    /// An error doesn't fail the whole view, because a role that can read the group may lack the
    /// privilege to read the status.
    pub(super) fn set_store_status(&mut self, status: Result<Option<StoreStatus>>) {
        self.quarantine_error = status.as_ref().err().map(|error| with_causes(error.as_ref()));
        let status = status.ok().flatten();
        self.is_quarantine_known = status.is_some();
        self.quarantine = status.as_ref().and_then(Quarantine::of);
    }

    /// Removes the leases of spread schedules, which only last for one run.
    pub(super) fn hide_run_leases(&mut self) {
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
