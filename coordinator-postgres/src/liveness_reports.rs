//! Tells the store which advisory lock proves that this process is alive, or that none does.
//!
//! `Connections` owns this state, because each new control session must first withdraw the old
//! proof ([`LivenessReports::withdraw`]). The tasks of `liveness` keep it up to date (P12 to P18).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::Instance;
use tokio::sync::watch as signal;
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;
use uuid::Uuid;

use crate::config::PostgresConfig;
use crate::names::Schema;
use crate::query::{Param, ReadColumn as _};
use crate::session::Session;
use crate::store_error::{StoreError, milliseconds};

const REPORT: &str = "select run, was_dead from {schema}.process_report($1, $2, $3, $4, $5, $6)";
/// How long to wait for a remaining session, which may hang, to release the old lock.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the reports to the store that this process lives. Shared with the session factory,
/// because each new control session begins with [`LivenessReports::withdraw`].
pub(crate) struct LivenessReports {
    statement: String,
    /// Identifies this backend object: an instance that uses two of them has no proof (P13).
    backend: Uuid,
    tolerated_silence: Duration,
    pub(crate) fast_death: bool,
    /// An instance that was idle for this long has no lease and no member left.
    idle_limit: Duration,
    pub(crate) state: Mutex<State>,
    /// Serializes the updates of the proof.
    pub(crate) update_mutex: tokio::sync::Mutex<()>,
    /// Counts how often both sessions ended while the store accepted them as proof.
    pub(crate) session_losses: signal::Sender<u64>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The time when each instance was last used.
    pub(crate) instances: BTreeMap<Uuid, Instant>,
    /// The instances whose rows, or whose members' rows, may not name the lock yet.
    pub(crate) unreported: BTreeSet<Uuid>,
    version: i64,
    pub(crate) proof: Option<LivenessProof>,
}

/// A proof that the store may believe in: from before the first report until the store has
/// confirmed its withdrawal.
#[derive(Clone)]
pub(crate) struct LivenessProof {
    pub(crate) lock: i64,
    /// Kept open here, even after they were abandoned.
    pub(crate) sessions: [Arc<Session>; 2],
    /// The run of the server in which the proof counts, once the store has answered. A restart or a
    /// crash begins another one.
    pub(crate) run: Option<String>,
    /// Both sessions have ended, and the holders were notified.
    pub(crate) holders_notified: bool,
    /// The withdrawal is under way: no later report may name this proof again.
    pub(crate) withdrawn: bool,
    /// Stops the task that waits for the end of both sessions.
    pub(crate) _stop_watching: Arc<DropGuard>,
}

impl LivenessProof {
    pub(crate) fn is_held_by(&self, sessions: &[Arc<Session>; 2]) -> bool {
        let mut pairs = self.sessions.iter().zip(sessions);
        !self.withdrawn && pairs.all(|(ours, current)| Arc::ptr_eq(ours, current))
    }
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
            session_losses: signal::Sender::new(0),
        }
    }

    /// Tells the store over this session that there is no proof any more, if it may believe in one.
    /// Each new control session begins with this. The remaining session keeps the lock until the
    /// store has answered (P14).
    pub(crate) async fn withdraw(&self, session: &Session) -> Result<(), StoreError> {
        let Some(proof) = self.state.lock().proof.clone() else {
            return Ok(());
        };
        if proof.sessions.iter().all(|session| session.is_ended()) {
            // The task that waits for this may not have run yet, and holders must pause before
            // anybody can use the new session.
            self.sessions_lost(proof.lock);
        }
        let (_, was_dead) = self.report(session, None).await?;
        if was_dead {
            // The server has seen both sessions end; on our side this may show later.
            self.sessions_lost(proof.lock);
        }
        self.state
            .lock()
            .proof
            .take_if(|known| known.lock == proof.lock);
        for session in proof.sessions.iter().filter(|session| !session.is_ended()) {
            // The process that watches us waits for this lock, and looks for the new one when it is
            // granted.
            let freed = "select pg_catalog.pg_advisory_unlock_shared($1)";
            let unlocks = async { session.query(freed, &[&proof.lock]).await };
            let _late = timeout(UNLOCK_TIMEOUT, unlocks).await;
        }
        Ok(())
    }

    /// Both sessions that hold this lock have ended. Notifies all holders once, unless the proof
    /// was withdrawn before.
    pub(crate) fn sessions_lost(&self, lock_id: i64) {
        let mut state = self.state.lock();
        let proof = state.proof.as_mut();
        if let Some(proof) = proof.filter(|proof| proof.lock == lock_id && !proof.holders_notified)
        {
            proof.holders_notified = true;
            self.notify_holders();
        }
    }

    /// Notifies all holders that the store may have granted their leases to others.
    pub(crate) fn notify_holders(&self) {
        self.session_losses.send_modify(|count| *count += 1);
    }

    /// Sends a report. Returns the session identity under which it counts (I3), and whether the
    /// store had marked this process as dead.
    pub(crate) async fn report(
        &self,
        session: &Session,
        proof: Option<i64>,
    ) -> Result<(String, bool), StoreError> {
        let (instances, version) = self
            .next_report(proof)
            .ok_or_else(|| session.closed_error())?;
        let silence = milliseconds(self.tolerated_silence);
        let parameters: [&dyn Param; _] = [
            &instances,
            &self.backend,
            &version,
            &proof,
            &silence,
            &self.fast_death,
        ];
        let rows = session.query(&self.statement, &parameters).await?;
        match rows.first() {
            Some(row) => Ok((row.read(0)?, row.read(1)?)),
            None => Ok((String::new(), false)),
        }
    }

    /// The instances and the version of the next report. `None` if it would name a proof that was
    /// withdrawn: the store believes the higher version.
    fn next_report(&self, proof: Option<i64>) -> Option<(Vec<Uuid>, i64)> {
        let mut state = self.state.lock();
        match (proof, &mut state.proof) {
            (Some(lock), Some(known)) if known.lock == lock && !known.withdrawn => {}
            (Some(_), _) => return None,
            (None, Some(known)) => known.withdrawn = true,
            (None, None) => {}
        }
        state.version += 1;
        state
            .instances
            .retain(|_, used| used.elapsed() < self.idle_limit);
        Some((state.instances.keys().copied().collect(), state.version))
    }

    /// Whether the death of this process frees leases and members with this TTL (P18).
    pub(crate) fn covers_ttl(&self, ttl: Duration) -> bool {
        ttl <= self.tolerated_silence
    }

    /// Notes the use of an instance, and after a join also that the member's row must name the
    /// lock. Returns whether the store must be told of the instance.
    pub(crate) fn register(&self, instance: Instance, has_joined: bool) -> bool {
        let instance = Uuid::from_bytes(instance.to_bytes());
        let mut state = self.state.lock();
        let is_new = state.instances.insert(instance, Instant::now()).is_none();
        if is_new || has_joined {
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

/// How long the operating system tolerates a silent server before it closes our socket. Leases that
/// are trusted for longer must not be judged by our sockets.
const fn tolerated_silence(configured: Duration) -> Duration {
    if cfg!(target_os = "linux") {
        configured
    } else {
        Duration::from_secs(4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A service may start node after node over one connection.
    #[tokio::test(start_paused = true)]
    async fn an_instance_that_was_idle_for_long_is_reported_no_more() {
        let schema = Schema::new("x").expect("a name");
        let reports = LivenessReports::new(&PostgresConfig::new(""), &schema);
        let [used, idle] = [1, 2].map(Instance::from_random);
        assert!(reports.register(used, false) && reports.register(idle, false));
        assert!(!reports.register(used, false), "the store will know it");
        for _ in 0..4 {
            tokio::time::advance(reports.idle_limit / 3).await;
            reports.register(used, false);
        }
        let (instances, version) = reports.next_report(None).expect("a report");
        assert_eq!(instances, [Uuid::from_bytes(used.to_bytes())]);
        assert_eq!(version, 1);
        assert!(
            reports.register(idle, false),
            "used again, it is told again"
        );
        assert!(
            reports.next_report(Some(7)).is_none(),
            "a proof that is withdrawn is named no more"
        );
    }
}
