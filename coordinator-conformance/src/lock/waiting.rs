//! Helpers for the checks of waiters.
//!
//! The time for a wake-up is counted in round trips to the store, not by the clock. A busy machine
//! delays the round trips as much as the wake-up, so only their order matters.

use std::pin::pin;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key};
use tokio::time::sleep;

use super::client::Client;
use crate::report::{Stop, Verdict, broken};

/// The time allowed for a wake-up, to be counted by [`round_trips`].
pub(super) const SOON: Duration = Duration::from_secs(2);
/// The pause before each of the [`round_trips`].
const STEP: Duration = Duration::from_millis(20);

/// Takes at least `span`, in short pauses that are each followed by a round trip to the store.
pub(super) async fn round_trips(client: &Client<'_>, span: Duration) -> Verdict {
    let key = Key::new("round-trip");
    for _ in 0..span.as_millis() / STEP.as_millis() {
        sleep(STEP).await;
        client.holder(&key).await?;
    }
    Ok(())
}

/// Returns when the store has registered a wait that began earlier on the same connection. There is
/// no signal for that. So this completes a later wait on a free key, which needs the same
/// subscriptions and connections, and then a few round trips.
pub(super) async fn becomes_known(waiter: &Client<'_>, key: &Key) -> Verdict {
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

/// Waits for a turn and tries to acquire, until it succeeds. Relies on hints and does not poll.
pub(super) async fn take_turn(client: &Client<'_>, claim: &Claim) -> Result<FencingToken, Stop> {
    loop {
        let hint = client.backend.wait_turn(claim).await;
        hint.map_err(|error| broken("a hint from `wait_turn`", error))?;
        if let Acquisition::Granted(token) = client.acquire(claim).await? {
            return Ok(token);
        }
        // Spurious hints are allowed, so do not spin on them.
        sleep(Duration::from_millis(1)).await;
    }
}

/// Runs `waiting` alongside `release`. Fails if it has not finished before `deadline`, which starts
/// after the release.
pub(super) async fn served_before<T>(
    expected: &str,
    waiting: impl Future<Output = Result<T, Stop>>,
    release: impl Future<Output = Verdict>,
    deadline: impl Future<Output = Verdict>,
) -> Result<T, Stop> {
    let (mut waiting, mut release) = (pin!(waiting), pin!(release));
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
        passed = deadline => passed.and(Err(broken(expected, "still waiting"))),
    }
}
