//! Proves that this process lives, by an advisory lock that two of its sessions share, and a row
//! that names the lock (P12 to P18).
//!
//! When the server has seen both sessions end, others may take over this process's leases at once.
//! So when one of the two is lost, the store is told before anything else, and we close neither
//! session before the store has answered.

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
use crate::liveness_reports::LivenessProof;
use crate::session::Session;
use crate::store_error::StoreError;

/// Tells the process before ours in the ring to watch us.
const NOTIFY_WATCHER: &str = "select {schema}.process_enters($1)";
/// How long a joining member waits at most until its process is reported.
const JOIN_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Maintains the proof of life, and watches another process. Both sessions stay open as long as
/// this value lives, whatever happens to the runtime (P16).
#[derive(Debug)]
pub(crate) struct Liveness {
    connections: Arc<Connections>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Liveness {
    pub(crate) fn start(connections: &Arc<Connections>) -> Arc<Self> {
        Arc::new(Self {
            connections: connections.clone(),
            _tasks: [
                AbortOnDropHandle::new(tokio::spawn(maintain_proof(connections.clone()))),
                AbortOnDropHandle::new(tokio::spawn(watch::watch(connections.clone()))),
            ],
        })
    }

    /// Extends the proof to the leases of this instance. Call it whenever the instance is used.
    pub(crate) fn cover(&self, instance: Instance) {
        if self.connections.reports.register(instance, false) {
            drop(self.spawn_update());
        }
    }

    /// Extends the proof to a member that has joined. Waits briefly until the store knows.
    pub(crate) async fn cover_member(&self, instance: Instance) {
        self.connections.reports.register(instance, true);
        let _late = timeout(JOIN_REPORT_TIMEOUT, self.spawn_update()).await;
    }

    /// Runs as a task, so that it completes even if the caller gives up: the effect of its
    /// statements must be known.
    fn spawn_update(&self) -> tokio::task::JoinHandle<()> {
        let connections = self.connections.clone();
        self.connections.runtime.spawn(async move {
            if let Err(error) = update_proof(&connections).await {
                debug!(%error, "the store does not know yet that this process lives");
            }
        })
    }

    /// The run of the server in which the store has proof that this process lives, for heartbeats of
    /// a member with this TTL.
    pub(crate) fn proven_server_run(&self, ttl: Duration) -> Option<String> {
        let reports = &self.connections.reports;
        let covered = reports.fast_death && reports.covers_ttl(ttl);
        let state = reports.state.lock();
        let proof = state.proof.as_ref();
        let proof = proof.filter(|proof| covered && !proof.withdrawn)?;
        proof.run.clone()
    }

    /// How often the server may have taken this process for dead so far, because both its sessions
    /// ended.
    pub(crate) fn session_losses(&self) -> u64 {
        *self.connections.reports.session_losses.borrow()
    }

    /// Completes when both sessions have ended more often than `known`: the server may have taken
    /// this process for dead. Cancel safe.
    pub(crate) async fn session_lost_since(&self, known: u64) {
        let mut session_losses = self.connections.reports.session_losses.subscribe();
        // This cannot fail, because `self` keeps the sender.
        drop(session_losses.wait_for(|count| *count > known).await);
    }
}

async fn maintain_proof(connections: Arc<Connections>) {
    let Some(listener) = connections.listener() else {
        return; // Behind a pooler there is no proof, and leases end by their TTL.
    };
    let (mut control, mut listener) = (connections.control().state(), listener.state());
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
    loop {
        control.mark_unchanged();
        listener.mark_unchanged();
        let pause = match update_proof(&connections).await {
            Ok(()) => {
                backoff.reset();
                Duration::MAX
            }
            Err(error) => {
                debug!(%error, "the store does not know yet that this process lives");
                backoff.next(&mut rand::rng())
            }
        };
        tokio::select! {
            changed = control.changed() => if changed.is_err() { return },
            changed = listener.changed() => if changed.is_err() { return },
            () = sleep(pause) => {}
        }
    }
}

/// Brings the store's knowledge in line with the present sessions.
async fn update_proof(connections: &Connections) -> Result<(), StoreError> {
    let reports = &connections.reports;
    let _one = reports.update_mutex.lock().await;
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
    let Some(sessions) = sessions.filter(|_| !reports.state.lock().instances.is_empty()) else {
        return Ok(());
    };
    if proof.is_some() && reports.state.lock().unreported.is_empty() {
        return Ok(());
    }
    let proof = match proof {
        Some(proof) => proof,
        None => take_lock(connections, sessions).await?,
    };
    let reported = std::mem::take(&mut reports.state.lock().unreported);
    match reports.report(&proof.sessions[0], Some(proof.lock)).await {
        Ok((run, was_dead)) => {
            if was_dead {
                reports.notify_holders();
            }
            if let Some(known) = &mut reports.state.lock().proof
                && known.lock == proof.lock
            {
                known.run = Some(run);
            }
            let notify = connections.sql(NOTIFY_WATCHER);
            // This fails only with the session, and then a new proof follows.
            drop(proof.sessions[0].query(&notify, &[&proof.lock]).await);
            // The watch task starts over with the new lock.
            connections.liveness_lock.send_if_modified(|liveness_lock| {
                liveness_lock.replace(proof.lock) != Some(proof.lock)
            });
            Ok(())
        }
        Err(error) => {
            reports.state.lock().unreported.extend(reported);
            Err(error)
        }
    }
}

/// Takes a new lock for each proof. The process that watches us waits for the old one, and its
/// exclusive request would block our shared ones.
async fn take_lock(
    connections: &Connections,
    sessions: [Arc<Session>; 2],
) -> Result<LivenessProof, StoreError> {
    let name = Uuid::from_u128(rand::random()).to_string();
    let lock_id = connections.schema.advisory_key("process", &name);
    for session in &sessions {
        let taken = "select pg_catalog.pg_advisory_lock_shared($1)";
        session.query(taken, &[&lock_id]).await?;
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
    let (control, listener) = (
        proof.sessions[0].end_signal(),
        proof.sessions[1].end_signal(),
    );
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
