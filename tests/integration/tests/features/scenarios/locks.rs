//! Locks, semaphores, read-write locks and multi-locks.

use anyhow::{Context as _, Result, ensure};
use coordinator_node::{AcquireError, LeaseView, ReleaseError};

use crate::fleet::Fleet;

/// A lock has one holder, and the next holder's token is higher.
pub(crate) async fn lock(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let (first, on_b) = (a.lock("report").acquire().await?, b.lock("report"));
    let token = first.token()?;
    let attempt = || on_b.try_acquire();
    let second = hand_off(first.view(), first.release(), attempt, on_b.acquire()).await?;
    ensure!(second.token()? > token);
    Ok(())
}

/// A semaphore admits exactly its limit, and a waiter gets the slot that is released.
pub(crate) async fn semaphore(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let (on_a, on_b) = (a.semaphore("gpu", 2), b.semaphore("gpu", 2));
    let (first, second) = (on_a.acquire().await?, on_b.acquire().await?);
    let (slot, token) = (first.slot(), first.token()?);
    ensure!(second.slot() != slot);
    let attempt = || on_a.try_acquire();
    let third = hand_off(first.view(), first.release(), attempt, on_b.acquire()).await?;
    ensure!(third.slot() == slot && third.token()? > token);
    ensure!(second.token().is_ok());
    Ok(())
}

/// Readers share the lock, and a writer excludes both readers and other writers.
pub(crate) async fn read_write_lock(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let (on_a, on_b) = (a.rw_lock("index"), b.rw_lock("index"));
    let (first, second) = (on_a.read().acquire().await?, on_b.read().acquire().await?);
    ensure!(first.token().is_ok(), "the second reader displaced the first");
    second.release().await?;

    let (attempt, waiter) = (|| on_b.write().try_acquire(), on_b.write().acquire());
    let writer = hand_off(first.view(), first.release(), attempt, waiter).await?;
    let token = writer.token()?;

    let (attempt, waiter) = (|| on_a.read().try_acquire(), on_a.write().acquire());
    let next = hand_off(writer.view(), writer.release(), attempt, waiter).await?;
    ensure!(next.token()? > token);
    Ok(())
}

/// A multi-lock holds all of its locks or none of them, in whatever order they are listed.
pub(crate) async fn multi_lock(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let first = a.locks(["x", "y"]).acquire().await?;
    let tokens = (first.token_of("x")?, first.token_of("y")?);
    ensure!(b.locks(["w", "x"]).try_acquire().await?.is_none());
    let _free = b.lock("w").try_acquire().await?.context("the failed attempt kept a lock")?;
    let (attempt, waiter) = (|| b.lock("y").try_acquire(), b.locks(["y", "x"]).acquire());
    let second = hand_off(first.view(), first.release(), attempt, waiter).await?;
    ensure!(second.token_of("x")? > tokens.0 && second.token_of("y")? > tokens.1);
    Ok(())
}

/// Checks that the `holder` excludes both an `attempt` and a `waiter`. Then releases the holder's
/// lease, and returns the waiter's guard.
async fn hand_off<G, A: Future<Output = Result<Option<G>, AcquireError>>, W>(
    holder: LeaseView,
    release: impl Future<Output = Result<(), ReleaseError>>,
    attempt: impl Fn() -> A,
    waiter: impl Future<Output = Result<W, AcquireError>>,
) -> Result<W> {
    ensure!(attempt().await?.is_none(), "the holder doesn't exclude others");
    let wait = async {
        let guard = waiter.await?;
        ensure!(holder.token().is_err(), "the previous holder's lease is still valid");
        Ok(guard)
    };
    let release = async {
        // This also gives the waiter time to reach the store.
        ensure!(attempt().await?.is_none(), "the holder no longer excludes others");
        Ok(release.await?)
    };
    Ok(tokio::try_join!(wait, release)?.0)
}
