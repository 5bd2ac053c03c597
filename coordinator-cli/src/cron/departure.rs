//! Finds out when no member runs a job anymore. Each member publishes which version of the crontab
//! it has, and the job's origin lists the versions that contain it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use coordinator_core::{EndReason, Instance, Member, MemberState, Snapshot};
use coordinator_node::__private::{CRONTAB_KEY, Origin, crontabs, instance};
use coordinator_node::{MemberId, RunOutcome, ScheduleReport, ScheduleStatus};
use jiff::Timestamp;
use tokio::time::{Instant, timeout};

use crate::exec::{Role, Supervisor};

/// Publishes this member's version. Stop the workers of any other jobs first.
pub(super) fn announce(supervisor: &Supervisor, version: &str) {
    let mut metadata = Role::Cron.metadata();
    metadata.push((CRONTAB_KEY, version.to_owned()));
    // This only fails for metadata that is far larger.
    supervisor.node().members().announce(metadata).ok();
}

/// Returns the version of a member's crontab, unless the member hasn't published it yet.
fn version_of(member: &Member) -> Option<&String> {
    member.profile.metadata.get(CRONTAB_KEY)
}

/// Reads the members from the store. Returns `None` if this member isn't among them, because the
/// others may not have rejoined after an outage either.
pub(super) async fn snapshot(supervisor: &Supervisor) -> Result<Option<Snapshot>> {
    let node = supervisor.node();
    let store = supervisor.backend().members.as_ref().context("the store has no members")?;
    let snapshot =
        timeout(supervisor.ttl(), store.snapshot(node.group())).await.context("timed out")??;
    let is_member = snapshot.live().any(|member| member.instance == instance(node));
    Ok(is_member.then_some(snapshot))
}

/// Updates the progress of each departure. Makes no requests while the same members are known to
/// have the jobs.
pub(super) async fn check(
    supervisor: &Supervisor,
    mut departures: Vec<&mut Departure>,
) -> Result<()> {
    let node = supervisor.node();
    let store = crontabs(node);
    let own_instance = instance(node);
    let known_members = node.members().current();
    departures.retain_mut(|departure| departure.needs_read(&known_members, own_instance));
    if departures.is_empty() {
        return Ok(());
    }

    let origins = store.origins().await?;
    let Some(snapshot) = snapshot(supervisor).await? else {
        return Ok(());
    };
    let names = departures.iter().map(|departure| departure.name.clone()).collect();
    let reports = store.reports(names).await?;
    for departure in departures {
        departure.observe_origin(origins.get(&departure.name));
        let report = reports.get(&departure.name);
        departure.progress = departure.assess(&snapshot, report, own_instance, supervisor.ttl());
    }
    Ok(())
}

pub(super) enum Progress {
    /// This member still has the job, or may have it.
    HeldBy(MemberId),
    /// A run is ending, or a member that has the job may be about to rejoin.
    Ending,
    /// The job's final report, unless it never started.
    Gone(Option<Box<ScheduleReport>>),
}

/// A job that is waiting to replace the departing one.
struct Successor {
    /// When it was retired itself. An earlier replacement doesn't count, because it is being rolled
    /// back.
    retired: Option<Timestamp>,
}

/// What has become of the job's origin since the departure began.
#[derive(Clone, Copy, PartialEq)]
enum OriginState {
    Unseen,
    Stored,
    Deleted,
}

pub(super) struct Departure {
    pub(super) name: String,
    /// The result of the latest check.
    pub(super) progress: Progress,
    origin_state: OriginState,
    versions: BTreeSet<String>,
    /// The members that have been seen with the job.
    holders: BTreeSet<Instance>,
    /// When to read the store next.
    check_at: Instant,
    was_overdue: bool,
    successor: Option<Successor>,
    /// Whether the job has a successor, or must give way to one. Members that publish a version stop
    /// such a job by themselves.
    is_replaced: bool,
    /// Whether a member is in the middle of starting the job as a fallback.
    is_returning: bool,
}

impl Departure {
    pub(super) fn new(name: String, versions: BTreeSet<String>) -> Self {
        Self {
            name,
            progress: Progress::Ending,
            origin_state: OriginState::Unseen,
            versions,
            holders: BTreeSet::new(),
            check_at: Instant::now(),
            was_overdue: false,
            successor: None,
            is_replaced: false,
            is_returning: false,
        }
    }

    /// Records that a job is waiting to replace this one, and when that job was itself retired.
    pub(super) fn for_successor(mut self, retired: Option<Timestamp>) -> Self {
        self.successor = Some(Successor { retired });
        self
    }

    /// Returns whether the job is gone, along with any link to the job that replaced it.
    pub(super) fn is_forgotten(&self) -> bool {
        self.origin_state == OriginState::Deleted && matches!(self.progress, Progress::Gone(_))
    }

    /// Updates the progress from the known members, and returns whether that isn't enough.
    fn needs_read(&mut self, known_members: &[Member], own_instance: Instance) -> bool {
        let holders_before = self.holders.len();
        let is_due = Instant::now() >= self.check_at;
        self.progress = Progress::Ending;
        match self.holder(known_members.iter(), own_instance) {
            // The job may have been replaced while this holder was away.
            Some(_) if self.holders.len() > holders_before || self.is_returning => true,
            Some(member) if version_of(member).is_some() || !is_due => {
                self.progress = Progress::HeldBy(member.id.clone());
                false
            }
            Some(_) | None => is_due,
        }
    }

    fn observe_origin(&mut self, origin: Option<&Origin>) {
        self.origin_state = match (origin, self.origin_state) {
            (Some(_), _) => OriginState::Stored,
            (None, OriginState::Unseen) => OriginState::Unseen,
            (None, OriginState::Stored | OriginState::Deleted) => OriginState::Deleted,
        };
        let must_give_way =
            self.successor.is_some() && origin.is_some_and(|origin| origin.is_fallback);
        let replaced_after = self.successor.as_ref().and_then(|successor| successor.retired);
        self.is_replaced = origin.is_some_and(|origin| match origin.retired {
            None => must_give_way,
            Some(_) => origin.successor.is_some() && origin.retired > replaced_after,
        });
        self.is_returning = must_give_way && !self.is_replaced;
        if let Some(origin) = origin {
            self.versions.extend(origin.versions.iter().cloned());
        }
    }

    fn assess(
        &mut self,
        snapshot: &Snapshot,
        report: Option<&ScheduleReport>,
        own_instance: Instance,
        ttl: Duration,
    ) -> Progress {
        let holder = self.holder(snapshot.live(), own_instance);
        let is_active = report.is_some_and(|report| {
            report.leader.is_some()
                || report.runs.iter().any(|run| run.outcome == RunOutcome::Running)
        });
        if let Some(member) = holder {
            // This member hasn't said which jobs it has, but it would have started this one.
            let is_overdue = !is_active
                && version_of(member).is_none()
                && report.is_some_and(|report| report.status == ScheduleStatus::Overdue);
            let was_overdue = std::mem::replace(&mut self.was_overdue, is_overdue);
            let is_still_overdue = was_overdue && is_overdue;
            if !is_still_overdue {
                if version_of(member).is_none() {
                    self.check_at = Instant::now() + ttl;
                }
                if self.is_returning {
                    return Progress::Ending;
                }
                return Progress::HeldBy(member.id.clone());
            }
        }

        let mut unexplained = std::mem::take(&mut self.holders);
        for member in snapshot.members.iter().filter(|member| is_accounted_for(member)) {
            unexplained.remove(&member.instance);
        }
        if !unexplained.is_empty() {
            self.check_at = Instant::now() + ttl;
            return Progress::Ending;
        }
        if is_active { Progress::Ending } else { Progress::Gone(report.cloned().map(Box::new)) }
    }

    /// Returns another member that may have the job, preferring one that certainly does.
    fn holder<'a>(
        &mut self,
        members: impl Iterator<Item = &'a Member>,
        own_instance: Instance,
    ) -> Option<&'a Member> {
        let may_have_job = |member: &&Member| match version_of(member) {
            Some(version) => !self.is_replaced && self.versions.contains(version),
            None => member
                .profile
                .metadata
                .get("version")
                .is_some_and(|version| version.starts_with("cron ")),
        };
        let holders: Vec<_> =
            members.filter(|member| member.instance != own_instance).filter(may_have_job).collect();
        self.holders.extend(holders.iter().map(|member| member.instance));
        holders.into_iter().max_by_key(|member| version_of(member).is_some())
    }
}

/// Returns `false` for a member that may only be cut off.
fn is_accounted_for(member: &Member) -> bool {
    match member.state {
        MemberState::Live { .. } => true,
        MemberState::Ended { reason, .. } => matches!(reason, EndReason::Left | EndReason::Died),
        MemberState::Due => false,
    }
}
