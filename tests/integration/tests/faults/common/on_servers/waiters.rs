//! The wait queue, which only Postgres and Redis have.

use super::common::elections::node;
use super::kit::{LONG, LONG_TTL, Sandbox, Store as _, Tested};
use anyhow::Context as _;
use coordinator_node::LockConfig;
use tokio::time::{Instant, timeout_at};

/// E19, D2: dropping a pending acquire removes it from the store's queue, and the lock goes to the
/// next waiter.
#[tokio::test]
async fn e19_a_wait_that_is_dropped_leaves_the_queue() -> Tested {
    for sandbox in Sandbox::each() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        let lock = LockConfig::new("l").ttl(LONG_TTL);
        sandbox.disable_polling().await?;
        // This times out if the waiter has to wait for the lease or five stale queue entries to
        // expire.
        let deadline = Instant::now() + LONG;
        let held = a.lock(lock.clone()).acquire().await?;
        for round in 0..5 {
            let wanted = b.lock(lock.clone());
            let mut wait = Box::pin(wanted.acquire());
            let waits = sandbox.until_waiting(1);
            tokio::select! {
                biased;
                held = &mut wait => anyhow::bail!("round {round}: acquire returned while the lock was held: {held:?}"),
                waits = waits => waits?,
            }
            drop(wait);
            let left = timeout_at(deadline, sandbox.until_waiting(0)).await;
            left.with_context(|| format!("round {round}: the dropped waiter is still queued"))??;
        }
        held.release().await?;
        timeout_at(deadline, b.lock(lock).acquire()).await??.release().await?;
        a.shutdown().await?;
        b.shutdown().await?;
    }
    Ok(())
}
