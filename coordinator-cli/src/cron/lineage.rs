//! Works out what an edit did to a crontab's jobs, by comparing the file with the stored origins.
//! There is no I/O here.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordinator_node::__private::Origin;
use xxhash_rust::xxh3::xxh3_64;

use super::command::label_of;
use super::job::Job;

/// Guards against a cycle of successors.
const MAX_SUCCESSORS: usize = 32;

pub(super) type Origins = BTreeMap<String, Origin>;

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
    previous: BTreeSet<String>,
    /// The versions that this member loaded earlier, oldest first.
    earlier: Vec<String>,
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

impl Version {
    /// Returns the version that follows this one.
    pub(super) fn reload(&self, path: &Path, jobs: Vec<Job>) -> Self {
        let jobs: BTreeMap<_, _> = jobs.into_iter().map(|it| (it.name.clone(), it)).collect();
        let names: Vec<_> = jobs.keys().map(String::as_str).collect();
        let deleted = self.jobs.values().filter(|it| !jobs.contains_key(&it.name));
        let deleted: Vec<_> = deleted.map(|job| (job.command.label(), job)).collect();
        let renames = jobs.values().filter_map(|job| {
            let name = &job.name;
            if self.jobs.contains_key(name) {
                return Some((name.clone(), self.renames.get(name)?.clone()));
            }
            let predecessor = Predecessor {
                name: edited(job, &deleted)?.name.clone(),
                versions: [self.id.clone()].into(),
                is_certain: true,
            };
            Some((name.clone(), predecessor))
        });
        let mut earlier = self.earlier.clone();
        earlier.retain(|id| *id != self.id);
        earlier.push(self.id.clone());
        Self {
            id: hash(names.join("\n").as_bytes()),
            path: hash(path.as_os_str().as_encoded_bytes()),
            renames: renames.collect(),
            previous: self.jobs.keys().cloned().collect(),
            earlier,
            jobs,
        }
    }

    /// Returns the origin that describes `job` in this version alone.
    pub(super) fn origin(&self, job: &Job) -> Origin {
        Origin {
            versions: vec![self.id.clone()],
            path: self.path.clone(),
            command: Some(job.command.default_name()).filter(|it| *it != job.name),
            times: job.expression(),
            ..Origin::default()
        }
    }

    /// Returns the origin to assume for a job that only releases before 0.1.3 have run.
    pub(super) fn unrecorded_origin(&self, times: String) -> Origin {
        Origin {
            path: self.path.clone(),
            times,
            ..Origin::default()
        }
    }

    /// Returns the active jobs that other versions of this crontab have, but this one doesn't. Two
    /// files count as versions of one crontab if they share a job, or if this member has loaded both.
    pub(super) fn deleted<'a>(&self, origins: &'a Origins) -> BTreeSet<&'a str> {
        let shared = self.jobs.keys().filter_map(|name| origins.get(name));
        let related = shared.flat_map(|it| &it.versions).chain(&self.earlier);
        let related: BTreeSet<_> = related.collect();
        let deleted = self.others(origins);
        let deleted = deleted.filter(|(_, it)| it.versions.iter().any(|id| related.contains(id)));
        deleted.map(|(name, _)| name).collect()
    }

    /// Returns the predecessor of each job in `new` that has one.
    pub(super) fn predecessors(
        &self,
        new: &[&Job],
        origins: &Origins,
    ) -> BTreeMap<String, Predecessor> {
        let deleted = self.deleted(origins);
        let is_active = |name: &str| origins.get(name).is_some_and(|it| it.retired.is_none());
        let (mut by_command, mut similar) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for (name, origin) in self.others(origins) {
            if deleted.contains(name) || origin.path == self.path {
                by_command.extend(origin.command.as_deref().map(|command| (command, name)));
                if origin.command.is_none() {
                    let key = (label_of(name).map(str::to_owned), origin.times.clone());
                    similar.entry(key).or_default().push(name);
                }
            }
        }
        let claims = origins.iter();
        let claims = claims.filter_map(|(name, it)| Some((&it.successor.as_ref()?.0, name)));
        let claimed: BTreeMap<_, _> = claims.collect();
        let mut guess = |job: &Job| {
            let command = job.command.default_name();
            let (name, is_certain) = if origins.contains_key(&job.name) {
                // This is a rollback, which leads to the job's successor.
                (job.name.clone(), false)
            } else if let Some(claimed) = claimed.get(&job.name) {
                // Another member is in the middle of starting this job.
                ((*claimed).clone(), true)
            } else if command != job.name {
                (is_active(&command).then_some(command)?, true)
            } else if let Some(named) = by_command.get(&*command) {
                ((*named).to_owned(), false)
            } else {
                // If several lines were edited alike, pair them off.
                let names = similar.get_mut(&(Some(job.command.label()), job.expression()))?;
                names.rotate_left(1);
                ((*names.last()?).to_owned(), false)
            };
            // Two jobs that were in one file together are different jobs.
            let were_together = self.previous.contains(&name) && self.previous.contains(&job.name);
            (name == job.name || !were_together).then(|| Predecessor {
                name,
                versions: BTreeSet::new(),
                is_certain,
            })
        };
        let found = new.iter().filter_map(|job| {
            // The job that a reload replaced may itself have been waiting for an earlier one.
            let renamed = self.renames.get(&job.name).cloned();
            let first = (renamed.clone().filter(|it| is_active(&it.name)))
                .or_else(|| self.latest(guess(job)?, origins))
                .or(renamed)?;
            Some((job.name.clone(), self.latest(first, origins)?))
        });
        found.collect()
    }

    /// Follows a job's successors to the one that is current. Returns `None` if that is in this file.
    pub(super) fn latest(&self, mut job: Predecessor, origins: &Origins) -> Option<Predecessor> {
        for _ in 0..MAX_SUCCESSORS {
            let origin = origins.get(&job.name);
            let successor = origin.and_then(|it| it.successor.as_ref());
            let successor = successor.filter(|(name, _)| !self.jobs.contains_key(name));
            let Some((name, version)) = successor else {
                (job.versions).extend(origin.into_iter().flat_map(|it| it.versions.clone()));
                break;
            };
            (job.name, job.versions) = (name.clone(), [version.clone()].into());
        }
        (!self.jobs.contains_key(&job.name)).then_some(job)
    }

    fn others<'a>(&self, origins: &'a Origins) -> impl Iterator<Item = (&'a str, &'a Origin)> {
        let all = origins.iter().map(|(name, it)| (name.as_str(), it));
        all.filter(|(name, it)| it.retired.is_none() && !self.jobs.contains_key(*name))
    }
}

/// Guesses which deleted job was edited to produce `job`.
fn edited<'a>(job: &Job, deleted: &[(String, &'a Job)]) -> Option<&'a Job> {
    let label = job.command.label();
    let candidates = deleted.iter().filter(|(old_label, old)| {
        *old_label == label || old.lines == job.lines && old.times == job.times
    });
    candidates.map(|(_, old)| *old).max_by_key(|old| {
        let distance = old.lines[0].abs_diff(job.lines[0]);
        (
            old.command == job.command,
            old.times == job.times,
            Reverse(distance),
        )
    })
}

fn hash(bytes: &[u8]) -> String {
    format!("{:08x}", xxh3_64(bytes) >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cron::crontab::jobs_in;

    fn load(previous: &Version, text: &str) -> Version {
        previous.reload(Path::new("crontab"), jobs_in(text))
    }

    fn origins_of(version: &Version) -> Origins {
        let jobs = version.jobs.values();
        jobs.map(|job| (job.name.clone(), version.origin(job)))
            .collect()
    }

    fn predecessors(version: &Version, origins: &Origins) -> Vec<String> {
        let new = version
            .jobs
            .values()
            .filter(|it| !origins.contains_key(&it.name));
        let found = version.predecessors(&new.collect::<Vec<_>>(), origins);
        found.into_values().map(|it| it.name).collect()
    }

    fn only_name(version: &Version) -> String {
        version.jobs.keys().next().unwrap().clone()
    }

    /// J7.
    #[test]
    fn a_member_that_starts_during_the_switch_finds_the_predecessor() {
        let [old, new] = ["@daily a 1", "@daily a 2"].map(|it| load(&Version::default(), it));
        let mut origins = origins_of(&old);
        let origin = origins.get_mut(&only_name(&old)).unwrap();
        origin.retired = Some(jiff::Timestamp::UNIX_EPOCH);
        origin.successor = Some((only_name(&new), new.id.clone()));
        assert_eq!(predecessors(&new, &origins), [only_name(&old)]);
    }

    #[test]
    fn a_second_edit_waits_for_the_job_that_the_first_one_was_waiting_for() {
        let first = load(&Version::default(), "@daily a 1");
        let third = load(&load(&first, "@daily a 2"), "@daily a 3");
        assert_eq!(
            predecessors(&third, &origins_of(&first)),
            [only_name(&first)]
        );
    }

    #[test]
    fn jobs_that_shared_a_file_or_have_different_names_do_not_replace_each_other() {
        let first = load(&Version::default(), "@daily a 1");
        let third = load(&load(&first, "@daily a 1\n@daily a 2"), "@daily a 2");
        assert_eq!(predecessors(&third, &origins_of(&first)), [""; 0]);

        let named = |name| format!("# coordinator: name={name}\n@daily a");
        let [one, two] = ["one", "two"].map(|it| load(&Version::default(), &named(it)));
        assert_eq!(predecessors(&two, &origins_of(&one)), [""; 0]);
    }
}
