//! Keeps one worker running for each job, and applies reloads.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use coordinator_node::__private::{Problem, crontab_problem};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use super::bookkeeper;
use super::changes::Changes;
use super::crontab;
use super::departure::announce;
use super::job::Job;
use super::lineage::Version;
use super::options::Options;
use super::rollout::Rollout;
use super::worker::Worker;
use crate::exec::Supervisor;

/// The version that a member publishes while it starts no runs.
const NO_JOBS: &str = "none";

/// Runs the jobs until the node shuts down or the member retires, and their current runs have ended.
pub(super) async fn run(
    supervisor: &Supervisor,
    options: &Options,
    jobs: Vec<Job>,
    is_blank: bool,
    mut changes: Changes,
) -> Result<()> {
    let node = supervisor.node();
    let plural = if jobs.len() == 1 { "" } else { "s" };
    info!("{} loaded {} job{plural} from `{}`", node.id(), jobs.len(), options.file.display());
    let mut runner = Runner {
        supervisor,
        options,
        rollout: watch::Sender::new(Arc::default()),
        rejection: crontab_problem(node, "reload"),
        stops: BTreeMap::new(),
        workers: JoinSet::new(),
    };
    let mut bookkeeping = JoinSet::new();
    bookkeeping.spawn(bookkeeper::run(supervisor.clone(), runner.rollout.subscribe()));
    if is_blank {
        // A truncated file must not retire any jobs.
        announce(supervisor, NO_JOBS);
    } else {
        runner.replace_jobs(jobs);
    }

    let mut outcome = Ok(());
    loop {
        tokio::select! {
            biased;
            () = node.draining() => break,
            () = supervisor.retirement() => {
                for name in runner.stops.keys() {
                    runner.stop(name);
                }
                break;
            }
            () = supervisor.hangup() => runner.reload(),
            () = changes.next() => runner.reload(),
            // This only ends if it panics, and no edited job could start after that.
            Some(ended) = bookkeeping.join_next() => ended?,
            Some(ended) = runner.workers.join_next() => {
                let (name, result) = ended?;
                outcome = outcome.and(result);
                runner.restart(&name);
            }
        }
    }

    drop(bookkeeping);
    // No more runs start here, so a renamed job doesn't have to wait for this member to exit.
    announce(supervisor, NO_JOBS);
    while let Some(ended) = runner.workers.join_next().await {
        let (_, result) = ended?;
        outcome = outcome.and(result);
    }
    outcome
}

/// Returns whether an editor or a deploy may have truncated the file, and not written it yet.
pub(super) fn is_blank(jobs: &[Job], text: &str) -> bool {
    jobs.is_empty() && !text.contains('#')
}

struct Runner<'a> {
    supervisor: &'a Supervisor,
    options: &'a Options,
    /// The last valid file.
    rollout: watch::Sender<Arc<Rollout>>,
    /// Set while the latest reload has failed.
    rejection: Problem,
    /// A stop signal for each worker, including workers that are finishing their last run.
    stops: BTreeMap<String, watch::Sender<bool>>,
    /// Separate tasks, so that a burst of runs can't starve lease renewals.
    workers: JoinSet<(String, Result<()>)>,
}

impl Runner<'_> {
    fn reload(&mut self) {
        let message = self
            .try_reload()
            .err()
            .map(|error| format!("reload failed, so the current jobs stay in place: {error:#}"));
        self.rejection.set(message.as_deref());
        if let Some(message) = message {
            warn!("{message}");
        }
    }

    fn try_reload(&mut self) -> Result<()> {
        let file = self.options.file.display();
        // Reading a pipe again would block, or return nothing and delete every job.
        let is_special = self.options.file.metadata().is_ok_and(|metadata| !metadata.is_file());
        ensure!(!is_special, "`{file}` is not a regular file");
        let (jobs, text) = crontab::load(self.options, |message| warn!("{message}"))?;
        ensure!(
            !is_blank(&jobs, &text),
            "`{file}` is empty; to delete every job, leave a comment in it"
        );
        let summary = self.replace_jobs(jobs);
        info!("reloaded `{file}`: {summary}");
        Ok(())
    }

    /// Starts and stops workers to match `jobs`, and returns a summary of the changes.
    fn replace_jobs(&mut self, jobs: Vec<Job>) -> String {
        let previous = self.rollout.borrow().clone();
        let version = previous.version.reload(&self.options.file, jobs);
        // A file that still has every job is as stale as before, so this isn't a rollback.
        let is_outdated = previous.is_outdated
            && previous.version.jobs.keys().all(|name| version.jobs.contains_key(name));
        let rollout = self.begin_rollout(Arc::new(version), is_outdated);

        let old = &previous.version.jobs;
        let new = &rollout.version.jobs;
        let mut changed = 0;
        let mut deleted = 0;
        for (name, old_job) in old {
            match new.get(name) {
                Some(job) if job.is_equivalent(old_job) => continue,
                Some(_) => changed += 1,
                None => deleted += 1,
            }
            self.stop(name);
        }
        announce(self.supervisor, &rollout.version.id);
        for name in new.keys() {
            self.start(name);
        }
        let added = new.len() + deleted - old.len();
        format!("{added} added, {changed} changed, {deleted} deleted")
    }

    fn begin_rollout(&self, version: Arc<Version>, is_outdated: bool) -> Arc<Rollout> {
        let rollout = Arc::new(Rollout::new(version, is_outdated));
        self.rollout.send_replace(rollout.clone());
        rollout
    }

    /// Handles the end of a worker. If it wasn't stopped, another job has replaced its job (J7).
    fn restart(&mut self, name: &str) {
        let was_replaced = self.stops.remove(name).is_some_and(|stop| !*stop.borrow());
        let rollout = self.rollout.borrow().clone();
        if was_replaced && rollout.has_admitted(name) {
            // What the rollout has read from the store is out of date.
            let is_outdated = true;
            self.begin_rollout(rollout.version.clone(), is_outdated);
        }
        self.start(name);
    }

    fn stop(&self, name: &str) {
        if let Some(stop) = self.stops.get(name) {
            stop.send_replace(true);
        }
    }

    /// Starts a worker, unless the job was deleted or its previous worker is still finishing.
    fn start(&mut self, name: &str) {
        let rollout = self.rollout.borrow().clone();
        let Some(job) = rollout.version.jobs.get(name) else {
            return;
        };
        if self.stops.contains_key(name) {
            return;
        }
        let (sender, stop) = watch::channel(false);
        let worker = Worker {
            supervisor: self.supervisor.clone(),
            job: job.clone(),
            rollouts: self.rollout.subscribe(),
            stop,
        };
        let name = name.to_owned();
        self.stops.insert(name.clone(), sender);
        self.workers.spawn(async move { (name, worker.run().await) });
    }
}
