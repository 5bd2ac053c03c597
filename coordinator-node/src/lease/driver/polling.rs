//! Notices a release on a store that doesn't wake waiters (P31).

use std::time::Duration;

use coordinator_core::{Key, LockBackend, Moment};

use crate::runtime::context::Context;

const SHORTEST_DELAY: Duration = Duration::from_millis(20);
/// The state machine rate-limits hints that are any closer together, so earlier polls only read the
/// lease.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the lease looks free, or after [`RETRY_INTERVAL`]. Reads are spaced by an eighth of
/// the time since the wait `began`, so an old wait sends none.
pub(super) async fn poll_for_release(
    context: &Context,
    locks: &dyn LockBackend,
    key: &Key,
    began: Moment,
) {
    let retry_at = context.now() + RETRY_INTERVAL;
    loop {
        let now = context.now();
        let read_at = now + (now.since(began) / 8).max(SHORTEST_DELAY);
        if read_at >= retry_at {
            return context.clock.sleep_until(Some(retry_at)).await;
        }
        context.clock.sleep_until(Some(read_at)).await;
        if let Some(Ok(None)) = context.clock.timeout_at(retry_at, locks.holder(key)).await {
            return;
        }
    }
}
