//! Keeps one worker running for each job, and applies reloads.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use super::changes::Changes;
use super::crontab;
use super::job::Job;
use super::options::Options;
use super::pauses::Pauses;
use super::worker::Worker;
use crate::exec::Supervisor;

/// Runs the jobs until the node shuts down or the member retires, and their current runs have ended.
pub(super) async fn run(
    supervisor: &Supervisor,
    options: &Options,
    jobs: Vec<Job>,
    mut changes: Changes,
) -> Result<()> {
    let node = supervisor.node();
    let plural = if jobs.len() == 1 { "" } else { "s" };
    info!(
        "{} loaded {} job{plural} from `{}`",
        node.id(),
        jobs.len(),
        options.file.display()
    );
    let mut runner = Runner {
        supervisor,
        options,
        jobs: BTreeMap::new(),
        predecessors: BTreeMap::new(),
        pauses: Arc::default(),
        stops: BTreeMap::new(),
        workers: JoinSet::new(),
    };
    runner.replace_jobs(jobs);
    let mut outcome = Ok(());
    loop {
        tokio::select! {
            biased;
            () = node.draining() => break,
            () = supervisor.retirement() => {
                info!("starting no more runs, and exiting once the current ones have finished");
                runner.stops.keys().for_each(|name| runner.stop(name));
                break;
            }
            () = supervisor.hangup() => runner.reload(),
            () = changes.next() => runner.reload(),
            Some(ended) = runner.workers.join_next() => {
                let (name, result) = ended?;
                outcome = outcome.and(result);
                runner.stops.remove(&name);
                runner.start(&name);
            }
        }
    }
    while let Some(ended) = runner.workers.join_next().await {
        outcome = outcome.and(ended?.1);
    }
    outcome
}

struct Runner<'a> {
    supervisor: &'a Supervisor,
    options: &'a Options,
    /// The jobs in the last valid file, by name.
    jobs: BTreeMap<String, Job>,
    /// The previous name of each job that a reload appears to have renamed.
    predecessors: BTreeMap<String, String>,
    pauses: Arc<Pauses>,
    /// A stop signal for each worker, including workers that are finishing their last run.
    stops: BTreeMap<String, watch::Sender<bool>>,
    /// Separate tasks, so that a burst of runs can't starve lease renewals.
    workers: JoinSet<(String, Result<()>)>,
}

impl Runner<'_> {
    fn reload(&mut self) {
        if let Err(error) = self.try_reload() {
            warn!("reload failed, so the current jobs stay in place: {error:#}");
        }
    }

    fn try_reload(&mut self) -> Result<()> {
        let file = self.options.file.display();
        // Reading a pipe again would block, or return nothing and delete every job.
        let is_special = self.options.file.metadata().is_ok_and(|it| !it.is_file());
        ensure!(!is_special, "`{file}` is not a regular file");
        let (jobs, text) = crontab::load(self.options, |message| warn!("{message}"))?;
        // An editor or a deploy may have truncated the file, and not written it yet.
        ensure!(
            !jobs.is_empty() || text.contains('#'),
            "`{file}` is empty; to delete every job, leave a comment in it"
        );
        let summary = self.replace_jobs(jobs);
        info!("reloaded `{file}`: {summary}");
        Ok(())
    }

    /// Starts and stops workers to match `jobs`, and returns a summary of the changes.
    fn replace_jobs(&mut self, jobs: Vec<Job>) -> String {
        let jobs = jobs.into_iter().map(|job| (job.name.clone(), job));
        let mut old = std::mem::replace(&mut self.jobs, jobs.collect());
        self.pauses = Arc::new(Pauses::new(self.jobs.keys().cloned().collect()));
        let (mut added, mut changed) = (Vec::new(), 0);
        for (name, job) in &self.jobs {
            match old.remove(name) {
                None => added.push(name.clone()),
                Some(previous) if previous.is_equivalent(job) => {}
                Some(_) => {
                    changed += 1;
                    self.stop(name);
                }
            }
        }
        for name in old.keys() {
            self.stop(name);
            self.predecessors.remove(name);
            warn!(
                "job `{name}` is no longer in the file, but stays listed; once every member has \
                 reloaded, run `coordinator schedule remove {name}`"
            );
        }
        let deleted: Vec<_> = old.values().map(|job| (job.command.label(), job)).collect();
        for name in &added {
            if let Some(previous) = predecessor(&self.jobs[name], &deleted) {
                self.predecessors
                    .insert(name.clone(), previous.name.clone());
            }
            self.start(name);
        }
        format!(
            "{} added, {changed} changed, {} deleted",
            added.len(),
            old.len()
        )
    }

    fn stop(&self, name: &str) {
        if let Some(stop) = self.stops.get(name) {
            stop.send_replace(true);
        }
    }

    /// Starts a worker, unless the job was deleted or its previous worker is still finishing.
    fn start(&mut self, name: &str) {
        let (Some(job), None) = (self.jobs.get(name), self.stops.get(name)) else {
            return;
        };
        let (sender, stop) = watch::channel(false);
        let worker = Worker {
            supervisor: self.supervisor.clone(),
            job: job.clone(),
            predecessor: self.predecessors.remove(name).into(),
            pauses: self.pauses.clone(),
            stop,
        };
        let name = name.to_owned();
        self.stops.insert(name.clone(), sender);
        self.workers
            .spawn(async move { (name, worker.run().await) });
    }
}

/// Guesses which deleted job was edited to produce `job`. A wrong guess can only delay a run, or
/// start the job paused with a warning.
fn predecessor<'a>(job: &Job, deleted: &[(String, &'a Job)]) -> Option<&'a Job> {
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
