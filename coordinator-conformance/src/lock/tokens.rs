//! Checks that fencing tokens only increase.

use coordinator_core::{Acquisition, FencingToken, Key, LockError, NUMBER_LIMIT};
use tokio::time::Instant;

use super::client::Locks;
use super::loss::granted_after;
use crate::lab::{SHORT, unless_late};
use crate::report::{Verdict, require, require_eq};
use crate::timing::follows_the_clock;

/// Requires that the token increased and is below [`NUMBER_LIMIT`].
pub(super) fn require_increase(event: &str, before: FencingToken, after: FencingToken) -> Verdict {
    require(
        after > before && after.get() < NUMBER_LIMIT,
        format!("a token above {before} and below {NUMBER_LIMIT} after {event}"),
        after,
    )
}

pub(super) async fn tokens_rise_over_releases(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let mut last_token = FencingToken::new(0);
    for turn in 0..10 {
        let client = if turn % 3 == 0 { &ann } else { &bob };
        let (claim, token) = client.take(&key, lab.long()).await?;
        require_increase("a release", last_token, token)?;
        client.release_held(&claim, token).await?;
        last_token = token;
    }
    Ok(())
}

pub(super) async fn tokens_rise_over_expiry(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (_, mut last_token) = ann.take(&key, SHORT).await?;
    for client in [&bob, &bob, &ann] {
        let (_, token) =
            client.eventually_granted(&key, SHORT, SHORT, "its TTL has passed").await?;
        require_increase("an expiry", last_token, token)?;
        last_token = token;
    }
    Ok(())
}

pub(super) async fn tokens_follow_the_clock(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    follows_the_clock("token", async |key| {
        let (claim, token) = ann.take(&Key::new(key), lab.long()).await?;
        ann.release_held(&claim, token).await?;
        Ok(token.get())
    })
    .await
}

pub(super) async fn tokens_exceed_the_floor(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let key = Key::new("k");
    let (claim, first) = ann.take(&key, lab.long()).await?;
    ann.release_held(&claim, first).await?;
    // This floor is one hour ahead if tokens are millisecond timestamps, and far ahead if they come
    // from a counter.
    let floor = FencingToken::new(first.get() + 60 * 60 * 1000);
    let claim = ann.claim(&key, lab.long()).floor(Some(floor));
    let second = ann.granted(&claim).await?;
    require_increase("passing a floor", floor, second)?;
    ann.release_held(&claim, second).await?;
    let (_, third) = ann.take(&key, lab.long()).await?;
    require_increase("a grant above a floor", second, third)
}

pub(super) async fn a_floor_from_far_ahead_is_ignored(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let key = Key::new("k");
    let mut last_token = FencingToken::new(0);
    for floor in [NUMBER_LIMIT - 3, NUMBER_LIMIT - 2, u64::MAX] {
        let claim = ann.claim(&key, lab.long()).floor(Some(FencingToken::new(floor)));
        let token = ann.granted(&claim).await?;
        require_increase("a release", last_token, token)?;
        require(
            token.get() < NUMBER_LIMIT / 2,
            format!("a floor of {floor} to be ignored"),
            token,
        )?;
        ann.release_held(&claim, token).await?;
        last_token = token;
    }
    Ok(())
}

pub(super) async fn tokens_rise_over_a_restart(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        lab.prepare_restart().await;
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        let held = Key::new("held");
        let free = Key::new("free");
        let ttl = lab.long();
        let (claim, first) = ann.take(&free, ttl).await?;
        ann.release(&claim, first).await?;
        let sent_at = Instant::now();
        let (_, held_token) = ann.take(&held, ttl).await?;
        lab.restart().await?;

        let read = async || bob.backend.holder(&held).await;
        let holder = lab
            .retry_after_restart("`holder`", read, LockError::kind)
            .await?
            .map(|holder| (holder.owner, holder.instance, holder.token));
        let wanted = Some((ann.owner.clone(), ann.instance, held_token));
        let verdict = require_eq("the holder after a restart", &holder, &wanted);
        unless_late(sent_at, ttl, verdict)?;

        let rival = bob.claim(&held, ttl);
        // The store may be in quarantine, and the lease may have expired by now.
        let acquire = async || match bob.backend.acquire(&rival).await {
            Err(LockError::Quarantined { .. }) => Ok(None),
            response => response.map(Some),
        };
        let response = lab.retry_after_restart("`acquire`", acquire, LockError::kind).await?;
        let is_granted = matches!(response, Some(Acquisition::Granted(_)));
        let expected = "`HeldBy` or `Quarantined`, because leases must survive a restart";
        unless_late(sent_at, ttl, require(!is_granted, expected, response))?;

        let claim = bob.claim(&free, ttl);
        let second = granted_after(&bob, &claim, lab.settings().max_ttl * 2).await?;
        require_increase("a restart", first, second)
    })
    .await
}
