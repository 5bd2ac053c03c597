//! Checks of renewals, releases, and the state after them.

use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key, MemberId, Release, Renewal};
use tokio::time::Instant;

use super::client::{Client, Locks, briefly};
use super::tokens::rises;
use crate::join::join_all;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::report::{Stop, Verdict, broken, require};
use crate::skip::Skip;
use crate::timing::{just_after_expiry, outlive};

/// The time for which a lease is reserved for a successor (clause 7).
const KEPT: Duration = Duration::from_secs(1);

pub(super) async fn only_the_grant_itself_is_renewed(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (claim, token) = ann.take(&key, lab.long()).await?;
    for wrong in [token.get() - 1, token.get() + 1] {
        let wrong = FencingToken::new(wrong);
        ann.renew_is(&claim, wrong, Renewal::Lost, "the token differs")
            .await?;
    }
    let other_claim = bob.claim(&key, lab.long());
    bob.renew_is(&other_claim, token, Renewal::Lost, "the instance differs")
        .await?;
    let other = ann.claim(&Key::new("other"), lab.long());
    ann.renew_is(&other, token, Renewal::Lost, "the key differs")
        .await?;
    ann.sees_nobody(&other.key, "which nobody took").await?;
    ann.renew_is(&briefly(&claim), token, Renewal::Renewed, "the grant lasts")
        .await
}

pub(super) async fn an_expired_grant_is_not_renewed(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (claim, token) = ann.take(&key, SHORT).await?;
    gone(&bob, &key, SHORT).await?;
    ann.renew_is(&claim, token, Renewal::Lost, "the grant has expired")
        .await?;
    bob.sees_nobody(&key, "after a late renewal").await?;
    is_not_granted_again(&ann, &claim, token).await?;
    let requests = [Late::Renew, Late::Release, Late::Acquire];
    let refused = join_all(requests.map(|late| is_refused_after_expiry(&ann, late))).await;
    refused.into_iter().collect()
}

/// Requires that a retry of an expired claim is refused or gets a new grant, never the old one.
async fn is_not_granted_again(client: &Client<'_>, claim: &Claim, token: FencingToken) -> Verdict {
    let asked = client.backend.acquire(claim);
    match client.lab.within("acquire", asked).await? {
        Ok(Acquisition::Granted(new)) => rises("an expiry", token, new),
        Ok(held @ Acquisition::HeldBy(_)) => Err(broken("a grant, or a permanent refusal", held)),
        Err(_) => {
            client
                .sees_nobody(&claim.key, "after a refused claim")
                .await
        }
    }
}

/// A request that refers to an expired grant.
#[derive(Debug, Clone, Copy)]
enum Late {
    Renew,
    Release,
    Acquire,
}

/// Sends the request just after the expiry, and before any read has made the store notice it. A
/// grant may last longer than its TTL (clause 2), so this relies on the expiry that the store reports.
async fn is_refused_after_expiry(client: &Client<'_>, late: Late) -> Verdict {
    just_after_expiry(client.lab, &format!("late-{late:?}"), async |ttl, key| {
        let (key, asked) = (Key::new(key), Instant::now());
        let (claim, token) = client.take(&key, ttl).await?;
        if let Some(holder) = client.holder(&key).await? {
            let Some(free_in) = holder.free_in else {
                return Ok(asked);
            };
            // Never wait less than the TTL, in case `free_in` is rounded down.
            outlive(free_in.max(ttl)).await;
        }
        let why = "the TTL and the reported `free_in` have just passed";
        match late {
            Late::Renew => client.renew_is(&claim, token, Renewal::Lost, why).await?,
            Late::Release => {
                client
                    .release_is(&claim, token, Release::NotHeld, why)
                    .await?;
            }
            Late::Acquire => is_not_granted_again(client, &claim, token).await?,
        }
        Ok(asked)
    })
    .await
}

/// Waits until nobody holds the key.
async fn gone(client: &Client<'_>, key: &Key, limit: Duration) -> Verdict {
    let what = "`holder` to report no holder";
    client
        .lab
        .eventually(what, limit, async || {
            Ok(client.holder(key).await?.is_none())
        })
        .await
}

pub(super) async fn a_superseded_grant_is_not_renewed(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (old, old_token) = ann.take(&key, SHORT).await?;
    let (_, token) = bob
        .eventually_granted(&key, lab.long(), SHORT, "its TTL has passed")
        .await?;
    ann.renew_is(&old, old_token, Renewal::Lost, "another has the key")
        .await?;
    ann.renew_is(&old, token, Renewal::Lost, "the token is the successor's")
        .await?;
    ann.sees(&key, &bob, token).await
}

pub(super) async fn a_stale_token_releases_nothing(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (old, stale) = ann.take(&key, SHORT).await?;
    let (claim, token) = bob
        .eventually_granted(&key, lab.long(), SHORT, "its TTL has passed")
        .await?;
    ann.release_is(&old, stale, Release::NotHeld, "the grant was lost")
        .await?;
    ann.sees(&key, &bob, token).await?;
    let wrong = bob.claim(&key, lab.long());
    bob.release_is(&wrong, stale, Release::NotHeld, "the token is an older one")
        .await?;
    ann.release_is(
        &old,
        token,
        Release::NotHeld,
        "the token is the successor's",
    )
    .await?;
    ann.sees(&key, &bob, token).await?;
    bob.renew_is(
        &claim,
        token,
        Renewal::Renewed,
        "nobody has released the grant",
    )
    .await
}

pub(super) async fn acquire_waits_for_no_holder(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let ttl = lab.long();
    ann.take(&key, ttl).await?;
    let asked = Instant::now();
    bob.refused(&key, "another holds it").await?;
    let took = asked.elapsed();
    require(
        took < ttl / 4,
        "an answer without waiting for the holder",
        took,
    )
}

pub(super) async fn a_release_frees_at_once(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    for _ in 0..3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        ann.let_go(&claim, token).await?;
        bob.sees_nobody(&key, "after a release").await?;
        ann.renew_is(&claim, token, Renewal::Lost, "the grant was released")
            .await?;
        let (claim, token) = bob.take(&key, lab.long()).await?;
        bob.let_go(&claim, token).await?;
    }
    Ok(())
}

pub(super) async fn a_release_after_a_loss_is_answered(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (claim, token) = ann.take(&key, SHORT).await?;
    gone(&bob, &key, SHORT).await?;
    ann.release_is(&claim, token, Release::NotHeld, "the grant has expired")
        .await?;
    let (claim, token) = bob.take(&key, lab.long()).await?;
    bob.let_go(&claim, token).await?;
    bob.release_is(&claim, token, Release::NotHeld, "it was released before")
        .await?;
    let (claim, token) = ann.take(&key, lab.long()).await?;
    ann.let_go(&claim, token).await
}

/// Releases for a successor, and skips the check if the lease is not reserved. Returns `None` if
/// the rival was too late for a conclusive result.
async fn kept_for(
    lab: &Locks,
    key: &Key,
    next: &MemberId,
) -> Result<Option<(Instant, FencingToken)>, Stop> {
    let (ann, eve) = (lab.client("ann").await?, lab.client("eve").await?);
    let (claim, token) = ann.take(key, lab.long()).await?;
    let asked = Instant::now();
    ann.hand_over(&claim, token, next).await?;
    let rival = eve.claim(key, lab.long());
    match eve.acquire(&rival).await? {
        Acquisition::Granted(_) if observed_within(asked, KEPT) == Observation::TooLate => Ok(None),
        Acquisition::Granted(_) => Err(Stop::Skip(Skip::NoHandOver)),
        Acquisition::HeldBy(holder) => {
            let seen = holder.owner;
            require(
                seen == *next,
                format!("`HeldBy` {next}, for whom {key} is reserved"),
                seen,
            )?;
            Ok(Some((asked, token)))
        }
    }
}

pub(super) async fn a_lease_kept_for_a_successor_is_its(lab: &Locks) -> Verdict {
    let bob = &lab.client("bob").await?;
    lab.timed(|_, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let Some((_, token)) = kept_for(lab, &key, &bob.owner).await? else {
                return Ok(Observation::TooLate);
            };
            let (_, new) = bob.take(&key, lab.long()).await?;
            rises("a hand-over", token, new)?;
            Ok(Observation::InTime)
        })
    })
    .await
}

pub(super) async fn a_lease_is_not_kept_for_long(lab: &Locks) -> Verdict {
    let dan = &lab.client("dan").await?;
    lab.timed(|_, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let Some((asked, token)) = kept_for(lab, &key, &"nobody".into()).await? else {
                return Ok(Observation::TooLate);
            };
            until(asked, KEPT).await;
            let (_, new) = dan
                .eventually_granted(
                    &key,
                    lab.long(),
                    SHORT,
                    "it is reserved for a second at most",
                )
                .await?;
            rises("a hand-over that nobody took", token, new)?;
            Ok(Observation::InTime)
        })
    })
    .await
}
