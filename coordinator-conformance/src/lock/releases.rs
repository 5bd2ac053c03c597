//! Checks renewals and releases.

use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key, MemberId, Release, Renewal};
use tokio::time::Instant;

use super::client::{Client, Locks, with_short_ttl};
use super::tokens::require_increase;
use crate::join::join_all;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::report::{Stop, Verdict, require, violation};
use crate::skip::Skip;
use crate::timing::{just_after_expiry, outlive};

/// How long a lease stays reserved for a successor (clause 7).
const RESERVATION: Duration = Duration::from_secs(1);

pub(super) async fn only_the_grant_itself_is_renewed(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, lab.long()).await?;
    for wrong in [token.get() - 1, token.get() + 1] {
        let wrong = FencingToken::new(wrong);
        ann.renew_is(&claim, wrong, Renewal::Lost, "the token differs").await?;
    }
    let other_claim = bob.claim(&key, lab.long());
    bob.renew_is(&other_claim, token, Renewal::Lost, "the instance differs").await?;
    let other = ann.claim(&Key::new("other"), lab.long());
    ann.renew_is(&other, token, Renewal::Lost, "the key differs").await?;
    ann.require_free(&other.key, "it was never acquired").await?;
    ann.renew_is(&with_short_ttl(&claim), token, Renewal::Renewed, "the lease is still held").await
}

pub(super) async fn an_expired_grant_is_not_renewed(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, SHORT).await?;
    wait_for_expiry(&bob, &key, SHORT).await?;
    ann.renew_is(&claim, token, Renewal::Lost, "the grant has expired").await?;
    bob.require_free(&key, "after a late renewal").await?;
    require_not_granted_again(&ann, &claim, token).await?;
    let requests = [Late::Renew, Late::Release, Late::Acquire];
    let refused = join_all(requests.map(|late| require_refusal_after_expiry(&ann, late))).await;
    refused.into_iter().collect()
}

/// Requires that retrying an expired claim either fails or returns a new token.
async fn require_not_granted_again(
    client: &Client<'_>,
    claim: &Claim,
    token: FencingToken,
) -> Verdict {
    let call = client.backend.acquire(claim);
    match client.lab.within("acquire", call).await? {
        Ok(Acquisition::Granted(new)) => require_increase("an expiry", token, new),
        Ok(held @ Acquisition::HeldBy(_)) => Err(violation("a new grant or an error", held)),
        Err(_) => client.require_free(&claim.key, "after a rejected claim").await,
    }
}

/// A request that refers to an expired grant.
#[derive(Debug, Clone, Copy)]
enum Late {
    Renew,
    Release,
    Acquire,
}

/// Sends the request just after expiry, before a read can trigger lazy cleanup. A lease may outlast
/// its TTL (clause 2), so this uses the expiry reported by the store.
async fn require_refusal_after_expiry(client: &Client<'_>, late: Late) -> Verdict {
    just_after_expiry(client.lab, &format!("late-{late:?}"), async |ttl, key| {
        let key = Key::new(key);
        let sent_at = Instant::now();
        let (claim, token) = client.take(&key, ttl).await?;
        if let Some(holder) = client.holder(&key).await? {
            let Some(free_in) = holder.free_in else {
                return Ok(sent_at);
            };
            // Never wait less than the TTL, in case `free_in` is rounded down.
            outlive(free_in.max(ttl)).await;
        }
        let why = "the TTL and the reported `free_in` have just passed";
        match late {
            Late::Renew => client.renew_is(&claim, token, Renewal::Lost, why).await?,
            Late::Release => {
                client.release_is(&claim, token, Release::NotHeld, why).await?;
            }
            Late::Acquire => require_not_granted_again(client, &claim, token).await?,
        }
        Ok(sent_at)
    })
    .await
}

/// Waits until the key is free.
async fn wait_for_expiry(client: &Client<'_>, key: &Key, limit: Duration) -> Verdict {
    let what = "`holder` to report no holder";
    client.lab.eventually(what, limit, async || Ok(client.holder(key).await?.is_none())).await
}

pub(super) async fn a_superseded_grant_is_not_renewed(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (old, old_token) = ann.take(&key, SHORT).await?;
    let (_, token) = bob.eventually_granted(&key, lab.long(), SHORT, "its TTL has passed").await?;
    ann.renew_is(&old, old_token, Renewal::Lost, "another client holds the key").await?;
    ann.renew_is(&old, token, Renewal::Lost, "the token is the successor's").await?;
    ann.require_holder(&key, &bob, token).await
}

pub(super) async fn a_stale_token_releases_nothing(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (old, stale) = ann.take(&key, SHORT).await?;
    let (claim, token) =
        bob.eventually_granted(&key, lab.long(), SHORT, "its TTL has passed").await?;
    ann.release_is(&old, stale, Release::NotHeld, "the grant was lost").await?;
    ann.require_holder(&key, &bob, token).await?;
    let wrong = bob.claim(&key, lab.long());
    bob.release_is(&wrong, stale, Release::NotHeld, "the token is stale").await?;
    ann.release_is(&old, token, Release::NotHeld, "the token is the successor's").await?;
    ann.require_holder(&key, &bob, token).await?;
    bob.renew_is(&claim, token, Renewal::Renewed, "the lease was not released").await
}

pub(super) async fn acquire_waits_for_no_holder(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let ttl = lab.long();
    ann.take(&key, ttl).await?;
    let sent_at = Instant::now();
    bob.refused(&key, "another client holds it").await?;
    let took = sent_at.elapsed();
    require(took < ttl / 4, "`acquire` to return without waiting for the holder", took)
}

pub(super) async fn a_release_frees_at_once(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    for _ in 0..3 {
        let (claim, token) = ann.take(&key, lab.long()).await?;
        ann.release_held(&claim, token).await?;
        bob.require_free(&key, "after a release").await?;
        ann.renew_is(&claim, token, Renewal::Lost, "the grant was released").await?;
        let (claim, token) = bob.take(&key, lab.long()).await?;
        bob.release_held(&claim, token).await?;
    }
    Ok(())
}

pub(super) async fn a_release_after_a_loss_is_answered(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, SHORT).await?;
    wait_for_expiry(&bob, &key, SHORT).await?;
    ann.release_is(&claim, token, Release::NotHeld, "the grant has expired").await?;
    let (claim, token) = bob.take(&key, lab.long()).await?;
    bob.release_held(&claim, token).await?;
    bob.release_is(&claim, token, Release::NotHeld, "it was already released").await?;
    let (claim, token) = ann.take(&key, lab.long()).await?;
    ann.release_held(&claim, token).await
}

/// Hands a lease off to a successor, and skips the check if the backend doesn't reserve the lease.
/// Returns `None` if the competing `acquire` finished too late for a conclusive result.
async fn reserve_for(
    lab: &Locks,
    key: &Key,
    next: &MemberId,
) -> Result<Option<(Instant, FencingToken)>, Stop> {
    let ann = lab.client("ann").await?;
    let eve = lab.client("eve").await?;
    let (claim, token) = ann.take(key, lab.long()).await?;
    let sent_at = Instant::now();
    ann.hand_over(&claim, token, next).await?;
    let rival = eve.claim(key, lab.long());
    match eve.acquire(&rival).await? {
        Acquisition::Granted(_)
            if observed_within(sent_at, RESERVATION) == Observation::TooLate =>
        {
            Ok(None)
        }
        Acquisition::Granted(_) => Err(Stop::Skip(Skip::NoHandOver)),
        Acquisition::HeldBy(holder) => {
            let seen = holder.owner;
            require(seen == *next, format!("`HeldBy` {next} while {key} is reserved"), seen)?;
            Ok(Some((sent_at, token)))
        }
    }
}

pub(super) async fn a_lease_kept_for_a_successor_is_its(lab: &Locks) -> Verdict {
    let bob = &lab.client("bob").await?;
    lab.timed(|_, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let Some((_, token)) = reserve_for(lab, &key, &bob.owner).await? else {
                return Ok(Observation::TooLate);
            };
            let (_, new) = bob.take(&key, lab.long()).await?;
            require_increase("a handoff", token, new)?;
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
            let Some((sent_at, token)) = reserve_for(lab, &key, &"nobody".into()).await? else {
                return Ok(Observation::TooLate);
            };
            until(sent_at, RESERVATION).await;
            let (_, new) = dan
                .eventually_granted(
                    &key,
                    lab.long(),
                    SHORT,
                    "a reservation lasts at most one second",
                )
                .await?;
            require_increase("an unused handoff", token, new)?;
            Ok(Observation::InTime)
        })
    })
    .await
}
