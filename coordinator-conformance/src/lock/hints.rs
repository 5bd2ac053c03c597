//! Checks of holder information, which must be accurate, and of wake-ups, which are only hints.

use std::time::Duration;

use coordinator_core::{Acquisition, Key};
use tokio::time::{Instant, sleep, timeout};

use super::client::Locks;
use super::waiting::{SOON, becomes_known, round_trips, served_before, take_turn};
use crate::join::join_all;
use crate::lab::{LONG, SHORT};
use crate::probe::poll_times;
use crate::report::{Stop, Verdict, broken, require};
use crate::skip::Skip;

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
        let release = async {
            becomes_known(&bob, &key).await?;
            ann.let_go(&claim, token).await
        };
        let expected = format!("a wake-up within {SOON:?} of the release");
        let deadline = round_trips(&bob, SOON);
        let token = served_before(&expected, take_turn(&bob, &next), release, deadline).await?;
        bob.let_go(&next, token).await?;
    }
    Ok(())
}

/// On a slow machine a turn may end before it is taken. The check is then repeated. So it is
/// after a spurious hint, which may cost the waiter its place, but only twice.
pub(super) async fn a_turn_is_for_one_claim(lab: &Locks) -> Verdict {
    let (ann, bob) = (lab.client("ann").await?, lab.client("bob").await?);
    let capabilities = ann.backend.capabilities();
    if !(capabilities.fair && capabilities.wakes) {
        return Err(Stop::Skip(Skip::NotFair));
    }
    let key = Key::new("k");
    let expected = "the lease to be reserved for the claim that was woken";
    let (began, mut passed_by) = (Instant::now(), 0);
    while began.elapsed() < LONG && passed_by < 3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let (first, second) = (bob.claim(&key, lab.long()), bob.claim(&key, lab.long()));
        let released = async {
            becomes_known(&bob, &key).await?;
            let at = Instant::now();
            ann.let_go(&claim, token).await?;
            Ok::<_, Stop>(at)
        };
        let waited = timeout(SOON + lab.patience(), bob.backend.wait_turn(&first));
        let (released, _hint) = tokio::join!(released, waited);
        let released = released?;
        let asked = bob.acquire(&second).await?;
        let in_its_turn = released.elapsed() < SHORTEST_TURN;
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
        expected,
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
        for waiter in &waiters {
            becomes_known(waiter, key).await?;
        }
        ann.let_go(&claim, token).await
    };
    let both = async { join_all(waiting).await.into_iter().collect::<Verdict>() };
    let expected = format!("both to get the lease within {LONG:?}");
    served_before(&expected, both, release, round_trips(&ann, LONG)).await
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
