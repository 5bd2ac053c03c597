//! Brings one version of the crontab into effect across the fleet (J7). A renamed job starts once
//! its predecessor has left every member, and a deleted job is then marked as retired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::Result;
use coordinator_node::__private::{Crontabs, Origin, crontabs};
use coordinator_node::{Members, ScheduleReport};
use jiff::Timestamp;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::command::label_of;
use super::departure::{Departure, Progress, version_of};
use super::job::Job;
use super::lineage::{Origins, Predecessor, Version};
use super::{dropped_retry, pauses};
use crate::exec::Supervisor;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(1);
/// Two files that are in use together for longer than this are taken to be different crontabs.
const MAX_ROLLOUT: Duration = Duration::from_hours(1);
/// How many versions an origin remembers, apart from those that members still have.
const KEPT_VERSIONS: usize = 2;

pub(super) struct Rollout {
    supervisor: Supervisor,
    store: Crontabs,
    pub(super) version: Arc<Version>,
    loaded_at: Instant,
    /// Whether another version of the file has replaced a job since this member loaded it.
    pub(super) is_outdated: bool,
    /// Shared by all of the jobs, so that they cost a few reads together.
    survey: OnceCell<Survey>,
    /// Keeps the jobs' requests from conflicting, and from crowding out renewals.
    turn: Mutex<()>,
    admitted: std::sync::Mutex<BTreeSet<String>>,
}

/// The stored state when the version was loaded.
struct Survey {
    origins: Origins,
    predecessors: BTreeMap<String, Predecessor>,
    pauses: Vec<(String, bool)>,
}

impl Rollout {
    pub(super) fn new(supervisor: &Supervisor, version: Arc<Version>, is_outdated: bool) -> Self {
        Self {
            supervisor: supervisor.clone(),
            store: crontabs(supervisor.node()),
            version,
            loaded_at: Instant::now(),
            is_outdated,
            survey: OnceCell::new(),
            turn: Mutex::new(()),
            admitted: std::sync::Mutex::default(),
        }
    }

    /// Waits until `job` may start. Returns the last due time that belongs to its predecessor, if it
    /// has ever had one.
    pub(super) async fn admit(&self, job: &Job) -> Result<Option<Timestamp>> {
        let starts_after = self.wait_for_turn(job).await?;
        let mut admitted = self.admitted.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.insert(job.name.clone());
        Ok(starts_after)
    }

    pub(super) fn has_admitted(&self, name: &str) -> bool {
        let admitted = self.admitted.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.contains(name)
    }

    async fn wait_for_turn(&self, job: &Job) -> Result<Option<Timestamp>> {
        let survey = self.survey().await?;
        let Some(mut predecessor) = survey.predecessors.get(&job.name).cloned() else {
            let origin = survey.origins.get(&job.name);
            if origin.is_some_and(|it| it.successor.is_some()) {
                // The file has both this job and its successor, so they are separate jobs now.
                let (_turn, in_use) = (self.turn.lock().await, self.versions_in_use());
                let record = |origins: &mut Origins| _ = self.record(job, origins, &in_use);
                self.store.edit(record).await?;
            }
            pauses::inherit(&self.store, job, &survey.pauses).await?;
            return Ok(origin.and_then(|it| it.starts_after));
        };
        let mut has_claimed = false;
        loop {
            let Progress::Gone(report) = self.wait_for(job, &predecessor).await? else {
                let _turn = self.turn.lock().await;
                let loaded_at = self.store.now().await? - self.loaded_at.elapsed();
                return self.activate(job, loaded_at).await;
            };
            // A member that was cut off may have started a run before the claim, so look once more.
            if has_claimed {
                return self.take_over(job, &predecessor, report.as_deref()).await;
            }
            match self
                .claim(job, &predecessor, &Progress::Gone(report))
                .await?
            {
                Some(winner) => predecessor = winner,
                None => has_claimed = true,
            }
        }
    }

    /// Stores the jobs' origins, and retires the deleted jobs. Jobs don't wait for this, because a
    /// quarantined store may refuse the writes.
    pub(super) async fn keep_records(&self) {
        let mut delay = POLL_INTERVAL;
        while let Err(error) = self.try_keep_records().await {
            debug!("cannot record the crontab's jobs: {error:#}");
            sleep(delay).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
        }
    }

    async fn survey(&self) -> Result<&Survey> {
        let read = async || {
            let ((listed, mut origins), mut pauses) =
                tokio::try_join!(self.store.read(), self.store.recent_pauses())?;
            let jobs = &self.version.jobs;
            pauses.retain(|(name, _)| !jobs.contains_key(name));
            let is_new = |job: &&Job| match origins.get(&job.name) {
                Some(origin) => origin.retired.is_some(),
                None if job.was_misnamed => true,
                None => !listed.contains(&job.name),
            };
            let new: Vec<_> = jobs.values().filter(is_new).collect();
            let labels: BTreeSet<_> = new.iter().map(|job| job.command.label()).collect();
            for name in listed.iter().filter(|name| !jobs.contains_key(*name)) {
                if !origins.contains_key(name)
                    && label_of(name).is_some_and(|label| labels.contains(label))
                    && let Some(report) = self.store.report(name).await?
                {
                    let origin = self.version.unrecorded_origin(report.state.cron);
                    origins.insert(name.clone(), origin);
                }
            }
            let paused = pauses.iter().filter(|(_, is_paused)| *is_paused);
            let paused = paused.map(|(name, _)| name.as_str()).collect();
            Ok(Survey {
                predecessors: self.version.predecessors(&new, &origins, &paused),
                origins,
                pauses,
            })
        };
        self.survey.get_or_try_init(read).await
    }

    /// Waits until the predecessor is gone, or turns out to be an unrelated job.
    async fn wait_for(&self, job: &Job, predecessor: &Predecessor) -> Result<Progress> {
        let (name, old) = (&job.name, &predecessor.name);
        let retired = (self.survey().await?.origins.get(name)).and_then(|it| it.retired);
        let departure = Departure::new(old.clone(), predecessor.versions.clone());
        let mut departure = departure.for_successor(retired);
        let (mut has_warned, mut has_logged) = (false, false);
        let mut members = self.supervisor.node().members();
        loop {
            let progress = {
                let _turn = self.turn.lock().await;
                departure.check(&self.supervisor).await?
            };
            match &progress {
                Progress::Gone(_) => return Ok(progress),
                Progress::HeldBy(member) => {
                    if !predecessor.is_certain && self.loaded_at.elapsed() > MAX_ROLLOUT {
                        warn!("starting job `{name}`, although {member} still has `{old}`");
                        return Ok(progress);
                    }
                    let is_first = !std::mem::replace(&mut has_warned, true);
                    if is_first && retired.is_some() {
                        warn!(
                            "job `{name}` was replaced by `{old}`, which {member} has; update this \
                             member's crontab, or finish the rollback on the other members"
                        );
                    } else if is_first {
                        warn!(
                            "job `{name}` appears to replace `{old}`, and starts once {member} and \
                             the other members have this crontab too; if the jobs are unrelated, \
                             name the new one or use a separate --group"
                        );
                    }
                }
                Progress::Ending if std::mem::replace(&mut has_logged, true) => {}
                Progress::Ending => {
                    info!(
                        "job `{name}` replaces `{old}`; waiting for any run of that job to finish"
                    );
                }
            }
            self.pause(&mut members, matches!(progress, Progress::Ending))
                .await;
        }
    }

    /// Waits until a departure may have progressed. The end of a run sends no notification.
    async fn pause(&self, members: &mut Members, is_ending: bool) {
        if is_ending || timeout(self.supervisor.ttl(), members.changed()).await == Ok(false) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Records `job` as the successor. Returns the winner if a job in yet another version of the file
    /// was first.
    async fn claim(
        &self,
        job: &Job,
        predecessor: &Predecessor,
        progress: &Progress,
    ) -> Result<Option<Predecessor>> {
        let _turn = self.turn.lock().await;
        // Store this first, so that a member that sees the claim knows that it can take the job back.
        let known = &self.survey().await?.origins;
        if let Some(own) = known.get(&job.name) {
            let is_fallback = self.is_outdated
                && own.successor.is_some()
                && known
                    .get(&predecessor.name)
                    .is_none_or(|it| !it.is_fallback);
            let mark = |origins: &mut Origins| {
                let origin = origins.get_mut(&job.name).filter(|it| it.retired.is_some());
                origin.map(|it| it.is_fallback = is_fallback)
            };
            self.store.edit(mark).await?;
        }
        let now = self.store.now().await?;
        let claim = self.store.edit(|origins| {
            let latest = self.version.latest(predecessor.clone(), origins);
            let winner = latest.filter(|it| it.name != predecessor.name);
            let origin = origins.entry(predecessor.name.clone()).or_default();
            if winner.is_none() {
                origin.retired.get_or_insert(now);
                (origin.successor).get_or_insert((job.name.clone(), self.version.id.clone()));
                origin.is_certain |= predecessor.is_certain;
            }
            winner
        });
        let winner = claim.await?;
        dropped_retry::report(&self.supervisor, progress, now).await;
        Ok(winner)
    }

    /// Continues where the predecessor ended, and returns the last due time that belongs to it.
    async fn take_over(
        &self,
        job: &Job,
        predecessor: &Predecessor,
        report: Option<&ScheduleReport>,
    ) -> Result<Option<Timestamp>> {
        let _turn = self.turn.lock().await;
        let (now, origin) = tokio::try_join!(self.store.now(), self.store.origin(&job.name))?;
        let retired = origin.map(|it| it.retired);
        // If the job is already active, another member has done this.
        if retired != Some(None)
            && report.is_some_and(|it| it.paused)
            && self
                .store
                .inherit_pause(&job.name, &predecessor.name)
                .await?
        {
            pauses::announce(&job.name, &predecessor.name);
        } else if retired.flatten().is_some()
            && (self.store.report(&job.name).await?).is_some_and(|it| it.paused)
        {
            let name = &job.name;
            warn!(
                "job `{name}` is back, and is still paused; to start it, run `coordinator schedule \
                 resume {name}`"
            );
        }
        // A run that the predecessor missed is only caught up if it is due in both versions (J5).
        let state = report.map(|it| &it.state).filter(|state| {
            state.cron == job.expression() && state.time_zone == job.settings.time_zone
        });
        let missed = state.and_then(|it| it.next);
        let handled = missed.map_or(now, |due| due - Duration::from_secs(1));
        let starts_after = handled.clamp(now - MAX_ROLLOUT, now);
        self.activate(job, starts_after).await
    }

    /// Records that a job with a predecessor has started. The first member's time applies.
    async fn activate(&self, job: &Job, starts_after: Timestamp) -> Result<Option<Timestamp>> {
        let in_use = self.versions_in_use();
        let edit = self.store.edit(|origins| {
            let is_new = origins.get(&job.name).is_none_or(|it| it.retired.is_some());
            let origin = self.record(job, origins, &in_use);
            if is_new {
                origin.starts_after = Some(starts_after);
            }
            origin.starts_after
        });
        Ok(edit.await?)
    }

    fn record<'a>(
        &self,
        job: &Job,
        origins: &'a mut Origins,
        in_use: &BTreeSet<String>,
    ) -> &'a mut Origin {
        let (origin, mut new) = (
            origins.entry(job.name.clone()).or_default(),
            self.version.origin(job),
        );
        // Don't undo a replacement that this member hasn't seen. The job then stops before it runs.
        let known = self.survey.get().and_then(|it| it.origins.get(&job.name));
        if origin.successor.is_some() && origin.retired > known.and_then(|it| it.retired) {
            return origin;
        }
        new.is_fallback = origin.is_fallback;
        let mut versions = std::mem::take(&mut origin.versions);
        if !versions.contains(&self.version.id) {
            let recent = versions.split_off(versions.len().saturating_sub(KEPT_VERSIONS));
            versions.retain(|id| in_use.contains(id));
            versions.extend(recent.into_iter().chain(new.versions));
        }
        (new.versions, new.starts_after) = (versions, origin.starts_after);
        *origin = new;
        origin
    }

    fn versions_in_use(&self) -> BTreeSet<String> {
        let members = self.supervisor.node().members().current();
        members.iter().filter_map(version_of).cloned().collect()
    }

    async fn try_keep_records(&self) -> Result<()> {
        let (survey, in_use) = (self.survey().await?, self.versions_in_use());
        let register = self.store.edit(|origins| {
            let jobs = self.version.jobs.values();
            for job in jobs.filter(|job| !survey.predecessors.contains_key(&job.name)) {
                self.record(job, origins, &in_use);
            }
        });
        register.await?;
        let mut deleted = self.version.deleted(&survey.origins);
        // Their successors retire these, so that a member that starts meanwhile finds the link.
        for predecessor in survey.predecessors.values() {
            deleted.remove(&*predecessor.name);
        }
        let deleted = deleted.into_iter();
        let versions = |name: &str| survey.origins[name].versions.iter().cloned().collect();
        let mut left: Vec<_> = deleted
            .map(|it| Departure::new(it.into(), versions(it)))
            .collect();
        let mut members = self.supervisor.node().members();
        while !left.is_empty() {
            let (mut gone, mut is_ending) = (Vec::new(), false);
            for mut departure in std::mem::take(&mut left) {
                match departure.check(&self.supervisor).await? {
                    progress @ Progress::Gone(_) => gone.push((departure.name, progress)),
                    Progress::HeldBy(_) if self.loaded_at.elapsed() > MAX_ROLLOUT => {}
                    Progress::HeldBy(_) => left.push(departure),
                    Progress::Ending => {
                        is_ending = true;
                        left.push(departure);
                    }
                }
            }
            if !gone.is_empty() {
                self.retire(&gone).await?;
            }
            self.pause(&mut members, is_ending).await;
        }
        Ok(())
    }

    async fn retire(&self, gone: &[(String, Progress)]) -> Result<()> {
        let now = self.store.now().await?;
        let edit = self.store.edit(|origins| {
            for (name, _) in gone {
                if let Some(origin) = origins.get_mut(name) {
                    origin.retired.get_or_insert(now);
                }
            }
        });
        edit.await?;
        for (name, progress) in gone {
            dropped_retry::report(&self.supervisor, progress, now).await;
            info!(
                "job `{name}` has left every member's crontab; to delete its history, run \
                 `coordinator schedule remove {name}`"
            );
        }
        Ok(())
    }
}
