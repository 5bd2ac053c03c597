//! Works out what an edit did to a crontab's jobs, by comparing the file with the stored origins.
//! There is no I/O here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordinator_node::__private::Origin;
use xxhash_rust::xxh3::xxh3_64;

use super::job::Job;
use super::pairing::{Evidence, Match, Profile, pair};

/// Guards against a cycle of successors.
const MAX_SUCCESSORS: usize = 32;

/// Precedes the path of a job that has left that file, but can't be retired with confidence. Older
/// versions preserve this when they rewrite the table, which they wouldn't do for a new field.
const LEFT: char = '-';

pub(super) type Origins = BTreeMap<String, Origin>;

/// What the origins say about a job.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Status {
    Unknown,
    Active,
    /// It was retired without a successor.
    Deleted,
    Replaced,
}

impl Status {
    pub(super) fn of(name: &str, origins: &Origins) -> Self {
        match origins.get(name) {
            None => Self::Unknown,
            Some(origin) if origin.successor.is_some() => Self::Replaced,
            Some(origin) if origin.retired.is_some() => Self::Deleted,
            Some(_) => Self::Active,
        }
    }
}

/// One version of a crontab.
#[derive(Default)]
pub(super) struct Version {
    /// A hash of the jobs' names.
    pub(super) id: String,
    path: String,
    pub(super) jobs: BTreeMap<String, Job>,
    /// The jobs that a reload on this member has renamed, by their new names.
    renames: BTreeMap<String, Predecessor>,
    /// The names in the version that this member loaded before.
    previous_names: BTreeSet<String>,
    /// The versions that this member loaded earlier, oldest first.
    earlier_ids: Vec<String>,
}

/// A job that another one appears to replace.
#[derive(Clone, Debug)]
pub(super) struct Predecessor {
    pub(super) name: String,
    /// The versions that are known to contain it.
    pub(super) versions: BTreeSet<String>,
    /// If false, it could also be a similar job in an unrelated crontab.
    pub(super) is_certain: bool,
}

impl Predecessor {
    fn certain(name: &str) -> Self {
        Self { name: name.to_owned(), versions: BTreeSet::new(), is_certain: true }
    }

    fn from_match(found: &Match<'_>) -> Self {
        Self {
            name: found.name.to_owned(),
            versions: BTreeSet::new(),
            is_certain: found.is_certain,
        }
    }
}

impl Version {
    /// Returns the version that follows this one.
    pub(super) fn reload(&self, path: &Path, jobs: Vec<Job>) -> Self {
        let jobs: BTreeMap<_, _> = jobs.into_iter().map(|job| (job.name.clone(), job)).collect();
        let names: Vec<_> = jobs.keys().map(String::as_str).collect();
        let deleted: Vec<_> = self
            .jobs
            .values()
            .filter(|job| !jobs.contains_key(&job.name))
            .map(Profile::from_job)
            .collect();
        let added: Vec<_> =
            jobs.values().filter(|job| !self.jobs.contains_key(&job.name)).collect();

        let mut renames = self.renames.clone();
        renames.retain(|name, _| jobs.contains_key(name));
        for (name, found) in pair(&added, &deleted) {
            let mut predecessor = Predecessor::from_match(&found);
            predecessor.versions.insert(self.id.clone());
            renames.insert(name, predecessor);
        }

        let mut earlier_ids = self.earlier_ids.clone();
        earlier_ids.retain(|id| *id != self.id);
        earlier_ids.push(self.id.clone());
        Self {
            id: hash(names.join("\n").as_bytes()),
            path: hash(path.as_os_str().as_encoded_bytes()),
            renames,
            previous_names: self.jobs.keys().cloned().collect(),
            earlier_ids,
            jobs,
        }
    }

    /// Returns the origin that describes `job` in this version alone.
    pub(super) fn origin(&self, job: &Job) -> Origin {
        let default_name = job.command.default_name();
        Origin {
            versions: vec![self.id.clone()],
            path: self.path.clone(),
            command: if default_name == job.name { None } else { Some(default_name) },
            line: job.lines[0],
            times: job.expression(),
            ..Origin::default()
        }
    }

    /// Returns the origin to assume for a job that only releases before 0.1.3 have run.
    pub(super) fn unrecorded_origin(&self, times: String) -> Origin {
        Origin { path: self.path.clone(), times, ..Origin::default() }
    }

    /// Returns the active jobs that other versions of this crontab have, but this one doesn't.
    ///
    /// Retiring a job silences its alerts, so another member's file must have the same path as well
    /// as a job in common. A file without jobs can only have the path in common.
    pub(super) fn deleted<'a>(&self, origins: &'a Origins) -> BTreeSet<&'a str> {
        let related = self.related_versions(origins);
        self.other_active_jobs(origins)
            .filter(|(_, origin)| {
                origin.versions.iter().any(|id| {
                    let is_related = related.contains(id) || self.jobs.is_empty();
                    let is_same_file = is_related && self.has_path_of(origin);
                    self.earlier_ids.contains(id) || is_same_file
                })
            })
            .map(|(name, _)| name)
            .collect()
    }

    /// Returns the predecessor of each job in `new` that has one. `in_use` holds the members' versions.
    pub(super) fn predecessors(
        &self,
        new: &[&Job],
        origins: &Origins,
        paused: &BTreeSet<String>,
        in_use: &BTreeSet<String>,
    ) -> BTreeMap<String, Predecessor> {
        let is_active = |name: &str| Status::of(name, origins) == Status::Active;
        // The job that a reload replaced may itself have been waiting for an earlier one.
        let renamed = |job: &Job| {
            self.renames.get(&job.name).filter(|predecessor| is_active(&predecessor.name))
        };
        let related = self.related_versions(origins);
        // The reload has already compared the jobs that this member had.
        let old_jobs: Vec<_> = self
            .other_active_jobs(origins)
            .filter(|(name, _)| !self.previous_names.contains(*name))
            .map(|(name, origin)| {
                let evidence = self.evidence(origin, &related, in_use);
                Profile::stored(name, origin, evidence, paused.contains(name))
            })
            .collect();
        let unmatched: Vec<_> = new.iter().copied().filter(|job| renamed(job).is_none()).collect();
        let matches = pair(&unmatched, &old_jobs);

        let name_by_successor: BTreeMap<_, _> = origins
            .iter()
            .filter_map(|(name, origin)| {
                let (successor, _) = origin.successor.as_ref()?;
                Some((successor, name))
            })
            .collect();
        let stored = |job: &Job| match (name_by_successor.get(&job.name), matches.get(&job.name)) {
            // This is a rollback, which leads to the job's successor.
            _ if origins.contains_key(&job.name) => Some(Predecessor::certain(&job.name)),
            // Another member is in the middle of starting this job.
            (Some(name), _) => Some(Predecessor::certain(name)),
            (None, found) => found.map(Predecessor::from_match),
        };

        new.iter()
            .filter_map(|job| {
                let first = renamed(job)
                    .cloned()
                    .or_else(|| self.latest(stored(job)?, origins))
                    .or_else(|| self.renames.get(&job.name).cloned())?;
                Some((job.name.clone(), self.latest(first, origins)?))
            })
            .collect()
    }

    /// Ends the guess for the jobs that this version could have replaced but didn't, once no member
    /// has them. A job that a later edit adds then has nothing to do with them.
    pub(super) fn mark_left(
        &self,
        origins: &mut Origins,
        predecessors: &BTreeMap<String, Predecessor>,
        in_use: &BTreeSet<String>,
    ) {
        let replaced: BTreeSet<_> =
            predecessors.values().map(|predecessor| &*predecessor.name).collect();
        let related = self.related_versions(origins);
        let left: Vec<_> = self
            .other_active_jobs(origins)
            .filter(|(name, origin)| {
                !replaced.contains(name)
                    && !origin.is_in(in_use)
                    && self.evidence(origin, &related, in_use) != Evidence::None
            })
            .map(|(name, _)| name.to_owned())
            .collect();
        for name in left {
            origins.entry(name).and_modify(|origin| origin.path.insert(0, LEFT));
        }
    }

    /// Follows a job's successors to the one that is current. Returns `None` if that is in this file.
    pub(super) fn latest(&self, mut job: Predecessor, origins: &Origins) -> Option<Predecessor> {
        for _ in 0..MAX_SUCCESSORS {
            let origin = origins.get(&job.name);
            let successor = origin
                .and_then(|origin| origin.successor.as_ref())
                .filter(|(name, _)| !self.jobs.contains_key(name));
            let Some((name, version)) = successor else {
                if let Some(origin) = origin {
                    job.versions.extend(origin.versions.iter().cloned());
                }
                break;
            };
            job.is_certain &= origin.is_some_and(|origin| origin.is_certain);
            job.name.clone_from(name);
            job.versions = BTreeSet::from([version.clone()]);
        }
        (!self.jobs.contains_key(&job.name)).then_some(job)
    }

    fn evidence(
        &self,
        origin: &Origin,
        related: &BTreeSet<&String>,
        in_use: &BTreeSet<String>,
    ) -> Evidence {
        if origin.path.starts_with(LEFT) && !origin.is_in(in_use) {
            Evidence::None
        } else if origin.versions.iter().any(|id| related.contains(id)) {
            Evidence::SharedJob
        } else if self.has_path_of(origin) {
            Evidence::SamePath
        } else {
            Evidence::None
        }
    }

    fn has_path_of(&self, origin: &Origin) -> bool {
        origin.path.trim_start_matches(LEFT) == self.path
    }

    /// Returns the versions that share a job with this one, or that this member has loaded.
    fn related_versions<'a>(&'a self, origins: &'a Origins) -> BTreeSet<&'a String> {
        self.jobs
            .keys()
            .filter_map(|name| origins.get(name))
            .flat_map(|origin| &origin.versions)
            .chain(&self.earlier_ids)
            .collect()
    }

    fn other_active_jobs<'a>(
        &self,
        origins: &'a Origins,
    ) -> impl Iterator<Item = (&'a str, &'a Origin)> {
        origins
            .iter()
            .map(|(name, origin)| (name.as_str(), origin))
            .filter(|(name, origin)| origin.retired.is_none() && !self.jobs.contains_key(*name))
    }
}

fn hash(bytes: &[u8]) -> String {
    format!("{:08x}", xxh3_64(bytes) >> 32)
}

#[cfg(test)]
mod tests;
