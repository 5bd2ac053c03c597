//! Checks holder information, which must be accurate, and wakeups, which are only hints.

use std::time::Duration;

use coordinator_core::{Acquisition, Key};
use tokio::time::{Instant, sleep, timeout};

use super::client::Locks;
use super::waiting::{SOON, round_trips, served_before, take_turn, wait_until_queued};
use crate::join::join_all;
use crate::lab::{LONG, SHORT};
use crate::probe::poll_times;
use crate::report::{Stop, Verdict, require, violation};
use crate::skip::Skip;

/// The minimum time a lease stays reserved for a woken waiter.
const SHORTEST_TURN: Duration = Duration::from_millis(125);

pub(super) async fn the_holder_is_told_truly(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    bob.require_free(&key, "before any grant").await?;
    let (claim, token) = ann.take(&key, lab.long()).await?;
    bob.require_holder(&key, &ann, token).await?;
    ann.require_holder(&key, &ann, token).await?;
    ann.release_held(&claim, token).await?;
    bob.require_free(&key, "after the release").await?;
    ann.take(&key, SHORT).await?;
    lab.eventually("`holder` to report no holder", SHORT, async || {
        Ok(bob.holder(&key).await?.is_none())
    })
    .await
}

pub(super) async fn a_lease_is_said_to_last_no_longer_than_its_ttl(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let ttl = lab.long();
    ann.take(&key, ttl).await?;
    let reported =
        [Some(bob.refused(&key, "another client holds it").await?), bob.holder(&key).await?];
    let durations: Vec<_> = reported.into_iter().filter_map(|holder| holder?.free_in).collect();
    if durations.is_empty() {
        return Err(Stop::Skip(Skip::NoFreeIn));
    }
    require(
        durations.iter().all(|duration| !duration.is_zero() && *duration <= ttl),
        format!("`free_in` to be nonzero and at most {ttl:?}"),
        durations,
    )
}

pub(super) async fn a_waiter_is_woken_by_a_release(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    if !bob.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    for _ in 0..3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let next = bob.claim(&key, lab.long());
        let release = async {
            wait_until_queued(&bob, &key).await?;
            ann.release_held(&claim, token).await
        };
        let expected = format!("a wakeup within {SOON:?} of the release");
        let deadline = round_trips(&bob, SOON);
        let token = served_before(&expected, take_turn(&bob, &next), release, deadline).await?;
        bob.release_held(&next, token).await?;
    }
    Ok(())
}

/// Retries if the reservation expires before the waiter acquires the lease, which can happen on a
/// slow machine. Also retries up to twice after a spurious wakeup, because the waiter may lose its
/// place in the queue.
pub(super) async fn a_turn_is_for_one_claim(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let capabilities = ann.backend.capabilities();
    if !(capabilities.fair && capabilities.wakes) {
        return Err(Stop::Skip(Skip::NotFair));
    }
    let key = Key::new("k");
    let expected = "the lease to be reserved for the claim that was woken";

    let began = Instant::now();
    let mut times_overtaken = 0;
    while began.elapsed() < LONG && times_overtaken < 3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let first = bob.claim(&key, lab.long());
        let second = bob.claim(&key, lab.long());
        let release = async {
            wait_until_queued(&bob, &key).await?;
            let sent_at = Instant::now();
            ann.release_held(&claim, token).await?;
            Ok::<_, Stop>(sent_at)
        };
        let wait = timeout(SOON + lab.patience(), bob.backend.wait_turn(&first));
        let (release_result, _hint) = tokio::join!(release, wait);
        let released_at = release_result?;
        let attempt = bob.acquire(&second).await?;
        let in_its_turn = released_at.elapsed() < SHORTEST_TURN;
        match (attempt, bob.acquire(&first).await?) {
            (Acquisition::HeldBy(_), Acquisition::Granted(token)) => {
                return bob.release_held(&first, token).await;
            }
            (Acquisition::Granted(token), _) => {
                if in_its_turn {
                    times_overtaken += 1;
                }
                bob.release_held(&second, token).await?;
            }
            (Acquisition::HeldBy(_), Acquisition::HeldBy(holder)) => {
                return Err(violation(
                    "the woken claim to acquire the lease",
                    format!("it is reserved for {holder:?}"),
                ));
            }
        }
    }

    if times_overtaken == 0 {
        return Err(Stop::Skip(Skip::TooSlow));
    }
    Err(violation(expected, "another claim from the same process acquired it every time"))
}

/// Both waiters always wait with one claim and then acquire with a new one.
pub(super) async fn who_asks_with_another_claim_is_served(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let key = &Key::new("k");
    if !ann.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    let waiters = [lab.client("bob").await?, lab.client("dan").await?];
    let (claim, token) = ann.take(key, lab.long()).await?;
    let waiting = waiters.iter().map(|waiter| async move {
        loop {
            let waited = waiter.claim(key, lab.long());
            drop(waiter.backend.wait_turn(&waited).await);
            let attempt = waiter.claim(key, lab.long());
            if let Acquisition::Granted(token) = waiter.acquire(&attempt).await? {
                return waiter.release_held(&attempt, token).await;
            }
            sleep(Duration::from_millis(1)).await;
        }
    });
    let release = async {
        for waiter in &waiters {
            wait_until_queued(waiter, key).await?;
        }
        ann.release_held(&claim, token).await
    };
    let both = async { join_all(waiting).await.into_iter().collect::<Verdict>() };
    let expected = format!("both waiters to acquire the lease within {LONG:?}");
    served_before(&expected, both, release, round_trips(&ann, LONG)).await
}

pub(super) async fn hints_grant_nothing(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    for polls in [1, 2, 5] {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let waiting = bob.claim(&key, lab.long());
        poll_times(bob.backend.wait_turn(&waiting), polls).await;
        poll_times(bob.backend.changed(&key), polls).await;
        poll_times(ann.backend.alarm(&claim, token), polls).await;
        poll_times(bob.backend.alarm(&claim, token), polls).await;
        bob.require_holder(&key, &ann, token).await?;
        ann.release_held(&claim, token).await?;
        // The lease may stay reserved for a canceled waiter briefly, but not for a full TTL.
        let (claim, token) = ann
            .eventually_granted(&key, lab.long(), SHORT, "waiting must not acquire the lease")
            .await?;
        ann.release_held(&claim, token).await?;
    }
    Ok(())
}
