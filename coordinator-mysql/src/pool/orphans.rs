//! Counts abandoned writes toward `max_connections` until the server has finished them (P27).
//!
//! Closing a connection doesn't end a commit that is waiting for a replica or for disk space.
//! `KILL` might, but the commit would then become visible without having been replicated.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::permits::SessionPermits;
use super::{Access, Pool};
use crate::task::Task;

/// How often to ask the server about the writes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a statement waits for a permit that only an abandoned write can free.
const PATIENCE: Duration = Duration::from_millis(500);

/// The writes whose connections were closed before they had a response.
#[derive(Default)]
pub(super) struct Orphans {
    sessions: Mutex<Vec<(u64, SessionPermits)>>,
    added: Arc<Notify>,
    prober: Task,
}

impl Orphans {
    /// A closed backend runs no probes, so nothing else would free the permits.
    pub(super) fn forget(&self) {
        self.sessions.lock().clear();
    }
}

impl Pool {
    /// Keeps a session's permits until the server is no longer running its statement.
    pub(super) fn add_orphan(self: &Arc<Self>, session: u64, permits: SessionPermits) {
        let mut sessions = self.orphans.sessions.lock();
        if !self.spawner.closer.is_closed() {
            sessions.push((session, permits));
            drop(sessions);
            self.orphans.added.notify_one();
            self.keep_probing();
        }
    }

    /// Waits until abandoned writes hold every permit that a statement could use.
    pub(super) async fn until_stalled(self: &Arc<Self>, access: Access) -> StoreError {
        let limit = match access {
            Access::Read => self.limits.max_connections,
            Access::Write => self.limits.max_writes,
        };
        loop {
            sleep(PATIENCE).await;
            let count = self.orphans.sessions.lock().len();
            if count > 0 {
                // The task's runtime may have shut down.
                self.keep_probing();
            }
            if count >= limit {
                return StoreError::unavailable(format!(
                    "{count} earlier writes haven't completed, and still count toward \
                     `max_connections`; check whether MySQL is waiting for a semi-synchronous \
                     replica or for disk space"
                ));
            }
        }
    }

    fn keep_probing(self: &Arc<Self>) {
        self.orphans.prober.keep_running(&self.spawner, || {
            probe(Arc::downgrade(self), self.orphans.added.clone())
        });
    }

    /// Frees the permits of the writes that have ended. Returns whether any is known to be running.
    async fn release_orphans(self: &Arc<Self>) -> bool {
        let probed_ids: BTreeSet<_> =
            self.orphans.sessions.lock().iter().map(|(id, _)| *id).collect();
        if probed_ids.is_empty() {
            return false;
        }
        let Ok(running) = self.find_running(&probed_ids).await else {
            return false;
        };
        let mut sessions = self.orphans.sessions.lock();
        sessions.retain(|(id, _)| running.contains(id) || !probed_ids.contains(id));
        !running.is_empty()
    }
}

async fn probe(pool: Weak<Pool>, added: Arc<Notify>) {
    let mut is_stalled = false;
    while let Some(pool) = pool.upgrade() {
        if is_stalled {
            // A stalled primary keeps answering on its open connections after a failover.
            pool.retire();
        }
        is_stalled = pool.release_orphans().await;
        let is_done = pool.orphans.sessions.lock().is_empty();
        drop(pool);
        if is_done {
            added.notified().await;
        } else {
            sleep(PROBE_INTERVAL).await;
        }
    }
}
