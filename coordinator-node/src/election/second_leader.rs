//! Reports a process that leads an election by lease while this node leads it by vote (V13).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Key, LockBackend};
use tracing::{debug, error};

use crate::lease::LeaseState;
use crate::runtime::backend_call::call_within;
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;

const READ_INTERVAL: Duration = Duration::from_secs(30);

/// Watches the election's lease in the store, if there is one, until `term` ends. The term must not
/// hold that lease itself.
pub(super) fn watch(context: &Context, election: String, term: Arc<LeaseState>) {
    let Some(store) = context.backend.locks.clone() else {
        return;
    };
    context.spawn_until_stopped(async move {
        let key = &term.lease_info().key;
        loop {
            let round =
                async { tokio::join!(check(&*store, key, &election), sleep(READ_INTERVAL)) };
            tokio::select! {
                biased;
                _ = term.lost() => return,
                _ = round => {}
            }
        }
    });
}

async fn check(store: &dyn LockBackend, key: &Key, election: &str) {
    match call_within(READ_INTERVAL, store.holder(key)).await {
        Ok(Ok(None)) => {}
        Ok(Ok(Some(holder))) => error!(
            name = %election, holder = %holder.owner,
            "this member leads by vote while another candidate holds the election's lease, so \
             there may be two leaders; configure the same voters in every process"
        ),
        // The election doesn't depend on the store, so this isn't a problem with the node's health.
        outcome => debug!(name = %election, ?outcome, "cannot check for a second leader"),
    }
}
