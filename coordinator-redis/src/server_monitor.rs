//! Queries the server again after each disconnection, because another server may have taken over,
//! and once a minute, because its settings may change, or its data be flushed, without a
//! disconnection.

use std::sync::Weak;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::connections::Connections;

/// The interval between two queries.
const INTERVAL: Duration = Duration::from_mins(1);
/// The pause after a failed query.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Queries until the backend is dropped. `reconnects` changes whenever the listening connection is
/// re-established.
pub(crate) async fn run(connections: Weak<Connections>, mut reconnects: watch::Receiver<u64>) {
    let mut pause = INTERVAL;
    loop {
        if let Ok(Err(_)) = timeout(pause, reconnects.changed()).await {
            return;
        }
        let Some(connections) = connections.upgrade() else {
            return;
        };
        pause = match connections.refresh_facts().await {
            Ok(()) => INTERVAL,
            Err(error) => {
                tracing::debug!(%error, "Redis does not say what it guarantees");
                RETRY_AFTER
            }
        };
    }
}
