//! Canceled acquires.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use anyhow::Context as _;
use coordinator_node::LockConfig;
use tokio::time::{Instant, timeout, timeout_at};

use super::kit::{LONG, LONG_TTL, Sandbox, Store as _, Tested};
use super::node;

/// Polls a future up to `times` times, then drops it.
async fn polled<F: Future>(future: F, times: usize) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut left = times;
    poll_fn(|context| {
        if left == 0 {
            return Poll::Ready(None);
        }
        left -= 1;
        future.as_mut().poll(context).map(Some)
    })
    .await
}

/// E19: no matter when an acquire of a free lock is dropped, another member gets the lock without
/// waiting for a lease to expire.
#[tokio::test]
async fn e19_a_dropped_acquire_leaves_no_orphaned_lock() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        let lock = LockConfig::new("l").ttl(LONG_TTL);
        for round in 0..24_u64 {
            // If the canceled acquire leaked a lease, this would time out.
            let deadline = Instant::now() + LONG;
            let wanted = a.lock(lock.clone());
            if round % 2 == 0 {
                drop(polled(wanted.acquire(), usize::try_from(round / 2)?).await);
            } else {
                // Vary the timeout so that cancellation happens anywhere from before the first
                // statement to after the reply.
                drop(timeout(Duration::from_micros(400 * round), wanted.acquire()).await);
            }
            let free = b.lock(lock.clone());
            let held = timeout_at(deadline, free.acquire()).await;
            let held = held.with_context(|| format!("{sandbox}, round {round}"))?;
            held?.release().await?;
        }
        a.shutdown().await?;
        b.shutdown().await?;
    }
    Ok(())
}
