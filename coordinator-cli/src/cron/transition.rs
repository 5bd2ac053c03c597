//! Brings one version of the crontab into effect across the fleet (J7). A renamed job starts once
//! its predecessor has left every member, and a deleted job is then marked as retired.
//!
//! All of the jobs advance together, so the number of writes doesn't depend on how many were edited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use coordinator_node::__private::{Crontabs, crontab_versions, crontabs};
use tokio::time::Instant;
use tracing::{info, warn};

use super::departure::{self, Departure, Progress};
use super::dropped_retry;
use super::lineage::{Origins, Status};
use super::rollout::{Admission, Rollout};
use super::succession::{MAX_ROLLOUT, Step, Succession};
use super::survey::Survey;
use crate::exec::Supervisor;

pub(super) struct Transition {
    supervisor: Supervisor,
    store: Crontabs,
    pub(super) rollout: Arc<Rollout>,
    survey: Survey,
    began: Instant,
    is_registered: bool,
    /// The renamed jobs that haven't started, by name.
    successions: BTreeMap<String, Succession>,
    /// The deleted jobs that haven't been retired.
    deleted: Vec<Departure>,
}

/// What a transition needs before it can advance again.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Wait {
    /// It is complete.
    Reload,
    Members,
    /// A run is ending, which sends no notification.
    Poll,
    /// A predecessor's origin was deleted, so the transition must begin again.
    Survey,
}

impl Transition {
    /// Admits the jobs that need no write, because a quarantined store may refuse writes.
    pub(super) async fn begin(
        supervisor: &Supervisor,
        rollout: Arc<Rollout>,
        previous: Option<&Self>,
    ) -> Result<Self> {
        let (store, began) = (crontabs(supervisor.node()), Instant::now());
        let survey = Survey::read(&store, &rollout, &versions_in_use(supervisor)).await?;
        let mut deleted = rollout.version.deleted(&survey.origins);
        let mut successions = BTreeMap::new();
        for (name, predecessor) in &survey.predecessors {
            // Its successor retires it, so that a member that starts meanwhile finds the link.
            deleted.remove(&*predecessor.name);
            let waiting = previous.and_then(|it| it.successions.get(name));
            let since = waiting.map_or(began, |it| it.since);
            let mut succession = Succession::new(predecessor.clone(), survey.retired(name), since);
            succession.is_outdated = rollout.is_outdated;
            successions.insert(name.clone(), succession);
        }
        let versions = |name: &str| survey.origins[name].versions.iter().cloned().collect();
        let deleted = deleted.into_iter().map(|name| Departure::new(name.into(), versions(name)));
        let transition = Self {
            supervisor: supervisor.clone(),
            deleted: deleted.collect(),
            store,
            rollout,
            survey,
            began,
            is_registered: false,
            successions,
        };
        transition.admit_independent();
        Ok(transition)
    }

    /// Does everything that is possible now. After an error, call this again.
    pub(super) async fn advance(&mut self) -> Result<Wait> {
        self.register().await?;
        loop {
            let renamed = self.successions.values_mut().map(|it| &mut it.departure);
            departure::check(&self.supervisor, renamed.chain(&mut self.deleted).collect()).await?;
            if self.successions.values().any(|it| it.departure.is_forgotten()) {
                return Ok(Wait::Survey);
            }
            let (mut claiming, mut starting) = (Vec::new(), Vec::new());
            for (name, succession) in &mut self.successions {
                let mut admission = Admission::Pending;
                match succession.next_step(name) {
                    Step::WaitForMember => admission = Admission::Deferred,
                    Step::WaitForRun => {}
                    Step::Claim => claiming.push(name.clone()),
                    Step::TakeOver | Step::StartBeside => starting.push(name.clone()),
                }
                self.rollout.decide(name, admission);
            }
            if !starting.is_empty() {
                self.start(&starting).await?;
            }
            if claiming.is_empty() {
                break;
            }
            self.claim(&claiming).await?;
        }
        self.retire().await?;
        Ok(if self.departures().any(|it| matches!(it.progress, Progress::Ending)) {
            Wait::Poll
        } else if self.departures().next().is_some() {
            Wait::Members
        } else {
            Wait::Reload
        })
    }

    /// Returns the old jobs that are still leaving.
    pub(super) fn departures(&self) -> impl Iterator<Item = &Departure> {
        self.successions.values().map(|it| &it.departure).chain(&self.deleted)
    }

    /// Describes a job in this file that another member's job keeps from running again.
    pub(super) fn displacement(&self) -> Option<String> {
        self.successions.iter().find_map(|(name, it)| it.displacement(name))
    }

    fn admit_independent(&self) {
        for job in self.survey.independent() {
            // If the file has both a job and its successor, their link must be removed first.
            if self.is_registered || self.survey.status(&job.name) != Status::Replaced {
                let starts_after =
                    self.survey.origins.get(&job.name).and_then(|it| it.starts_after);
                self.rollout.decide(&job.name, Admission::Granted { starts_after });
            }
        }
    }

    async fn register(&mut self) -> Result<()> {
        if !self.is_registered {
            let in_use = versions_in_use(&self.supervisor);
            let register = |origins: &mut Origins| self.survey.register(origins, &in_use);
            self.store.edit(register).await?;
            self.is_registered = true;
            self.admit_independent();
        }
        Ok(())
    }

    async fn claim(&mut self, names: &[String]) -> Result<()> {
        let predecessor = |name: &String| &self.successions[name].predecessor;
        let returning = || names.iter().filter(|name| self.survey.retired(name).is_some());
        if returning().next().is_some() {
            // Store this first, so that a member that sees the claim knows that it can take the job back.
            let mark = self.store.edit(|origins| {
                for name in returning() {
                    self.survey.mark_fallback(name, &predecessor(name).name, origins);
                }
            });
            mark.await?;
        }
        let now = self.store.now().await?;
        let claims = self.store.edit(|origins| {
            let claim = |name: &String| self.survey.claim(name, predecessor(name), now, origins);
            names.iter().map(claim).collect::<Vec<_>>()
        });
        for (name, winner) in names.iter().zip(claims.await?) {
            if let Some(succession) = self.successions.get_mut(name) {
                dropped_retry::report(&self.supervisor, &succession.departure.progress, now).await;
                succession.claimed(winner);
            }
        }
        // Another edit could replace these jobs before they start.
        self.inherit_pauses(names).await.map(drop)
    }

    async fn start(&mut self, names: &[String]) -> Result<()> {
        let heirs = self.inherit_pauses(names).await?;
        let (now, paused) = tokio::try_join!(self.store.now(), self.store.paused())?;
        let in_use = versions_in_use(&self.supervisor);
        let activations = self.store.edit(|origins| {
            let activate = |name: &String| {
                let time =
                    self.successions[name].starts_after(&self.rollout.version.jobs[name], now);
                self.survey.activate(name, time, origins, &in_use)
            };
            names.iter().map(activate).collect::<Vec<_>>()
        });
        for (name, starts_after) in names.iter().zip(activations.await?) {
            if paused.contains(name) {
                let reason = match heirs.iter().find(|(heir, _)| heir == name) {
                    Some((_, former)) => format!(
                        "starts paused, because it appears to replace the paused job `{former}`"
                    ),
                    None if self.survey.retired(name).is_some() => {
                        "is back, and is still paused".into()
                    }
                    None => "starts paused".into(),
                };
                warn!(
                    "job `{name}` {reason}; to start it, run `coordinator schedule resume {name}`"
                );
            }
            self.successions.remove(name);
            self.rollout.decide(name, Admission::Granted { starts_after });
        }
        Ok(())
    }

    /// Passes on the pauses of predecessors that are gone. Returns each heir with its predecessor.
    async fn inherit_pauses(&self, names: &[String]) -> Result<Vec<(String, String)>> {
        let (paused, mut heirs) = (self.store.paused().await?, Vec::new());
        for name in names {
            let succession = &self.successions[name];
            let former = &succession.predecessor.name;
            let is_paused = match &succession.departure.progress {
                Progress::Gone(Some(report)) => report.paused,
                Progress::Gone(None) => paused.contains(former),
                Progress::HeldBy(_) | Progress::Ending => false,
            };
            // Restoring a job isn't an edit of a successor that was deleted earlier.
            let is_restored = self.survey.status(name) == Status::Replaced
                && self.survey.status(former) == Status::Deleted;
            if is_paused && !is_restored {
                heirs.push((name.clone(), former.clone()));
            }
        }
        if !heirs.is_empty() {
            // If a job is already active, another member has done this.
            let origins = self.store.origins().await?;
            heirs.retain(|(name, _)| Status::of(name, &origins) != Status::Active);
            self.store.inherit_pauses(&heirs).await?;
        }
        Ok(heirs)
    }

    async fn retire(&mut self) -> Result<()> {
        let gone = self.deleted.iter().filter(|it| matches!(it.progress, Progress::Gone(_)));
        let gone: Vec<_> = gone.map(|it| &it.name).collect();
        if !gone.is_empty() {
            let now = self.store.now().await?;
            let retire = self.store.edit(|origins| {
                for name in &gone {
                    if let Some(origin) = origins.get_mut(*name) {
                        origin.retired.get_or_insert(now);
                    }
                }
            });
            retire.await?;
            for departure in &self.deleted {
                dropped_retry::report(&self.supervisor, &departure.progress, now).await;
            }
        }
        for name in gone {
            info!(
                "job `{name}` has left every member's crontab; to delete its history, run \
                 `coordinator schedule remove {name}`"
            );
        }
        self.deleted.retain(|it| match it.progress {
            Progress::HeldBy(_) => self.began.elapsed() <= MAX_ROLLOUT,
            Progress::Ending => true,
            Progress::Gone(_) => false,
        });
        Ok(())
    }
}

fn versions_in_use(supervisor: &Supervisor) -> BTreeSet<String> {
    crontab_versions(supervisor.node().members().current().iter())
}
