//! Helpers for checks that involve waiters.
//!
//! Wakeup timeouts are measured in round trips to the store instead of elapsed time. A busy machine
//! slows wakeups and round trips equally, which keeps the checks from being flaky.

use std::pin::pin;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key};
use tokio::time::sleep;

use super::client::Client;
use crate::report::{Stop, Verdict, violation};

/// The time allowed for a wakeup, as measured by [`round_trips`].
pub(super) const SOON: Duration = Duration::from_secs(2);
/// The delay before each request in [`round_trips`].
const STEP: Duration = Duration::from_millis(20);

/// Alternates short sleeps with round trips to the store until the sleeps add up to `duration`.
pub(super) async fn round_trips(client: &Client<'_>, duration: Duration) -> Verdict {
    let key = Key::new("round-trip");
    for _ in 0..duration.as_millis() / STEP.as_millis() {
        sleep(STEP).await;
        client.holder(&key).await?;
    }
    Ok(())
}

/// Waits for the store to register an earlier `wait_turn` on the same connection. The trait doesn't
/// signal this, so we complete another wait on a free key and then make a few round trips. That
/// second wait needs the same subscriptions and connections as the first.
pub(super) async fn wait_until_queued(waiter: &Client<'_>, key: &Key) -> Verdict {
    sleep(Duration::from_millis(10)).await;
    let lab = waiter.lab;
    if !lab.waits_on_free_keys.get() {
        let free = Key::new(format!("free-{}", lab.instance()));
        let claim = waiter.claim(&free, lab.long());
        tokio::select! {
            biased;
            _hint = waiter.backend.wait_turn(&claim) => {}
            waited = round_trips(waiter, SOON) => {
                waited?;
                lab.waits_on_free_keys.set(true);
            }
        }
    }
    for _ in 0..3 {
        waiter.holder(key).await?;
    }
    Ok(())
}

/// Alternates between waiting and trying to acquire the lease until it is granted. Relies on
/// wakeups instead of polling.
pub(super) async fn take_turn(client: &Client<'_>, claim: &Claim) -> Result<FencingToken, Stop> {
    loop {
        client
            .backend
            .wait_turn(claim)
            .await
            .map_err(|error| violation("`wait_turn` to succeed", error))?;
        if let Acquisition::Granted(token) = client.acquire(claim).await? {
            return Ok(token);
        }
        // Spurious wakeups are allowed, so avoid a busy loop.
        sleep(Duration::from_millis(1)).await;
    }
}

/// Runs `waiting` and `release` concurrently, then starts `deadline` once the release completes.
/// Fails if `deadline` finishes before `waiting`.
pub(super) async fn served_before<T>(
    expected: &str,
    waiting: impl Future<Output = Result<T, Stop>>,
    release: impl Future<Output = Verdict>,
    deadline: impl Future<Output = Verdict>,
) -> Result<T, Stop> {
    let mut waiting = pin!(waiting);
    let mut release = pin!(release);
    tokio::select! {
        biased;
        served = &mut waiting => {
            let served = served?;
            return release.await.map(|()| served);
        }
        released = &mut release => released?,
    }
    tokio::select! {
        biased;
        served = waiting => served,
        expired = deadline => {
            expired?;
            Err(violation(expected, "still waiting"))
        }
    }
}
