//! Extra checks for data loss that a reconnect or probe wouldn't reveal (I1). They run when the
//! store fails to find a lease that is still within its trust window, periodically behind a pooler,
//! and frequently if the store is promised to be lossless (I10).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use crate::connections::Connections;
use crate::data_check::{CHECK_DATA, Check};
use crate::store_error::classify;

/// The check interval when there is no listening session to probe.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The check interval under the promise. A failover may not close our connections, and the short
/// quarantine doesn't wait for our next renewal.
const PROMISE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct LossDetector {
    last_check: tokio::sync::Mutex<Option<LastCheck>>,
    _poll: Option<AbortOnDropHandle<()>>,
    _verify_promise: AbortOnDropHandle<()>,
}

#[derive(Debug, Clone, Copy)]
struct LastCheck {
    started_at: Instant,
    is_quarantined: bool,
}

impl LossDetector {
    pub(super) fn start(connections: &Arc<Connections>) -> Self {
        let must_poll = connections.listener().is_none() && !connections.config.is_read_only;
        Self {
            last_check: tokio::sync::Mutex::default(),
            _poll: must_poll.then(|| connections.spawn_while_open(poll)),
            _verify_promise: connections.spawn_while_open(verify_promise),
        }
    }

    /// Checks for data loss, and returns whether the store is now in quarantine. Concurrent callers
    /// share a check because thousands of renewals may fail at the same time. This method is cancel
    /// safe.
    pub(super) async fn check(&self, connections: &Connections) -> bool {
        let requested_at = Instant::now();
        let mut last_check = self.last_check.lock().await;
        if let Some(LastCheck { started_at, is_quarantined }) = *last_check
            && started_at > requested_at
        {
            return is_quarantined;
        }
        let started_at = Instant::now();
        let is_quarantined = run(connections, connections.data_check.begin()).await;
        *last_check = Some(LastCheck { started_at, is_quarantined });
        is_quarantined
    }
}

async fn poll(connections: Arc<Connections>) {
    loop {
        sleep(POLL_INTERVAL).await;
        run(&connections, connections.data_check.begin().without_grant()).await;
    }
}

async fn verify_promise(connections: Arc<Connections>) {
    let mut is_lossless = connections.data_check.is_lossless.subscribe();
    while is_lossless.wait_for(|is_lossless| *is_lossless).await.is_ok() {
        sleep(PROMISE_INTERVAL).await;
        // A check must be sent as soon as it is prepared, and a new session runs its own.
        let check = connections.data_check.begin().without_grant();
        if check.has_writes() && connections.control().current().is_some() {
            run(&connections, check).await;
        }
    }
}

/// Returns whether the store is known to be in quarantine.
pub(super) async fn run(connections: &Connections, check: Check<'_>) -> bool {
    let row = connections.call_row(CHECK_DATA, &check.parameters()).await;
    match row.and_then(|row| check.finish(&row).map_err(classify)) {
        Ok(checked) => checked.is_quarantined,
        Err(error) => {
            debug!(%error, "cannot check the store for data loss");
            false
        }
    }
}
