//! Watches the next process in a ring of all processes of the schema.
//!
//! A session of its own waits for that process's liveness lock. When the lock is granted, the
//! server checks the death, marks the process, and notifies those who wait for its leases (P15).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Backoff;
use tokio::time::{sleep, timeout};
use tokio_postgres::Row;
use tracing::{debug, info};
use uuid::Uuid;

use crate::connections::Connections;
use crate::error::ConnectError;
use crate::notifier::NotificationKind;
use crate::query::{Param, ReadColumn as _};
use crate::server_info;
use crate::session::{Session, SessionOptions};
use crate::store_error::{StoreError, milliseconds};

const NEXT_PROCESS: &str = "select {schema}.process_next($1)";
const WATCH_PROCESS: &str = "call {schema}.process_watch($1, $2, null)";
/// Waits for locks only briefly, because heartbeats wait behind it.
const END_DEAD_MEMBERS: &str = "select {schema}.end_dead_members(10)";
/// Warms up the plans for a death.
const WARM_UP: &str = "select {schema}.rehearse_death()";

/// How long one statement waits before the ring is read again.
const WATCH_INTERVAL: Duration = Duration::from_secs(30);
/// When to end the members of a dead process again, if their records were locked.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long the server keeps an idle session after that: the network may have closed it on our side
/// alone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Ends the wait of the watching session. After a fail-over another program's session may have this PID, so the statement is compared.
const CANCEL: &str = "select pg_catalog.pg_cancel_backend(a.pid) from pg_catalog.pg_stat_activity as a \
    where a.pid = $1 and a.query like '%process_watch%'";
/// When to cancel a statement again that has not ended.
const CANCEL_RETRY_AFTER: Duration = Duration::from_millis(50);
/// After so many attempts the session is taken for dead.
const MAX_CANCELS: usize = 20;

/// Short, because no death is noticed while a connection attempt hangs.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Cancel safe.
pub(super) async fn watch(connections: Arc<Connections>) {
    let mut session = None;
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    loop {
        let mut liveness_lock = connections.liveness_lock.subscribe();
        match watch_next(&connections, &mut session).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                debug!(%error, "no other process is watched for a moment");
                session = None;
                let pause = backoff.next(&mut rand::rng());
                // A new proof means that the server can be reached again.
                drop(timeout(pause, liveness_lock.changed()).await);
            }
        }
    }
}

/// Watches one process until it has died, or until another one is to be watched.
async fn watch_next(
    connections: &Connections,
    session: &mut Option<Session>,
) -> Result<(), StoreError> {
    let mut liveness_lock = connections.liveness_lock.subscribe();
    let Some(own) = *liveness_lock.borrow_and_update() else {
        drop(liveness_lock.changed().await);
        return Ok(());
    };
    // Notified when the next process in the ring changes.
    let subject = Uuid::from_u128(u128::from(own.cast_unsigned()));
    let mut ring_changed = connections.listen(NotificationKind::Lease, subject);
    let row = connections.call_row(NEXT_PROCESS, &[&own]).await?;
    let next: Option<i64> = row.read(0)?;
    // True if our own lock changed, false if the ring did.
    let changed = async {
        tokio::select! {
            _ = ring_changed.notified() => false,
            _ = liveness_lock.changed() => true,
        }
    };
    let Some(next) = next else {
        // The process that marked the last other one dead may have failed before it ended its members.
        let all_ended = connections.call_row(END_DEAD_MEMBERS, &[]).await?;
        let all_ended: bool = all_ended.read(0)?;
        let pause = if all_ended {
            WATCH_INTERVAL
        } else {
            RETRY_AFTER
        };
        tokio::select! {
            _ = changed => {}
            () = sleep(pause) => {}
        }
        return Ok(());
    };
    if session.as_ref().is_none_or(Session::is_ended) {
        let dialled = timeout(DIAL_TIMEOUT, dial(connections)).await;
        let late = |_| StoreError::unavailable("the server did not let the watching session in");
        let refused = |error: ConnectError| StoreError::unavailable(error.to_string());
        *session = Some(dialled.map_err(late)?.map_err(refused)?);
    }
    let Some(watching) = session else {
        return Ok(());
    };
    let statement = connections.sql(WATCH_PROCESS);
    let interval = milliseconds(WATCH_INTERVAL);
    let parameters: [&dyn Param; _] = [&next, &interval];
    let answer = {
        let mut waits = std::pin::pin!(watching.query(&statement, &parameters));
        tokio::select! {
            answer = &mut waits => Some(answer?),
            // With a new lock, the new sessions may lead to another server.
            has_new_lock = changed => if has_new_lock { None } else { cancel(connections, watching, waits).await? },
        }
    };
    let Some(answer) = answer else {
        *session = None;
        return Ok(());
    };
    if answer.first().is_some_and(|row| row.get(0)) {
        info!("a process has ended, and whatever it held is free");
    }
    Ok(())
}

/// Cancels the statement that this session waits for. `None`: there was no answer.
async fn cancel(
    connections: &Connections,
    session: &Session,
    mut statement: Pin<&mut impl Future<Output = Result<Vec<Row>, StoreError>>>,
) -> Result<Option<Vec<Row>>, StoreError> {
    for _ in 0..MAX_CANCELS {
        connections.call(CANCEL, &[&session.pid()]).await?;
        // The statement usually ends now. But if it had not begun, the server has ignored the cancellation.
        if let Ok(answer) = timeout(CANCEL_RETRY_AFTER, statement.as_mut()).await {
            return Ok(Some(answer.unwrap_or_default()));
        }
    }
    Ok(None)
}

async fn dial(connections: &Connections) -> Result<Session, ConnectError> {
    let options = SessionOptions {
        idle: IDLE_TIMEOUT,
        silence: IDLE_TIMEOUT,
        custom_plans: false,
    };
    let session = connections.target.dial(Some(options)).await?;
    let server_info = server_info::handshake(&session, &connections.target).await?;
    server_info::refuse_pooler(&session, &server_info, &connections.target)?;
    // Only for speed after a death, so errors do not matter.
    drop(session.query(&connections.sql(WARM_UP), &[]).await);
    Ok(session)
}
