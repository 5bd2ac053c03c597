//! Rechecks the server's settings, identity and pub/sub mode.
//!
//! The check runs after every reconnect, in case of a failover. It also runs once a minute because
//! `CONFIG SET` and flushes don't cause a disconnect.

use std::sync::Weak;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::connections::Connections;

const INTERVAL: Duration = Duration::from_mins(1);
/// Delay before retrying a failed check.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs until the backend is dropped. `reconnects` changes whenever the notification connection is
/// restored.
pub(crate) async fn run(connections: Weak<Connections>, mut reconnects: watch::Receiver<u64>) {
    let mut delay = INTERVAL;
    loop {
        if let Ok(Err(_)) = timeout(delay, reconnects.changed()).await {
            return;
        }
        let Some(connections) = connections.upgrade() else {
            return;
        };
        delay = match connections.refresh_server_state().await {
            // Resume granting soon after an operator has repaired the settings.
            Ok(()) if connections.check_may_grant().is_err() => RETRY_AFTER,
            Ok(()) => INTERVAL,
            Err(error) => {
                tracing::debug!(%error, "cannot refresh Redis settings; retrying");
                RETRY_AFTER
            }
        };
    }
}
