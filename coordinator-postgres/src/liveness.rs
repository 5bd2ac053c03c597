//! The liveness proof: an advisory lock shared by the control and listening sessions, and a row
//! that refers to that lock (P12 to P18). One proof covers all of a process's leases and members.
//!
//! Once the server sees both sessions close, other processes can take over our leases immediately.
//! If one session is lost, we therefore withdraw the proof first, and keep both sockets open until
//! the store acknowledges the withdrawal. The same goes for sessions that have gone silent (T8), so
//! replacing them doesn't pause any work.
//!
//! The protocol is model-checked in `tests/models/src/takeover.rs`. The tests also verify that
//! omitting any rule makes the model check fail.

mod watch;

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Backoff, Instance};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use uuid::Uuid;

use crate::connections::Connections;
use crate::liveness_reports::{InstanceUse, LivenessProof, LivenessSessions, ReportOutcome};
use crate::store_error::StoreError;

/// Notifies our predecessor in the ring to start watching us.
const NOTIFY_WATCHER: &str = "select {schema}.process_enters($1)";
/// How long a join waits for the liveness report.
const JOIN_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Maintains the liveness proof and watches the next process. Both sessions stay open until this is
/// dropped or the backend is closed, even if the runtime shuts down (P16).
#[derive(Debug)]
pub(crate) struct Liveness {
    connections: Arc<Connections>,
    _task: AbortOnDropHandle<()>,
}

impl Liveness {
    pub(crate) fn start(connections: &Arc<Connections>) -> Arc<Self> {
        Arc::new(Self {
            connections: connections.clone(),
            _task: AbortOnDropHandle::new(tokio::spawn(run(connections.clone()))),
        })
    }

    /// Extends the proof to the leases of this instance. Call it whenever the instance is used.
    pub(crate) fn cover(&self, instance: Instance) {
        let is_new = self.connections.reports.register(instance, InstanceUse::Request);
        if is_new {
            drop(self.spawn_update());
        }
    }

    /// Extends the proof to a member that just joined, and waits briefly for the store to record
    /// it.
    pub(crate) async fn cover_member(&self, instance: Instance) {
        self.connections.reports.register(instance, InstanceUse::Join);
        let _timed_out = timeout(JOIN_REPORT_TIMEOUT, self.spawn_update()).await;
    }

    /// Updates the proof in a separate task, so that canceling the caller can't leave the outcome
    /// unknown.
    fn spawn_update(&self) -> tokio::task::JoinHandle<()> {
        let connections = self.connections.clone();
        self.connections.runtime.spawn(async move {
            if let Err(error) = update_proof(&connections).await {
                debug!(%error, "cannot update the liveness proof");
                connections.reports.update_failed.notify_one();
            }
        })
    }

    /// Returns the server run in which our proof is valid, provided that the proof covers a member
    /// with this TTL.
    pub(crate) fn proven_server_run(&self, ttl: Duration) -> Option<String> {
        let reports = &self.connections.reports;
        let is_covered = reports.fast_death && reports.covers_ttl(ttl);
        let state = reports.state.lock();
        let proof = state.proof.as_ref()?;
        if !is_covered || proof.withdrawn {
            return None;
        }
        proof.run.clone()
    }

    /// Returns how many times both sessions have been lost. Losing both allows the server to
    /// declare this process dead.
    pub(crate) fn session_losses(&self) -> u64 {
        *self.connections.reports.session_losses.borrow()
    }

    /// Waits until [`session_losses`](Self::session_losses) exceeds `losses_seen`. This method is
    /// cancel safe.
    pub(crate) async fn session_lost_since(&self, losses_seen: u64) {
        let mut session_losses = self.connections.reports.session_losses.subscribe();
        // This can't fail, because `self` keeps the sender alive.
        drop(session_losses.wait_for(|count| *count > losses_seen).await);
    }
}

async fn run(connections: Arc<Connections>) {
    loop {
        run_until_closed(&connections).await;
        connections.target.closer.reopened().await;
        connections.set_closed(false);
    }
}

/// Runs until the backend is closed, and then closes the sessions.
async fn run_until_closed(connections: &Connections) {
    let mut watch_session = None;
    let tasks = async {
        tokio::join!(maintain_proof(connections), watch::watch(connections, &mut watch_session));
    };
    connections.target.closer.until_closed(Box::pin(tasks)).await;
    if let Some(session) = watch_session {
        watch::stop(connections, session).await;
    }
    connections.set_closed(true);
    let _no_update = connections.reports.update_mutex.lock().await;
    connections.reports.abandon_proof();
}

async fn maintain_proof(connections: &Connections) {
    let Some(listener) = connections.listener() else {
        return; // Behind a pooler there is no proof, and leases expire by TTL.
    };
    let mut control = connections.control().state();
    let mut listener = listener.state();
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
    loop {
        control.mark_unchanged();
        listener.mark_unchanged();
        let delay = match update_proof(connections).await {
            Ok(()) => {
                backoff.reset();
                Duration::MAX
            }
            Err(error) => {
                debug!(%error, "cannot update the liveness proof");
                backoff.next(&mut rand::rng())
            }
        };
        tokio::select! {
            changed = control.changed() => if changed.is_err() { return },
            changed = listener.changed() => if changed.is_err() { return },
            () = connections.reports.update_failed.notified() => {}
            () = sleep(delay) => {}
        }
    }
}

/// Updates the stored proof to match the current sessions.
async fn update_proof(connections: &Connections) -> Result<(), StoreError> {
    let reports = &connections.reports;
    let _guard = reports.update_mutex.lock().await;
    let sessions = connections.direct_sessions();
    let proof = reports.state.lock().proof.clone();
    let proof = match (&sessions, proof) {
        (Some(sessions), Some(proof)) if proof.is_held_by(sessions) => Some(proof),
        (_, Some(_)) => {
            let session = connections.control().session().await?;
            reports.withdraw(&session).await?;
            None
        }
        (_, None) => None,
    };

    let Some(sessions) = sessions else {
        return Ok(());
    };
    if reports.state.lock().instances.is_empty() {
        return Ok(());
    }
    let is_acknowledged = proof.as_ref().is_some_and(|proof| proof.run.is_some());
    if is_acknowledged && reports.state.lock().unreported.is_empty() {
        return Ok(());
    }

    let proof = match proof {
        Some(proof) => proof,
        None => take_lock(connections, sessions).await?,
    };
    let reported = std::mem::take(&mut reports.state.lock().unreported);
    let outcome = reports.report(&proof.sessions.control, Some(proof.lock)).await;
    let ReportOutcome { run, was_dead } = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            reports.state.lock().unreported.extend(reported);
            return Err(error);
        }
    };
    if was_dead {
        reports.notify_holders();
    }
    if let Some(current) = &mut reports.state.lock().proof
        && current.lock == proof.lock
    {
        current.run = Some(run);
    }

    // Another node on the same backend doesn't change the ring. If our rows were deleted by
    // hand, the watcher finds us at its next periodic lookup.
    let has_other_instances = reports.state.lock().instances.len() > reported.len();
    if was_dead || proof.run.is_none() || !has_other_instances {
        let notify = connections.sql(NOTIFY_WATCHER);
        // The periodic lookup also makes up for a notification that fails.
        drop(proof.sessions.control.query(&notify, &[&proof.lock]).await);
    }
    // Restart the watch task with the new lock.
    connections
        .liveness_lock
        .send_if_modified(|liveness_lock| liveness_lock.replace(proof.lock) != Some(proof.lock));
    Ok(())
}

/// Takes a fresh lock for a new proof. Our watcher is waiting for the old lock, and its exclusive
/// request would block our shared requests.
async fn take_lock(
    connections: &Connections,
    sessions: LivenessSessions,
) -> Result<LivenessProof, StoreError> {
    let name = Uuid::from_u128(rand::random()).to_string();
    let lock_id = connections.schema.advisory_key("process", &name);
    for session in sessions.both() {
        session.query("select pg_catalog.pg_advisory_lock_shared($1)", &[&lock_id]).await?;
    }

    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let proof = LivenessProof {
        lock: lock_id,
        sessions,
        run: None,
        holders_notified: false,
        withdrawn: false,
        _stop_watching: Arc::new(stop.drop_guard()),
    };
    connections.reports.state.lock().proof = Some(proof.clone());

    let control = proof.sessions.control.loss_signal();
    let listener = proof.sessions.listener.loss_signal();
    let reports = Arc::downgrade(&connections.reports);
    let both_end = async move {
        tokio::join!(control, listener);
        if let Some(reports) = reports.upgrade() {
            reports.sessions_lost(lock_id);
        }
    };
    tokio::spawn(async move { stopped.run_until_cancelled(both_end).await });
    Ok(proof)
}
