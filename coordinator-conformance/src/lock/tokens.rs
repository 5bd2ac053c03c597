//! Checks that fencing tokens only increase.

use coordinator_core::{Acquisition, FencingToken, Key, LockError, NUMBER_LIMIT};
use tokio::time::Instant;

use super::client::Locks;
use super::loss::granted_after;
use crate::lab::{SHORT, unless_late};
use crate::report::{Verdict, require, require_eq};
use crate::timing::follows_the_clock;

/// Requires that the second token is higher, and small enough for every reader to represent exactly.
pub(super) fn rises(over: &str, before: FencingToken, after: FencingToken) -> Verdict {
    require(
        after > before && after.get() < NUMBER_LIMIT,
        format!("a token above {before} and below {NUMBER_LIMIT}, over {over}"),
        after,
    )
}

pub(super) async fn tokens_rise_over_releases(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let mut last = FencingToken::new(0);
    for turn in 0..10 {
        let client = if turn % 3 == 0 { &ann } else { &bob };
        let (claim, token) = client.take(&key, lab.long()).await?;
        rises("a release", last, token)?;
        client.let_go(&claim, token).await?;
        last = token;
    }
    Ok(())
}

pub(super) async fn tokens_rise_over_expiry(lab: &Locks) -> Verdict {
    let (ann, bob, key) = (
        lab.client("ann").await?,
        lab.client("bob").await?,
        Key::new("k"),
    );
    let (_, mut last) = ann.take(&key, SHORT).await?;
    for client in [&bob, &bob, &ann] {
        let (_, token) = client
            .eventually_granted(&key, SHORT, SHORT, "its TTL has passed")
            .await?;
        rises("an expiry", last, token)?;
        last = token;
    }
    Ok(())
}

pub(super) async fn tokens_follow_the_clock(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    follows_the_clock("token", async |key| {
        let (claim, token) = ann.take(&Key::new(key), lab.long()).await?;
        ann.let_go(&claim, token).await?;
        Ok(token.get())
    })
    .await
}

pub(super) async fn tokens_exceed_the_floor(lab: &Locks) -> Verdict {
    let (ann, key) = (lab.client("ann").await?, Key::new("k"));
    let (claim, first) = ann.take(&key, lab.long()).await?;
    ann.let_go(&claim, first).await?;
    // One hour ahead, whether tokens follow the store's clock in milliseconds or are a counter.
    let floor = FencingToken::new(first.get() + 60 * 60 * 1000);
    let claim = ann.claim(&key, lab.long()).floor(Some(floor));
    let second = ann.granted(&claim).await?;
    rises("the floor that the caller gave", floor, second)?;
    ann.let_go(&claim, second).await?;
    let (_, third) = ann.take(&key, lab.long()).await?;
    rises("a grant above a floor", second, third)
}

pub(super) async fn a_floor_from_far_ahead_is_ignored(lab: &Locks) -> Verdict {
    let (ann, key) = (lab.client("ann").await?, Key::new("k"));
    let mut last = FencingToken::new(0);
    for far in [NUMBER_LIMIT - 3, NUMBER_LIMIT - 2, u64::MAX] {
        let claim = ann
            .claim(&key, lab.long())
            .floor(Some(FencingToken::new(far)));
        let token = ann.granted(&claim).await?;
        rises("a release", last, token)?;
        require(
            token.get() < NUMBER_LIMIT / 2,
            format!("a floor of {far} to be ignored"),
            token,
        )?;
        ann.let_go(&claim, token).await?;
        last = token;
    }
    Ok(())
}

pub(super) async fn tokens_rise_over_a_restart(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        lab.prepare_restart().await;
        let (ann, bob) = (lab.client("ann").await?, lab.client("bob").await?);
        let (held, free, ttl) = (Key::new("held"), Key::new("free"), lab.long());
        let (claim, first) = ann.take(&free, ttl).await?;
        ann.release(&claim, first).await?;
        let asked = Instant::now();
        let (_, kept) = ann.take(&held, ttl).await?;
        lab.restart().await?;
        let read = async || bob.backend.holder(&held).await;
        let holder = lab
            .answer_after_restart("`holder`", read, LockError::kind)
            .await?;
        let holder = holder.map(|holder| (holder.owner, holder.instance, holder.token));
        let wanted = Some((ann.owner.clone(), ann.instance, kept));
        let is_kept = require_eq("the holder after a restart", &holder, &wanted);
        unless_late(asked, ttl, is_kept)?;
        let rival = bob.claim(&held, ttl);
        // The store may be in quarantine, and the lease may have expired by now.
        let acquire = async || match bob.backend.acquire(&rival).await {
            Err(LockError::Quarantined { .. }) => Ok(None),
            answer => answer.map(Some),
        };
        let answer = lab
            .answer_after_restart("`acquire`", acquire, LockError::kind)
            .await?;
        let is_held = matches!(answer, Some(Acquisition::HeldBy(_)));
        let expected = "`HeldBy`: the lease outlives a restart";
        unless_late(asked, ttl, require(is_held, expected, answer))?;
        let claim = bob.claim(&free, ttl);
        let second = granted_after(&bob, &claim, lab.settings().max_ttl * 2).await?;
        rises("a restart", first, second)
    })
    .await
}
