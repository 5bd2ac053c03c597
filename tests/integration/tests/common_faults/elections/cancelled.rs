//! Acquires that are cancelled.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use coordinator_node::LockConfig;
use tokio::time::timeout;

use super::{AT_ONCE, node};
use crate::kit::{LONG, Sandbox, Store as _, Tested};

/// Polls a future `times` times, and drops it.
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

/// E19: an acquire of a free lock is dropped at any point. Each time, another member gets the lock at once.
#[tokio::test]
async fn e19_an_acquire_that_is_dropped_leaves_no_lock_that_nobody_holds() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        let lock = LockConfig::new("l").ttl(Duration::from_secs(20));
        for round in 0..24_u64 {
            let wanted = a.lock(lock.clone());
            if round % 2 == 0 {
                drop(polled(wanted.acquire(), usize::try_from(round / 2)?).await);
            } else {
                // From before the first statement until after the answer.
                drop(timeout(Duration::from_micros(400 * round), wanted.acquire()).await);
            }
            let free = b.lock(lock.clone());
            let held = timeout(LONG, free.acquire());
            let began = std::time::Instant::now();
            held.await??.release().await?;
            assert!(
                began.elapsed() < AT_ONCE * 2,
                "{sandbox}, round {round}: {:?}",
                began.elapsed()
            );
        }
        a.shutdown().await?;
        b.shutdown().await?;
    }
    Ok(())
}

/// E19, D2: a waiting acquire that is dropped also leaves the store's queue, and the lock goes to the next waiter.
#[tokio::test]
async fn e19_a_wait_that_is_dropped_leaves_the_queue() -> Tested {
    for sandbox in Sandbox::each() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        let lock = LockConfig::new("l").ttl(Duration::from_secs(20));
        let held = a.lock(lock.clone()).acquire().await?;
        for round in 0..5 {
            let wanted = b.lock(lock.clone());
            let mut wait = Box::pin(wanted.acquire());
            let waits = sandbox.until_waiting(1);
            tokio::select! {
                biased;
                held = &mut wait => anyhow::bail!("round {round}: it has the lock: {held:?}"),
                waits = waits => waits?,
            }
            drop(wait);
            let began = std::time::Instant::now();
            sandbox.until_waiting(0).await?;
            assert!(
                began.elapsed() < AT_ONCE * 2,
                "round {round}: it waited still"
            );
        }
        held.release().await?;
        timeout(AT_ONCE * 2, b.lock(lock).acquire())
            .await??
            .release()
            .await?;
        a.shutdown().await?;
        b.shutdown().await?;
    }
    Ok(())
}
