//! The recovery policy for long-running work (T9).
//!
//! Work is *starting* until the store first answers it. Until then, a rejection is fatal, because it
//! usually means that the work is misconfigured. Every later error can be repaired by an operator or
//! by time, so the work retries it. Meanwhile, the error is listed in the health report, and logged
//! whenever its cause changes.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::__private::excerpt;
use coordinator_core::{Clock, ErrorKind, Moment, with_causes};
use tracing::{debug, info, warn};

use crate::runtime::failures::FailedWork;

/// How long an outage must last to be reported, so that a routine restart doesn't raise an alert.
pub(crate) const OUTAGE_GRACE: Duration = Duration::from_secs(3);
/// With this much work failing, only new causes are logged. A node can run thousands of schedules.
const MAX_LOGGED: usize = 16;
/// The shortest time between two warnings that a lock is waiting because of a store error.
const WAIT_WARNING_INTERVAL: Duration = Duration::from_secs(5);
/// How many campaigns are remembered. Beyond this, every campaign counts as started.
const MAX_REMEMBERED: usize = 16_384;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CampaignId {
    name: String,
    ttl: Duration,
}

/// The cause of an error that comes from an election's voters, so that the log doesn't blame the
/// store.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct VoteFailed(String);

impl VoteFailed {
    pub(crate) fn new(why: &str) -> Self {
        Self(why.to_owned())
    }
}

/// Makes the node unready, because the subscriber only learns of its gap when it reconnects.
#[derive(Debug, thiserror::Error)]
#[error("the subscription has lost its connection")]
pub(crate) struct Disconnected;

/// The errors that a node's work is retrying.
pub(crate) struct Recoveries {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    reported: BTreeMap<u64, Reported>,
    started: BTreeSet<CampaignId>,
    wait_warned_at: Option<Moment>,
}

struct Reported {
    failure: FailedWork,
    cause: String,
    is_disconnect: bool,
}

impl Recoveries {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default() }
    }

    /// Tracks work that is starting.
    pub(crate) fn starting(self: &Arc<Self>, name: impl Into<String>) -> Recovery {
        self.track(name.into(), Progress::default())
    }

    /// Tracks work that has no startup, because it has no caller to return an error to.
    pub(crate) fn running(self: &Arc<Self>, name: impl Into<String>) -> Recovery {
        self.track(name.into(), Progress { has_started: true, ..Progress::default() })
    }

    /// Tracks one of an election's campaigns. Only the first is a startup, even if each campaign
    /// uses a new handle.
    pub(crate) fn campaign(self: &Arc<Self>, name: String, ttl: Duration) -> Recovery {
        let id = CampaignId { name, ttl };
        let has_started = {
            let started = &self.state.lock().started;
            started.len() >= MAX_REMEMBERED || started.contains(&id)
        };
        let name = id.name.clone();
        let campaign = if has_started { None } else { Some(id) };
        self.track(name, Progress { has_started, campaign, failing_since: None })
    }

    fn track(self: &Arc<Self>, name: String, progress: Progress) -> Recovery {
        let mut state = self.state.lock();
        state.next_id += 1;
        Recovery {
            recoveries: self.clone(),
            id: state.next_id,
            name,
            progress: Mutex::new(progress),
        }
    }

    /// Returns up to `limit` errors, one for each name.
    pub(crate) fn current(&self, limit: usize) -> Vec<FailedWork> {
        let state = self.state.lock();
        let mut names = BTreeSet::new();
        state
            .reported
            .values()
            .map(|reported| &reported.failure)
            .filter(|failure| names.insert(&failure.name))
            .take(limit)
            .cloned()
            .collect()
    }

    /// Returns whether any subscription has reported [`Disconnected`].
    pub(crate) fn has_disconnect(&self) -> bool {
        self.state.lock().reported.values().any(|reported| reported.is_disconnect)
    }

    /// Returns whether a lock that is waiting because of a store error may log that now. A single
    /// write lock waits for dozens of leases, which all fail in the same way.
    pub(crate) fn may_warn_of_wait(&self) -> bool {
        let now = self.clock.now();
        let warned_at = &mut self.state.lock().wait_warned_at;
        let may_warn = warned_at.is_none_or(|at| now.since(at) >= WAIT_WARNING_INTERVAL);
        if may_warn {
            *warned_at = Some(now);
        }
        may_warn
    }

    /// Returns the error that is listed under a name.
    pub(crate) fn error_of(&self, name: &str) -> Option<String> {
        self.state
            .lock()
            .reported
            .values()
            .find(|reported| reported.failure.name == name)
            .map(|reported| reported.failure.error.clone())
    }

    /// Lists an error, and returns whether it is news that should be logged.
    fn report(&self, id: u64, new: Reported) -> bool {
        let reported = &mut self.state.lock().reported;
        let is_crowded = reported.len() >= MAX_LOGGED;
        let is_repeat = reported.values().any(|old| {
            old.cause == new.cause && (is_crowded || old.failure.name == new.failure.name)
        });
        reported.insert(id, new);
        !is_repeat
    }

    /// Removes an error, and returns whether its end should be logged.
    fn resolve(&self, id: u64) -> bool {
        let reported = &mut self.state.lock().reported;
        reported.remove(&id).is_some() && reported.len() < MAX_LOGGED
    }
}

/// Tracks the requests of one piece of work. Dropping it removes its error from the health report.
pub(crate) struct Recovery {
    recoveries: Arc<Recoveries>,
    id: u64,
    name: String,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    has_started: bool,
    /// The campaign to remember once it has started.
    campaign: Option<CampaignId>,
    failing_since: Option<Moment>,
}

impl Recovery {
    /// Returns whether the store has answered this work before.
    pub(crate) fn has_started(&self) -> bool {
        self.progress.lock().has_started
    }

    /// Returns whether the work must return this error instead of retrying.
    pub(crate) fn is_fatal(&self, kind: ErrorKind) -> bool {
        kind == ErrorKind::Rejected && !self.has_started()
    }

    /// Returns whether the last request failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.progress.lock().failing_since.is_some()
    }

    /// Records that the store answered, which ends the startup and any failure.
    pub(crate) fn succeeded(&self) {
        let mut progress = self.progress.lock();
        progress.has_started = true;
        if let Some(campaign) = progress.campaign.take() {
            self.recoveries.state.lock().started.insert(campaign);
        }
        let was_failing = progress.failing_since.take().is_some();
        if was_failing && self.recoveries.resolve(self.id) {
            info!(name = %self.name, "the store is accepting requests again");
        }
    }

    /// Records a failed request. A [fatal](Self::is_fatal) error is left to the caller.
    pub(crate) fn failed(&self, kind: ErrorKind, error: &(dyn Error + 'static)) {
        if self.is_fatal(kind) {
            return;
        }
        if let ErrorKind::Quarantined { .. } = kind {
            // The store is working, and the health report has a field for its quarantine.
            return self.clear();
        }
        let now = self.recoveries.clock.now();
        let since = *self.progress.lock().failing_since.get_or_insert(now);
        if kind != ErrorKind::Rejected && now.since(since) < OUTAGE_GRACE {
            return;
        }
        self.report(error);
    }

    /// Reports a problem that has already lasted for a while, such as an open transaction that blocks
    /// a request.
    pub(crate) fn blocked(&self, error: &(dyn Error + 'static)) {
        let now = self.recoveries.clock.now();
        self.progress.lock().failing_since.get_or_insert(now);
        self.report(error);
    }

    fn report(&self, error: &(dyn Error + 'static)) {
        let name = &self.name;
        let cause = cause_of(error);
        let is_vote = error.source().is_some_and(<dyn Error>::is::<VoteFailed>);
        let is_disconnect = error.is::<Disconnected>();
        let error = excerpt(&with_causes(error)).into_owned();
        let failure = FailedWork { name: name.clone(), error: error.clone() };
        let is_news = self.recoveries.report(self.id, Reported { failure, cause, is_disconnect });
        if !is_news {
            debug!(%name, %error, "request failed again");
        } else if is_vote {
            warn!(%name, %error, "vote failed; retrying until it succeeds");
        } else {
            warn!(%name, %error, "store request failed; retrying until it succeeds");
        }
    }

    /// Forgets the failure, because the work has stopped retrying it.
    pub(crate) fn clear(&self) {
        if self.progress.lock().failing_since.take().is_some() {
            self.recoveries.resolve(self.id);
        }
    }

    /// Records a request that timed out or panicked.
    pub(crate) fn unanswered(&self, why: &str) {
        self.failed(ErrorKind::Indeterminate, &*Box::<dyn Error>::from(why));
    }
}

impl Drop for Recovery {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Returns what an error has in common with its retries. That excludes the operation, and numbers
/// such as durations and ports.
fn cause_of(error: &(dyn Error + 'static)) -> String {
    let mut cause = with_causes(error.source().unwrap_or(error));
    cause.retain(|c| !c.is_ascii_digit() && c != '.');
    cause
}
