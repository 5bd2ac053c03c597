//! Reports and withdraws this process's liveness proof.
//!
//! `Connections` owns this state because each new control session must first withdraw the old proof
//! ([`LivenessReports::withdraw`]). The tasks in `liveness` keep the state up to date (P12 to P18).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::Instance;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;
use uuid::Uuid;

use crate::config::PostgresConfig;
use crate::names::Schema;
use crate::query::{Param, ReadColumn as _};
use crate::session::Session;
use crate::store_error::{StoreError, microseconds, milliseconds};

const REPORT: &str = "select run, was_dead from {schema}.process_report($1, $2, $3, $4, $5, $6)";
/// How long a surviving session is kept open to release the old lock. A slower session still runs
/// the statement.
const UNLOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// Tracks what has been reported to the store.
pub(crate) struct LivenessReports {
    statement: String,
    /// Identifies this backend. An instance that uses two backends has no proof (P13).
    backend: Uuid,
    tolerated_silence: Duration,
    pub(crate) fast_death: bool,
    /// How long an instance can be idle before it is dropped from reports. By then, all of its
    /// leases and members have expired.
    idle_limit: Duration,
    pub(crate) state: Mutex<State>,
    /// Serializes proof updates.
    pub(crate) update_mutex: tokio::sync::Mutex<()>,
    /// Asks the background task to retry an update, which can fail without a session ending.
    pub(crate) update_failed: Notify,
    /// Counts how many times both sessions closed while the proof was active.
    pub(crate) session_losses: watch::Sender<u64>,
}

#[derive(Default)]
pub(crate) struct State {
    /// When each instance was last used.
    pub(crate) instances: BTreeMap<Uuid, Instant>,
    /// Instances whose process or member rows may not refer to the lock yet.
    pub(crate) unreported: BTreeSet<Uuid>,
    version: i64,
    pub(crate) proof: Option<LivenessProof>,
    /// Whether the store may still have a proof whose sessions were closed with the backend.
    has_abandoned_proof: bool,
}

/// Why an instance is being registered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceUse {
    /// It is about to send a lease request or a heartbeat.
    Request,
    /// It has joined a group, so the new member's row must be linked to the proof.
    Join,
}

/// The two sessions that share the liveness lock.
#[derive(Clone)]
pub(crate) struct LivenessSessions {
    pub(crate) control: Arc<Session>,
    pub(crate) listener: Arc<Session>,
}

impl LivenessSessions {
    pub(crate) fn both(&self) -> impl Iterator<Item = &Arc<Session>> {
        [&self.control, &self.listener].into_iter()
    }
}

/// A proof that the store may be relying on. It exists from just before the first report until the
/// withdrawal is acknowledged.
#[derive(Clone)]
pub(crate) struct LivenessProof {
    pub(crate) lock: i64,
    /// Keeps the sessions open, even after they are abandoned.
    pub(crate) sessions: LivenessSessions,
    /// The server run in which the proof is valid, set once the report is acknowledged. Each
    /// restart or crash starts a new run.
    pub(crate) run: Option<String>,
    /// Whether holders have been notified that both sessions closed.
    pub(crate) holders_notified: bool,
    /// Set once withdrawal starts. The proof must never be reported again.
    pub(crate) withdrawn: bool,
    /// Stops the task that waits for both sessions to close.
    pub(crate) _stop_watching: Arc<DropGuard>,
}

impl LivenessProof {
    pub(crate) fn is_held_by(&self, sessions: &LivenessSessions) -> bool {
        !self.withdrawn
            && Arc::ptr_eq(&self.sessions.control, &sessions.control)
            && Arc::ptr_eq(&self.sessions.listener, &sessions.listener)
    }
}

/// The store's response to a report.
pub(crate) struct ReportOutcome {
    /// The server run in which the report is valid (I3).
    pub(crate) run: String,
    /// Whether the store had marked this process as dead.
    pub(crate) was_dead: bool,
}

impl LivenessReports {
    pub(crate) fn new(config: &PostgresConfig, schema: &Schema) -> Self {
        Self {
            statement: schema.sql(REPORT),
            backend: Uuid::from_u128(rand::random()),
            tolerated_silence: tolerated_silence(config.connect_timeout),
            fast_death: config.fast_death,
            idle_limit: (config.max_ttl * 2).max(Duration::from_mins(1)),
            state: Mutex::default(),
            update_mutex: tokio::sync::Mutex::default(),
            update_failed: Notify::new(),
            session_losses: watch::Sender::new(0),
        }
    }

    /// Withdraws the current proof, if any. This is the first request on each new control session.
    /// The surviving session keeps the lock until the store responds (P14).
    pub(crate) async fn withdraw(&self, session: &Session) -> Result<(), StoreError> {
        let Some(proof) = self.state.lock().proof.clone() else {
            if self.state.lock().has_abandoned_proof {
                self.report(session, None).await?;
                self.state.lock().has_abandoned_proof = false;
            }
            return Ok(());
        };
        if proof.sessions.both().all(|session| session.is_lost()) {
            // The monitoring task may not have run yet, and holders must pause before the new
            // session is used.
            self.sessions_lost(proof.lock);
        }
        let outcome = self.report(session, None).await?;
        if outcome.was_dead {
            // The server saw both sessions close, even if we haven't noticed yet.
            self.sessions_lost(proof.lock);
        }
        self.state.lock().proof.take_if(|current| current.lock == proof.lock);
        for session in proof.sessions.both().filter(|session| !session.is_ended()) {
            // Releasing the old lock wakes our watcher, which then looks up the new lock.
            let session = session.clone();
            let lock = proof.lock;
            let unlock = async move {
                session.query("select pg_catalog.pg_advisory_unlock_shared($1)", &[&lock]).await
            };
            // The session may be silent, and renewals are waiting.
            tokio::spawn(timeout(UNLOCK_TIMEOUT, unlock));
        }
        Ok(())
    }

    /// Lets the proof's sessions close, so the store may declare this process dead. The node's work
    /// has stopped, but another node may have taken the backend just now (P17).
    pub(crate) fn abandon_proof(&self) {
        self.notify_holders();
        let mut state = self.state.lock();
        if state.proof.take().is_some() {
            state.has_abandoned_proof = true;
        }
    }

    /// Handles the loss of both sessions holding `lock_id`. Notifies holders once, unless the proof
    /// was already withdrawn.
    pub(crate) fn sessions_lost(&self, lock_id: i64) {
        let mut state = self.state.lock();
        if let Some(proof) = &mut state.proof
            && proof.lock == lock_id
            && !proof.holders_notified
        {
            proof.holders_notified = true;
            self.notify_holders();
        }
    }

    /// Notifies all holders that the store may have granted their leases to other processes.
    pub(crate) fn notify_holders(&self) {
        self.session_losses.send_modify(|count| *count += 1);
    }

    /// Reports the proof that holds `lock`, or withdraws the current proof if that is `None`.
    pub(crate) async fn report(
        &self,
        session: &Session,
        lock: Option<i64>,
    ) -> Result<ReportOutcome, StoreError> {
        let (instances, version) = self.next_report(lock).ok_or_else(|| session.closed_error())?;
        let silence = milliseconds(self.tolerated_silence);
        let parameters: [&dyn Param; _] =
            [&instances, &self.backend, &version, &lock, &silence, &self.fast_death];
        let rows = session.query(&self.statement, &parameters).await?;
        match rows.first() {
            Some(row) => Ok(ReportOutcome { run: row.read(0)?, was_dead: row.read(1)? }),
            None => Ok(ReportOutcome { run: String::new(), was_dead: false }),
        }
    }

    /// Returns the instances and version for the next report. Returns `None` for a withdrawn proof,
    /// because a report with a higher version would reinstate the proof.
    fn next_report(&self, lock: Option<i64>) -> Option<(Vec<Uuid>, i64)> {
        let mut state = self.state.lock();
        match (lock, &mut state.proof) {
            (Some(lock), Some(current)) if current.lock == lock && !current.withdrawn => {}
            (Some(_), _) => return None,
            (None, Some(current)) => current.withdrawn = true,
            (None, None) => {}
        }
        state.version += 1;
        state.instances.retain(|_, used_at| used_at.elapsed() < self.idle_limit);
        Some((state.instances.keys().copied().collect(), state.version))
    }

    /// Returns whether crash detection covers leases and members with this TTL (P18).
    pub(crate) fn covers_ttl(&self, ttl: Duration) -> bool {
        ttl <= self.tolerated_silence
    }

    /// Like [`covers_ttl`](Self::covers_ttl), but rounds as the store does, which records a lease's
    /// TTL in whole milliseconds.
    pub(crate) fn covers_lease(&self, ttl: Duration) -> bool {
        microseconds(ttl) / 1_000 <= milliseconds(self.tolerated_silence)
    }

    /// Records that an instance is in use, and returns whether it is new. New instances and joins
    /// are included in the next report.
    pub(crate) fn register(&self, instance: Instance, usage: InstanceUse) -> bool {
        let instance = Uuid::from_bytes(instance.to_bytes());
        let mut state = self.state.lock();
        let is_new = state.instances.insert(instance, Instant::now()).is_none();
        if is_new || usage == InstanceUse::Join {
            state.unreported.insert(instance);
        }
        is_new
    }
}

impl fmt::Debug for LivenessReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LivenessReports").finish_non_exhaustive()
    }
}

/// Returns how long the operating system keeps a socket to an unresponsive server open. Crash
/// detection can't cover longer TTLs, because the socket could close before the holder's trust
/// window expires.
const fn tolerated_silence(configured: Duration) -> Duration {
    if cfg!(target_os = "linux") { configured } else { Duration::from_secs(4) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A service may start many short-lived nodes on one backend.
    #[tokio::test(start_paused = true)]
    async fn idle_instances_are_dropped_from_reports() {
        let schema = Schema::new("x").expect("the name is valid");
        let reports = LivenessReports::new(&PostgresConfig::new(""), &schema);
        let [used, idle] = [1, 2].map(Instance::from_random);
        assert!(
            reports.register(used, InstanceUse::Request)
                && reports.register(idle, InstanceUse::Request)
        );
        assert!(!reports.register(used, InstanceUse::Request), "already registered");
        for _ in 0..4 {
            tokio::time::advance(reports.idle_limit / 3).await;
            reports.register(used, InstanceUse::Request);
        }
        let (instances, version) =
            reports.next_report(None).expect("a withdrawal is always allowed");
        assert_eq!(instances, [Uuid::from_bytes(used.to_bytes())]);
        assert_eq!(version, 1);
        assert!(
            reports.register(idle, InstanceUse::Request),
            "an idle instance should be reported again when reused"
        );
        assert!(reports.next_report(Some(7)).is_none(), "a withdrawn proof must not be reported");
    }
}
