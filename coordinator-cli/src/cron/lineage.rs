//! Works out what an edit did to a crontab's jobs, by comparing the file with the stored origins.
//! There is no I/O here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use coordinator_node::__private::Origin;
use xxhash_rust::xxh3::xxh3_64;

use super::job::Job;

/// Guards against a cycle of successors.
const MAX_SUCCESSORS: usize = 32;

/// Versions up to 0.1.7 put this before the path of a job that left its file without being retired.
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

/// A job that another one replaces.
#[derive(Clone, Debug)]
pub(super) struct Predecessor {
    pub(super) name: String,
    /// The versions that are known to contain it.
    pub(super) versions: BTreeSet<String>,
}

impl Predecessor {
    fn named(name: &str) -> Self {
        Self { name: name.to_owned(), versions: BTreeSet::new() }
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
            .map(|job| (job.name.as_str(), job.origin()))
            .collect();
        let added: Vec<_> =
            jobs.values().filter(|job| !self.jobs.contains_key(&job.name)).collect();

        let mut renames = self.renames.clone();
        renames.retain(|name, _| jobs.contains_key(name));
        for (name, former) in pair(added, deleted) {
            let mut predecessor = Predecessor::named(former);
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
        Origin { versions: vec![self.id.clone()], path: self.path.clone(), ..job.origin() }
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

    /// Returns the predecessor of each job in `new` that has one.
    pub(super) fn predecessors(
        &self,
        new: &[&Job],
        origins: &Origins,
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
            .filter(|(_, origin)| {
                // A job that is named after its command is that command, whichever file has it.
                origin.command.is_none()
                    || self.has_path_of(origin)
                    || origin.versions.iter().any(|id| related.contains(id))
            })
            .map(|(name, origin)| (name, origin.clone()))
            .collect();
        let unmatched: Vec<_> = new.iter().copied().filter(|job| renamed(job).is_none()).collect();
        let matches = pair(unmatched, old_jobs);

        let name_by_successor: BTreeMap<_, _> = origins
            .iter()
            .filter_map(|(name, origin)| {
                let (successor, _) = origin.successor.as_ref()?;
                Some((successor, name))
            })
            .collect();
        let stored = |job: &Job| match (name_by_successor.get(&job.name), matches.get(&job.name)) {
            // This is a rollback, which leads to the job's successor.
            _ if origins.contains_key(&job.name) => Some(Predecessor::named(&job.name)),
            // Another member is in the middle of starting this job.
            (Some(name), _) => Some(Predecessor::named(name)),
            (None, found) => found.copied().map(Predecessor::named),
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
            job.name.clone_from(name);
            job.versions = BTreeSet::from([version.clone()]);
        }
        (!self.jobs.contains_key(&job.name)).then_some(job)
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

/// Returns the old name of each new job that has the command of an old one. Jobs that share a command
/// are paired in the order of their lines, and the last old one also precedes any further new ones.
fn pair<'a>(mut new: Vec<&Job>, mut old: Vec<(&'a str, Origin)>) -> BTreeMap<String, &'a str> {
    new.sort_by_key(|job| job.lines[0]);
    old.sort_by_key(|(_, origin)| origin.line);
    let mut names_by_command = BTreeMap::<_, VecDeque<_>>::new();
    for (name, origin) in old {
        let command = origin.command.unwrap_or_else(|| name.to_owned());
        names_by_command.entry(command).or_default().push_back(name);
    }
    new.into_iter()
        .filter_map(|job| {
            let names = names_by_command.get_mut(&job.command.fingerprint())?;
            let name = if names.len() > 1 { names.pop_front() } else { names.front().copied() };
            Some((job.name.clone(), name?))
        })
        .collect()
}

fn hash(bytes: &[u8]) -> String {
    format!("{:08x}", xxh3_64(bytes) >> 32)
}

#[cfg(test)]
mod tests;
