//! Checks of holder information, which must be accurate, and of wake-ups, which are only hints.

use std::time::Duration;

use coordinator_core::{Acquisition, Key};
use tokio::time::{Instant, sleep, timeout};

use super::client::{Client, Locks};
use super::crowds::becomes_known;
use crate::join::join_all;
use crate::lab::SHORT;
use crate::probe::poll_times;
use crate::report::{Stop, Verdict, broken, require};
use crate::skip::Skip;

/// The time allowed for a wake-up.
pub(super) const SOON: Duration = Duration::from_secs(2);
/// The maximum time for the store to register a waiter.
const BEGUN: Duration = Duration::from_millis(60);
/// The minimum time for which a turn is reserved for its claim.
const SHORTEST_TURN: Duration = Duration::from_millis(125);

pub(super) async fn the_holder_is_told_truly(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    bob.sees_nobody(&key, "before any grant").await?;
    let (claim, token) = ann.take(&key, lab.long()).await?;
    bob.sees(&key, &ann, token).await?;
    ann.sees(&key, &ann, token).await?;
    ann.let_go(&claim, token).await?;
    bob.sees_nobody(&key, "after the release").await?;
    ann.take(&key, SHORT).await?;
    lab.eventually("`holder` to report no holder", SHORT, async || {
        Ok(bob.holder(&key).await?.is_none())
    })
    .await
}

pub(super) async fn a_lease_is_said_to_last_no_longer_than_its_ttl(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let ttl = lab.long();
    ann.take(&key, ttl).await?;
    let reported = [
        Some(bob.refused(&key, "another holds it").await?),
        bob.holder(&key).await?,
    ];
    let spans: Vec<_> = reported
        .into_iter()
        .filter_map(|holder| holder?.free_in)
        .collect();
    if spans.is_empty() {
        return Err(Stop::Skip(Skip::NoFreeIn));
    }
    require(
        spans.iter().all(|span| !span.is_zero() && *span <= ttl),
        format!("more than nothing, and at most {ttl:?}"),
        spans,
    )
}

pub(super) async fn a_waiter_is_woken_by_a_release(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    if !bob.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    for _ in 0..3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let next = bob.claim(&key, lab.long());
        let released = async {
            sleep(BEGUN).await;
            ann.let_go(&claim, token).await?;
            Ok::<_, Stop>(Instant::now())
        };
        let limit = SOON + BEGUN + lab.patience();
        let waiter = async { take_turn(&bob, &next, limit).await };
        let (released, taken) = tokio::join!(released, waiter);
        let (token, at) = taken?;
        let took = at.saturating_duration_since(released?);
        require(
            took < SOON,
            format!("a wake-up within {SOON:?} of the release"),
            took,
        )?;
        bob.let_go(&next, token).await?;
    }
    Ok(())
}

/// Waits for a turn and tries to acquire, until it succeeds. Relies on hints and does not poll.
pub(super) async fn take_turn(
    client: &Client<'_>,
    claim: &coordinator_core::Claim,
    limit: Duration,
) -> Result<(coordinator_core::FencingToken, Instant), Stop> {
    let began = Instant::now();
    loop {
        let left = limit.saturating_sub(began.elapsed());
        let Ok(hint) = timeout(left, client.backend.wait_turn(claim)).await else {
            return Err(broken(
                "`wait_turn` to return after a release",
                "it did not",
            ));
        };
        hint.map_err(|error| broken("a hint from `wait_turn`", error))?;
        if let Acquisition::Granted(token) = client.acquire(claim).await? {
            return Ok((token, Instant::now()));
        }
        // Spurious hints are allowed, so do not spin on them.
        sleep(Duration::from_millis(1)).await;
    }
}

/// On a slow machine a turn may end before it is taken. The check is then repeated.
pub(super) async fn a_turn_is_for_one_claim(lab: &Locks) -> Verdict {
    let (ann, bob) = (lab.client("ann").await?, lab.client("bob").await?);
    let capabilities = ann.backend.capabilities();
    if !(capabilities.fair && capabilities.wakes) {
        return Err(Stop::Skip(Skip::NotFair));
    }
    let key = Key::new("k");
    let (began, mut passed_by) = (Instant::now(), 0);
    while began.elapsed() < lab.long() && passed_by < 3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let (first, second) = (bob.claim(&key, lab.long()), bob.claim(&key, lab.long()));
        let released = async {
            becomes_known(&bob, &key).await?;
            let at = Instant::now();
            ann.let_go(&claim, token).await?;
            Ok::<_, Stop>(at)
        };
        let waited = timeout(lab.long(), bob.backend.wait_turn(&first));
        let (released, _hint) = tokio::join!(released, waited);
        let asked = bob.acquire(&second).await?;
        let in_its_turn = released?.elapsed() < SHORTEST_TURN;
        match (asked, bob.acquire(&first).await?) {
            (Acquisition::HeldBy(_), Acquisition::Granted(token)) => {
                return bob.let_go(&first, token).await;
            }
            (Acquisition::Granted(token), _) => {
                passed_by += u32::from(in_its_turn);
                bob.let_go(&second, token).await?;
            }
            (Acquisition::HeldBy(_), Acquisition::HeldBy(holder)) => {
                return Err(broken(
                    "a lease for the claim that was woken",
                    format!("it is reserved for {holder:?}"),
                ));
            }
        }
    }
    if passed_by == 0 {
        return Err(Stop::Skip(Skip::TooSlow));
    }
    Err(broken(
        "the lease to be reserved for the claim that was woken",
        "another claim of the same process got it, each time",
    ))
}

/// Both waiters always wait with one claim and then acquire with a new one.
pub(super) async fn who_asks_with_another_claim_is_served(lab: &Locks) -> Verdict {
    let (ann, key) = (lab.client("ann").await?, &Key::new("k"));
    if !ann.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    let waiters = [lab.client("bob").await?, lab.client("dan").await?];
    let (claim, token) = ann.take(key, lab.long()).await?;
    let waiting = waiters.iter().map(|waiter| async move {
        loop {
            let waited = waiter.claim(key, lab.long());
            drop(waiter.backend.wait_turn(&waited).await);
            let asked = waiter.claim(key, lab.long());
            if let Acquisition::Granted(token) = waiter.acquire(&asked).await? {
                return waiter.let_go(&asked, token).await;
            }
            sleep(Duration::from_millis(1)).await;
        }
    });
    let release = async {
        sleep(BEGUN).await;
        ann.let_go(&claim, token).await
    };
    let served = async { tokio::join!(release, join_all(waiting)) };
    let Ok((released, waited)) = timeout(lab.long(), served).await else {
        return Err(broken(
            format!("both to get the lease within {:?}", lab.long()),
            "one did not",
        ));
    };
    released?;
    waited.into_iter().collect()
}

pub(super) async fn hints_grant_nothing(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    for polls in [1, 2, 5] {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let waiting = bob.claim(&key, lab.long());
        poll_times(bob.backend.wait_turn(&waiting), polls).await;
        poll_times(bob.backend.changed(&key), polls).await;
        poll_times(ann.backend.alarm(&claim, token), polls).await;
        poll_times(bob.backend.alarm(&claim, token), polls).await;
        bob.sees(&key, &ann, token).await?;
        ann.let_go(&claim, token).await?;
        // A dropped wait may hold the turn briefly, but not for its claim's TTL.
        let (claim, token) = ann
            .eventually_granted(&key, lab.long(), SHORT, "a hint grants nothing")
            .await?;
        ann.let_go(&claim, token).await?;
    }
    Ok(())
}
