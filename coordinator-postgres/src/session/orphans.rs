//! Terminates the server processes that closed sessions leave behind (P24).
//!
//! A commit that waits for a synchronous standby doesn't notice that its client is gone, and the
//! same is true of a statement waiting for a lock behind a pooler. Each would hold a connection
//! slot until the standby returns. A pooler hides which process runs a statement, so every
//! statement ends with a comment that identifies its session.

use std::collections::VecDeque;

use coordinator_backend_kit::Mutex;
use tokio_postgres::Error;
use tracing::debug;

use super::client::Client;
use super::id::SessionId;

/// The maximum number of closed sessions tracked between reconnects.
const MAX_ORPHANS: usize = 32;

/// Only matches blocked processes, because a pooler could hand any other process to the application
/// at any time.
const IS_BLOCKED: &str = "(wait_event = 'SyncRep' or wait_event_type = 'Lock')";

/// Sessions that were closed while a statement may have been running.
#[derive(Debug, Default)]
pub(super) struct Orphans(Mutex<VecDeque<SessionId>>);

impl Orphans {
    pub(super) fn add(&self, id: SessionId) {
        let mut orphans = self.0.lock();
        if !orphans.contains(&id) {
            orphans.push_front(id);
            orphans.truncate(MAX_ORPHANS);
        }
    }

    /// Uses a new session to terminate the orphans' blocked processes. This method is cancel safe.
    pub(super) async fn terminate(&self, client: &Client) {
        let orphans = self.0.lock().clone();
        if orphans.is_empty() {
            return;
        }
        if let Err(error) = terminate_blocked(client, &orphans).await {
            debug!(%error, "cannot terminate the server processes of closed sessions");
            if error.as_db_error().is_none() {
                return;
            }
        }
        self.0.lock().retain(|id| !orphans.contains(id));
    }
}

async fn terminate_blocked(client: &Client, orphans: &VecDeque<SessionId>) -> Result<(), Error> {
    let patterns = orphans.iter().map(|id| id.pattern()).collect::<Vec<_>>().join("', '");
    let condition = format!("{IS_BLOCKED} and query like any (array['{patterns}'])");
    let find = format!("select pid from pg_catalog.pg_stat_activity where {condition}");
    for row in client.query_typed(&find, &[]).await? {
        client.terminate(row.try_get(0)?, &condition).await?;
    }
    Ok(())
}
