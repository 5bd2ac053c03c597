//! Detects a connection that has gone silent while its server is healthy (T8).
//!
//! A new connection doesn't prove much by working, because the old one may be waiting for a lock,
//! the disk or a standby. It therefore asks the server what the old session is doing.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use coordinator_backend_kit::__private::{GRACE, PROBE_INTERVAL};
use coordinator_backend_kit::lenient_timeout;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Session, Target};
use crate::store_error::{OWN_POOL_ADVICE, unsigned};

/// The reason recorded when a silent session is abandoned.
pub(crate) const SILENT: &str = "the connection went silent, although new connections work";

/// The minimum time between a session's warnings about the pooler's pool.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Returns whether the server is a primary that isn't working on any of the session's statements.
/// Behind a pooler, only the statement's tag identifies the session. A state that the server
/// doesn't track or won't show counts as work.
///
/// The second column is the number of microseconds since a dedicated backend last responded.
const IS_IDLE: &str = "select not pg_catalog.pg_is_in_recovery() and not exists (\
    select from pg_catalog.pg_stat_activity as a \
    where (a.pid = $1 or a.query like $2) and a.pid <> pg_catalog.pg_backend_pid() \
    and (a.state like 'idle%' or a.wait_event_type = 'Client') is not true), \
    (select (extract(epoch from pg_catalog.clock_timestamp() - a.state_change) * 1000000)::bigint \
    from pg_catalog.pg_stat_activity as a where a.pid = $1)";

enum BackendState {
    Busy,
    /// The session's last response was sent at least this long ago.
    Idle(Duration),
}

impl Target {
    /// Waits until a new connection shows that `session` has gone silent. Only call this while a
    /// request is in flight. This method is cancel safe.
    pub(crate) async fn until_silent(&self, session: &Session) {
        let mut check = pin!(self.check_until_silent(session));
        // A publisher's round trip can outlive the caller's runtime, so use the backend's timers.
        poll_fn(|context| {
            let _backend = self.runtime.enter();
            check.as_mut().poll(context)
        })
        .await;
    }

    async fn check_until_silent(&self, session: &Session) {
        let requested_at = Instant::now();
        let activity = &session.socket.activity;
        loop {
            let due = activity.quiet_since(requested_at) + activity.patience();
            if Instant::now() < due {
                sleep_until(due).await;
                continue;
            }
            let received = activity.last_received();
            let is_quiet = || activity.last_received() == received;
            // Concurrent requests share one extra connection.
            let mut warned_at = session.silence_check.lock().await;
            let on_stall = || {
                if is_quiet() && !session.is_dedicated() {
                    self.warn_about_pool(&mut warned_at);
                }
            };
            if Box::pin(self.finds_idle(session, is_quiet, on_stall)).await {
                return;
            }
        }
    }

    /// Asks the server about `session` for as long as it `is_quiet`. Returns `true` once the server
    /// turns out to owe it nothing, and leaves the new connection as its replacement.
    ///
    /// Calls `on_stall` whenever the new connection gets no response either.
    async fn finds_idle(
        &self,
        session: &Session,
        is_quiet: impl Fn() -> bool,
        mut on_stall: impl FnMut(),
    ) -> bool {
        let mut probe = None;
        while is_quiet() {
            if probe.is_none() {
                // Opening a session can include a statement, which a pooler would queue.
                let mut dial = pin!(self.dial_same_host(session));
                let patience = session.socket.activity.patience();
                probe = if let Ok(dialed) = timeout(patience, &mut dial).await {
                    dialed.ok()
                } else {
                    on_stall();
                    dial.await.ok()
                };
            }
            let sent_at = Instant::now();
            let state = match &probe {
                Some(probe) => state_of(session, probe).await,
                None => None,
            };
            match state {
                Some(BackendState::Idle(age)) => {
                    sleep(sent_at.elapsed().max(GRACE).saturating_sub(age)).await;
                    if !is_quiet() {
                        return false;
                    }
                    *session.replacement.lock() = probe.map(Box::new);
                    return true;
                }
                Some(BackendState::Busy) => {}
                None => {
                    if probe.take().is_some() {
                        on_stall();
                    }
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
        false
    }

    fn warn_about_pool(&self, warned_at: &mut Option<Instant>) {
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        tracing::warn!(
            host = self.hosts_for_display(),
            "no response through the pooler, even on a new connection: unless Postgres is \
             unreachable, the pooler's pool is probably exhausted by other clients; \
             {OWN_POOL_ADVICE}"
        );
    }
}

/// Returns `None` if `probe` gets no response either.
async fn state_of(session: &Session, probe: &Session) -> Option<BackendState> {
    let patience = probe.socket.activity.patience();
    let tag = session.id.pattern();
    let query = async { probe.query(IS_IDLE, &[&session.dedicated_pid, &tag]).await };
    let rows = lenient_timeout(patience, query).await.ok()?.ok()?;
    let row = rows.first()?;
    let is_idle: bool = row.try_get(0).ok()?;
    let age: Option<i64> = row.try_get(1).ok()?;
    let age = Duration::from_micros(unsigned(age.unwrap_or_default()));
    Some(if is_idle { BackendState::Idle(age) } else { BackendState::Busy })
}
