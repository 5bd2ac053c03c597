//! What a fleet's programs have done.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// One start of a program that holds an election, a lock or some shards.
#[derive(Debug, Clone)]
pub struct Run {
    /// The election or lock, or each shard as `KEYSPACE/NUMBER`.
    pub resources: Vec<String>,
    /// The fencing token, or 0 on etcd.
    pub token: u64,
    /// When the program started.
    pub started: Instant,
    /// When the program exited, if it has.
    pub ended: Option<Instant>,
}

/// Every program start so far, oldest first.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The programs that hold something.
    pub runs: Vec<Run>,
    /// The name and start time of each scheduled run.
    pub jobs: Vec<(String, Instant)>,
    /// The resources on which a program started while an earlier one was still running.
    pub overlaps: Vec<String>,
}

impl History {
    /// Fails if something had two holders, or a job ran twice. Every job is due only once.
    pub fn check(&self) -> Result<()> {
        if let Some(resource) = self.overlaps.first() {
            bail!("`{resource}` had two holders");
        }
        let mut seen = BTreeSet::new();
        if let Some((job, _)) = self.jobs.iter().find(|(job, _)| !seen.insert(job)) {
            bail!("job `{job}` ran twice");
        }
        Ok(())
    }

    /// Returns the program that holds a resource now.
    pub fn holder(&self, resource: &str) -> Option<&Run> {
        self.runs_of(resource).find(|run| run.ended.is_none())
    }

    /// Returns whether one program has held a resource ever since `time`.
    pub fn is_kept_since(&self, resource: &str, time: Instant) -> bool {
        self.holder(resource).is_some_and(|run| run.started <= time)
    }

    /// Returns how long a resource has had no holder since `time`, or `None` if it has none now.
    pub fn idle_since(&self, resource: &str, time: Instant) -> Option<Duration> {
        let (mut idle, mut covered) = (Duration::ZERO, time);
        for run in self.runs_of(resource) {
            idle += run.started.saturating_duration_since(covered);
            match run.ended {
                Some(ended) => covered = covered.max(ended),
                None => return Some(idle),
            }
        }
        None
    }

    /// Returns when a job started.
    pub fn start_of(&self, job: &str) -> Option<Instant> {
        let found = self.jobs.iter().find(|(name, _)| name == job);
        found.map(|(_, started)| *started)
    }

    fn runs_of(&self, resource: &str) -> impl Iterator<Item = &Run> {
        let holds = move |run: &&Run| run.resources.iter().any(|it| it == resource);
        self.runs.iter().filter(holds)
    }
}
