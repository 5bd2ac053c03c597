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
use super::lineage::Status;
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
        let store = crontabs(supervisor.node());
        let began = Instant::now();
        let survey = Survey::read(&store, &rollout).await?;

        let mut deleted = rollout.version.deleted(&survey.origins);
        let mut successions = BTreeMap::new();
        for (name, predecessor) in &survey.predecessors {
            // Its successor retires it, so that a member that starts meanwhile finds the link.
            deleted.remove(&*predecessor.name);
            let waiting_since = previous
                .and_then(|previous| previous.successions.get(name))
                .map_or(began, |succession| succession.waiting_since);
            let mut succession =
                Succession::new(predecessor.clone(), survey.retired(name), waiting_since);
            succession.is_outdated = rollout.is_outdated;
            successions.insert(name.clone(), succession);
        }
        let deleted: Vec<_> = deleted
            .into_iter()
            .map(|name| {
                let versions = survey.origins[name].versions.iter().cloned().collect();
                Departure::new(name.into(), versions)
            })
            .collect();

        let transition = Self {
            supervisor: supervisor.clone(),
            store,
            rollout,
            survey,
            began,
            is_registered: false,
            successions,
            deleted,
        };
        transition.admit_independent();
        Ok(transition)
    }

    /// Does everything that is possible now. After an error, call this again.
    pub(super) async fn advance(&mut self) -> Result<Wait> {
        self.register().await?;
        loop {
            let renamed = self.successions.values_mut().map(|succession| &mut succession.departure);
            departure::check(&self.supervisor, renamed.chain(&mut self.deleted).collect()).await?;
            if self.successions.values().any(|succession| succession.departure.is_forgotten()) {
                return Ok(Wait::Survey);
            }

            let mut claiming = Vec::new();
            let mut starting = Vec::new();
            for (name, succession) in &mut self.successions {
                let mut admission = Admission::Pending;
                match succession.next_step(name) {
                    Step::WaitForMember => admission = Admission::Deferred,
                    Step::WaitForRun => {}
                    Step::Claim => claiming.push(name.clone()),
                    Step::TakeOver => starting.push(name.clone()),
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
        Ok(if self.departures().any(|departure| matches!(departure.progress, Progress::Ending)) {
            Wait::Poll
        } else if self.departures().next().is_some() {
            Wait::Members
        } else {
            Wait::Reload
        })
    }

    /// Returns the old jobs that are still leaving.
    pub(super) fn departures(&self) -> impl Iterator<Item = &Departure> {
        self.successions.values().map(|succession| &succession.departure).chain(&self.deleted)
    }

    /// Describes a job in this file that another member's job keeps from running, unless that is
    /// part of an ordinary rollout.
    pub(super) fn problem(&self) -> Option<String> {
        let now = Instant::now();
        self.successions.iter().find_map(|(name, succession)| succession.problem(name, now))
    }

    fn admit_independent(&self) {
        for job in self.survey.independent() {
            // If the file has both a job and its successor, their link must be removed first.
            if self.is_registered || self.survey.status(&job.name) != Status::Replaced {
                let starts_after =
                    self.survey.origins.get(&job.name).and_then(|origin| origin.starts_after);
                self.rollout.decide(&job.name, Admission::Granted { starts_after });
            }
        }
    }

    async fn register(&mut self) -> Result<()> {
        if !self.is_registered {
            let in_use = versions_in_use(&self.supervisor);
            self.store.edit(|origins| self.survey.register(origins, &in_use)).await?;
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
            self.store
                .edit(|origins| {
                    for name in returning() {
                        self.survey.mark_fallback(name, &predecessor(name).name, origins);
                    }
                })
                .await?;
        }

        let now = self.store.now().await?;
        let claims = self
            .store
            .edit(|origins| {
                names
                    .iter()
                    .map(|name| self.survey.claim(name, predecessor(name), now, origins))
                    .collect::<Vec<_>>()
            })
            .await?;
        for (name, winner) in names.iter().zip(claims) {
            if let Some(succession) = self.successions.get_mut(name) {
                dropped_retry::report(&self.supervisor, &succession.departure.progress, now).await;
                succession.claimed(winner);
            }
        }
        // Another edit could replace these jobs before they start.
        self.inherit_pauses(names).await?;
        Ok(())
    }

    async fn start(&mut self, names: &[String]) -> Result<()> {
        let heirs = self.inherit_pauses(names).await?;
        let (now, paused) = tokio::try_join!(self.store.now(), self.store.paused())?;
        let in_use = versions_in_use(&self.supervisor);
        let activations = self
            .store
            .edit(|origins| {
                names
                    .iter()
                    .map(|name| {
                        let job = &self.rollout.version.jobs[name];
                        let time = self.successions[name].starts_after(job, now);
                        self.survey.activate(name, time, origins, &in_use)
                    })
                    .collect::<Vec<_>>()
            })
            .await?;

        for (name, starts_after) in names.iter().zip(activations) {
            if paused.contains(name) {
                let reason = match heirs.iter().find(|(heir, _)| heir == name) {
                    Some((_, former)) => {
                        format!("starts paused, because it replaces the paused job `{former}`")
                    }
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
        let paused = self.store.paused().await?;
        let mut heirs = Vec::new();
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
        let gone: Vec<_> = self
            .deleted
            .iter()
            .filter(|departure| matches!(departure.progress, Progress::Gone(_)))
            .map(|departure| &departure.name)
            .collect();
        if !gone.is_empty() {
            let now = self.store.now().await?;
            self.store
                .edit(|origins| {
                    for name in &gone {
                        if let Some(origin) = origins.get_mut(*name) {
                            origin.retired.get_or_insert(now);
                        }
                    }
                })
                .await?;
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
        self.deleted.retain(|departure| match departure.progress {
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
