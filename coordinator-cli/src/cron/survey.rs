//! What the store said when a version of the crontab was loaded, and the changes that this version
//! makes to the origins (J7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use coordinator_node::__private::{Crontabs, Origin};
use jiff::Timestamp;

use super::job::Job;
use super::lineage::{Origins, Predecessor, Status, Version};
use super::rollout::Rollout;

/// How many versions an origin remembers, apart from those that members still have.
const KEPT_VERSIONS: usize = 2;

pub(super) struct Survey {
    version: Arc<Version>,
    is_outdated: bool,
    pub(super) origins: Origins,
    pub(super) predecessors: BTreeMap<String, Predecessor>,
}

impl Survey {
    pub(super) async fn read(store: &Crontabs, rollout: &Rollout) -> Result<Self> {
        let (listed, origins) = store.read().await?;
        let version = rollout.version.clone();
        let is_outdated = rollout.is_outdated;
        let is_new = |job: &&Job| match Status::of(&job.name, &origins) {
            // An outdated member may have listed a job again after its origin was deleted.
            Status::Unknown => is_outdated || !listed.contains(&job.name),
            Status::Active => false,
            Status::Deleted | Status::Replaced => true,
        };
        let new: Vec<_> = version.jobs.values().filter(is_new).collect();
        Ok(Self {
            predecessors: version.predecessors(&new, &origins),
            version,
            is_outdated,
            origins,
        })
    }

    pub(super) fn status(&self, name: &str) -> Status {
        Status::of(name, &self.origins)
    }

    pub(super) fn retired(&self, name: &str) -> Option<Timestamp> {
        self.origins.get(name)?.retired
    }

    /// Returns the jobs that have no predecessor.
    pub(super) fn independent(&self) -> impl Iterator<Item = &Job> {
        self.version.jobs.values().filter(|job| !self.predecessors.contains_key(&job.name))
    }

    /// Records that this version has its jobs. Those with a predecessor don't become active yet.
    pub(super) fn register(&self, origins: &mut Origins, in_use: &BTreeSet<String>) {
        for job in self.independent() {
            self.record(job, origins, in_use);
        }
        for name in self.predecessors.keys() {
            if let Some(origin) = origins.get_mut(name) {
                self.add_version(origin, in_use);
            }
        }
    }

    /// Records whether a retired job only returns because the members with its successor are gone.
    pub(super) fn mark_fallback(&self, name: &str, predecessor: &str, origins: &mut Origins) {
        if let Some(origin) = origins.get_mut(name).filter(|origin| origin.retired.is_some()) {
            origin.is_fallback = self.is_outdated
                && self.status(name) == Status::Replaced
                && self.origins.get(predecessor).is_none_or(|other| !other.is_fallback);
        }
    }

    /// Records a job as the successor. Returns the winner if a job in yet another version of the
    /// file was first.
    pub(super) fn claim(
        &self,
        name: &str,
        predecessor: &Predecessor,
        now: Timestamp,
        origins: &mut Origins,
    ) -> Option<Predecessor> {
        let winner = self
            .version
            .latest(predecessor.clone(), origins)
            .filter(|latest| latest.name != predecessor.name);
        if winner.is_none() {
            let origin = origins.entry(predecessor.name.clone()).or_default();
            origin.retired.get_or_insert(now);
            origin.successor.get_or_insert((name.to_owned(), self.version.id.clone()));
            // Without this, a 0.1.7 member that has the old job would start it again after an hour.
            origin.is_certain = true;
        }
        winner
    }

    /// Records that a job with a predecessor has started. Returns the first member's time.
    pub(super) fn activate(
        &self,
        name: &str,
        starts_after: Timestamp,
        origins: &mut Origins,
        in_use: &BTreeSet<String>,
    ) -> Option<Timestamp> {
        let is_first = Status::of(name, origins) != Status::Active;
        let origin = self.record(&self.version.jobs[name], origins, in_use);
        if is_first {
            origin.starts_after = Some(starts_after);
        }
        origin.starts_after
    }

    fn record<'a>(
        &self,
        job: &Job,
        origins: &'a mut Origins,
        in_use: &BTreeSet<String>,
    ) -> &'a mut Origin {
        let origin = origins.entry(job.name.clone()).or_default();
        // Don't undo a replacement that this member hasn't seen. The job then stops before it runs.
        if origin.successor.is_none() || origin.retired <= self.retired(&job.name) {
            self.add_version(origin, in_use);
            *origin = Origin {
                versions: std::mem::take(&mut origin.versions),
                is_fallback: origin.is_fallback,
                starts_after: origin.starts_after,
                ..self.version.origin(job)
            };
        }
        origin
    }

    fn add_version(&self, origin: &mut Origin, in_use: &BTreeSet<String>) {
        let versions = &mut origin.versions;
        if !versions.contains(&self.version.id) {
            let recent = versions.split_off(versions.len().saturating_sub(KEPT_VERSIONS));
            versions.retain(|id| in_use.contains(id));
            versions.extend(recent);
            versions.push(self.version.id.clone());
        }
    }
}
