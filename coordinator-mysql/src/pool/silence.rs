//! Replaces connections and connection attempts that have gone silent (T8).
//!
//! Every connection or attempt in use holds one of the pool's permits, so none of this exceeds
//! `max_connections`.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::PROBE_INTERVAL;
use coordinator_backend_kit::Credentials;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};

use super::{Access, Pool, Request, Response};
use crate::connector::Session;
use crate::error::{ConnectError, StoreResult};
use crate::statement::Statement;

/// How often an overdue statement or attempt reconsiders its options.
const TICK: Duration = Duration::from_millis(100);
/// A write gets more time than a read, because failing it makes its outcome unknown.
const WRITE_ALLOWANCE: Duration = Duration::from_millis(1500);

impl Pool {
    /// Opens a connection for a caller that holds a permit. If that takes too long, this may return
    /// another statement's connection instead.
    pub(super) async fn dial(&self, access: Access) -> Result<Session, ConnectError> {
        let attempts = |credentials| self.log_in_to_one_server(credentials, access);
        tokio::select! {
            biased;
            session = self.connector.connect(attempts) => session,
            session = self.borrow_connection() => Ok(session),
        }
    }

    async fn log_in_to_one_server(
        &self,
        credentials: Option<Credentials>,
        access: Access,
    ) -> Result<Session, ConnectError> {
        loop {
            let session = self.log_in(credentials.clone(), access).await?;
            if self.config().is_read_only || self.affinity.admits(session.server) {
                self.retire_other_boots(&session);
                return Ok(session);
            }
        }
    }

    /// Starts over whenever the attempt is overdue. One attempt per pool keeps running instead, in
    /// case the server is only slow.
    async fn log_in(
        &self,
        credentials: Option<Credentials>,
        access: Access,
    ) -> Result<Session, ConnectError> {
        let attempt = || self.connector.log_in(credentials.clone());
        let _patient_permit = loop {
            if let Ok(permit) = self.patient_login.try_acquire() {
                break permit;
            }
            tokio::select! {
                biased;
                session = attempt() => return session,
                () = self.pace.until_redial() => {}
            }
        };

        let extra_attempts = async {
            self.pace.until_redial().await;
            loop {
                let Some(_permit) = self.spare_permit(1) else {
                    sleep(TICK).await;
                    continue;
                };
                tokio::select! {
                    biased;
                    session = attempt() => return session,
                    () = self.pace.until_redial() => {}
                }
            }
        };
        let patient_attempt = async {
            let mut intervals = 1;
            loop {
                tokio::select! {
                    biased;
                    session = attempt() => return session,
                    () = self.until_crowded_out(intervals), if access == Access::Read => {}
                }
                intervals = if intervals < 8 { intervals * 2 } else { 1 };
            }
        };

        tokio::select! {
            biased;
            session = patient_attempt => session,
            session = extra_attempts => session,
        }
    }

    /// Waits until a read's attempt is overdue several times, and writes leave no room for a second
    /// attempt. Those writes may be waiting for this very connection to find out their fate (P27).
    async fn until_crowded_out(&self, intervals: u32) {
        for _ in 0..intervals {
            self.pace.until_login_is_overdue().await;
        }
        while self.limits.connections_without_writes() > 1 {
            sleep(TICK).await;
        }
    }

    async fn borrow_connection(&self) -> Session {
        let began = Instant::now();
        self.pace.until_login_is_overdue().await;
        loop {
            if let Some(session) = self.take_used_since(began) {
                return session;
            }
            sleep(TICK).await;
        }
    }

    /// Waits until a read is overdue, and repeats it on another connection. Returns `None` if the
    /// caller must first close its own connection to make room.
    pub(super) async fn repeat_read(&self, statement: &Statement) -> Option<StoreResult<Response>> {
        let sent_at = Instant::now();
        self.pace.until_overdue(Duration::ZERO).await;
        loop {
            // Leave room for a second attempt, in case the first one hangs too.
            if let Some(_permit) = self.spare_permit(2) {
                let session = match self.take_used_since(sent_at) {
                    Some(session) => Ok(session),
                    None => self.dial(Access::Read).await,
                };
                if let Ok(mut session) = session {
                    let response = self.send(&mut session, statement, Access::Read).await;
                    self.discard_unused_since(sent_at);
                    self.recycle(session, statement, &response);
                    return Some(response);
                }
                sleep(PROBE_INTERVAL).await;
            } else if sent_at.elapsed() >= self.pace.patience() && self.pace.may_give_up() {
                self.discard_unused_since(sent_at);
                return None;
            }
            sleep(TICK).await;
        }
    }

    /// Waits until a write's request or response has evidently been lost. A write that the server is
    /// still running is never given up.
    pub(super) async fn until_write_is_lost(self: &Arc<Self>, session: u64) {
        self.pace.until_overdue(WRITE_ALLOWANCE).await;
        let sessions = BTreeSet::from([session]);
        while !self.find_running(&sessions).await.is_ok_and(|running| running.is_empty()) {
            sleep(PROBE_INTERVAL).await;
        }
        // The response may be on its way, and may need a retransmission.
        sleep(PROBE_INTERVAL * 2).await;
    }

    /// Returns the sessions that are running a statement. Every user can see its own. After a
    /// failover, an ID may belong to the probe itself or to one of the server's threads.
    ///
    /// The future is boxed because it runs a statement.
    pub(super) fn find_running<'a>(
        self: &'a Arc<Self>,
        sessions: &'a BTreeSet<u64>,
    ) -> Pin<Box<dyn Future<Output = StoreResult<BTreeSet<u64>>> + Send + 'a>> {
        Box::pin(async move {
            let ids: Vec<_> = sessions.iter().map(u64::to_string).collect();
            let select = Statement::new(format!(
                "SELECT id FROM information_schema.processlist WHERE id IN ({}) \
                 AND command IN ('Query', 'Prepare', 'Execute', 'Killed') \
                 AND id <> CONNECTION_ID() AND user <> 'system user'",
                ids.join(",")
            ));
            let request = Request {
                statement: select,
                access: Access::Read,
                permits: self.limits.acquire_for_probe().await,
            };
            let rows = self.spawn(request).await?.rows;
            rows.iter().map(|row| row.number(0)).collect()
        })
    }

    /// Takes a permit if `needed` are free, and closes an idle connection if that makes room.
    fn spare_permit(&self, needed: usize) -> Option<SemaphorePermit<'_>> {
        if self.limits.connections.available_permits() < needed {
            return None;
        }
        let permit = self.limits.connections.try_acquire().ok()?;
        let mut idle = self.idle.lock();
        let excess = idle.len().saturating_sub(self.limits.connections.available_permits());
        idle.drain(..excess);
        Some(permit)
    }

    /// Takes an idle connection that has responded since `time`.
    fn take_used_since(&self, time: Instant) -> Option<Session> {
        let entry = self.idle.lock().pop_back_if(|entry| entry.used_at > time)?;
        Some(entry.session)
    }

    /// Whatever silenced one connection has probably silenced the idle ones too.
    fn discard_unused_since(&self, time: Instant) {
        self.idle.lock().retain(|entry| entry.used_at > time);
    }
}
