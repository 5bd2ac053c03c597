//! The task that applies each version of the crontab to the store, deletes old jobs, and reports
//! when it can't (J7).

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use coordinator_node::__private::crontab_problem;
use coordinator_node::Members;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::retention;
use super::rollout::Rollout;
use super::transition::{Transition, Wait};
use crate::exec::Supervisor;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Failures are reported once the delay between attempts has grown to this, so that a lost request
/// raises no alert. It grows no further while a job is waiting.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(1);

/// Follows `rollouts`, starting with the next one. A reload never interrupts a series of writes.
pub(super) async fn run(supervisor: Supervisor, mut rollouts: watch::Receiver<Arc<Rollout>>) {
    let problem = crontab_problem(supervisor.node(), "rollout");
    let mut members = supervisor.node().members();
    let mut bookkeeper =
        Bookkeeper { supervisor, transition: None, wait: Wait::Reload, must_prune: false };
    let mut retry_delay = None;
    let mut reported_problem = None;
    loop {
        tokio::select! {
            biased;
            changed = rollouts.changed() => if changed.is_err() { return },
            () = bookkeeper.wait(retry_delay, &mut members) => {}
        }
        let rollout = rollouts.borrow_and_update().clone();
        let current_problem = match bookkeeper.step(&rollout).await {
            Ok(()) => {
                retry_delay = None;
                bookkeeper.transition.as_ref().and_then(Transition::problem)
            }
            Err(error) => {
                let error = format!("cannot record the crontab's jobs: {error:#}");
                let delay =
                    retry_delay.insert(retry_delay.map_or(POLL_INTERVAL, |previous| previous * 2));
                if *delay < RETRY_DELAY {
                    debug!("{error}");
                    continue;
                }
                let is_waiting = rollout.block(&error);
                *delay = if is_waiting { RETRY_DELAY } else { MAX_RETRY_DELAY.min(*delay) };
                if reported_problem.is_none() {
                    warn!("{error}; retrying until it succeeds");
                }
                Some(error)
            }
        };
        if current_problem != reported_problem {
            problem.set(current_problem.as_deref());
            reported_problem = current_problem;
        }
    }
}

struct Bookkeeper {
    supervisor: Supervisor,
    transition: Option<Transition>,
    wait: Wait,
    /// Whether the store may have more old jobs than it should keep.
    must_prune: bool,
}

impl Bookkeeper {
    async fn step(&mut self, rollout: &Arc<Rollout>) -> Result<()> {
        let is_current = |transition: &Transition| {
            Arc::ptr_eq(&transition.rollout, rollout) && self.wait != Wait::Survey
        };
        let transition = match &mut self.transition {
            Some(transition) if is_current(transition) => transition,
            previous => {
                let new =
                    Transition::begin(&self.supervisor, rollout.clone(), previous.as_ref()).await?;
                self.wait = Wait::Poll;
                self.must_prune = true;
                previous.insert(new)
            }
        };

        let departures_before = transition.departures().count();
        let advanced = transition.advance().await.map(|wait| self.wait = wait);
        if advanced.is_err() || transition.departures().count() < departures_before {
            self.must_prune = true;
        }
        if self.must_prune {
            let leaving: BTreeSet<_> =
                transition.departures().map(|departure| departure.name.as_str()).collect();
            match retention::prune(&self.supervisor, &rollout.version, &leaving).await {
                Ok(0) => self.must_prune = false,
                // If a write failed because the table was full, there may be room now.
                Ok(_) => return Ok(()),
                Err(error) => return advanced.and(Err(error)),
            }
        }
        advanced
    }

    async fn wait(&self, retry_delay: Option<Duration>, members: &mut Members) {
        match (retry_delay, self.wait) {
            (Some(delay), _) => sleep(delay).await,
            (None, _) if self.must_prune => {}
            (None, Wait::Reload) => pending().await,
            (None, Wait::Poll | Wait::Survey) => sleep(POLL_INTERVAL).await,
            (None, Wait::Members) => {
                if timeout(self.supervisor.ttl(), members.changed()).await == Ok(false) {
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }
}
