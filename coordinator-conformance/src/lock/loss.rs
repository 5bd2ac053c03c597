//! Checks behavior after data loss, lost writes and disconnects.

use std::time::Duration;

use coordinator_core::{
    Acquisition, Claim, ErrorKind, FencingToken, Key, LockError, Release, Renewal,
};
use tokio::time::{sleep, timeout};

use super::client::{Client, Locks};
use super::tokens::require_increase;
use crate::lab::is_retryable;
use crate::report::{Stop, Verdict, require, require_eq, violation};

/// Requires that the claim fails with `Quarantined`, and returns the remaining quarantine time.
pub(super) async fn quarantined(client: &Client<'_>, claim: &Claim) -> Result<Duration, Stop> {
    let lab = client.lab;
    let call = client.backend.acquire(claim);
    let ends_within = lab.quarantined("acquire", call, LockError::kind).await?;
    let longest = lab.settings().max_ttl * 2;
    require(ends_within <= longest, format!("a quarantine of at most {longest:?}"), ends_within)?;
    Ok(ends_within)
}

/// Retries an acquire until the quarantine ends.
pub(super) async fn granted_after(
    client: &Client<'_>,
    claim: &Claim,
    quarantine: Duration,
) -> Result<FencingToken, Stop> {
    let mut grant = None;
    let what = "a grant after the quarantine";
    client
        .lab
        .eventually(what, quarantine, async || {
            let call = client.backend.acquire(claim);
            match client.lab.within("acquire", call).await? {
                Ok(Acquisition::Granted(token)) => grant = Some(token),
                Ok(held @ Acquisition::HeldBy(_)) => return Err(violation(what, held)),
                Err(LockError::Quarantined { ends_within, .. }) => {
                    sleep(ends_within.min(quarantine)).await;
                }
                Err(error) if client.lab.has_restarted() && is_retryable(error.kind()) => {}
                Err(error) => return Err(violation(what, error)),
            }
            Ok(grant.is_some())
        })
        .await?;
    grant.ok_or_else(|| violation(what, "none"))
}

pub(super) async fn a_store_that_forgot_grants_nothing_at_first(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        let held = Key::new("held");
        let fresh = Key::new("fresh");
        ann.take(&held, lab.long()).await?;
        lab.forget().await?;
        let claim = bob.claim(&held, lab.long());
        quarantined(&bob, &claim).await?;
        // Quarantine also covers unused keys because the store no longer knows which keys were
        // held.
        quarantined(&bob, &bob.claim(&fresh, lab.long())).await?;
        let ends_within = quarantined(&bob, &claim).await?;
        granted_after(&bob, &claim, ends_within).await?;
        Ok(())
    })
    .await
}

pub(super) async fn tokens_rise_over_a_loss_of_memory(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        let key = Key::new("k");
        let (claim, before) = ann.take(&key, lab.long()).await?;
        ann.release(&claim, before).await?;
        lab.forget().await?;
        let claim = bob.claim(&key, lab.long());
        let after = granted_after(&bob, &claim, lab.settings().max_ttl * 2).await?;
        require_increase("data loss", before, after)
    })
    .await
}

pub(super) async fn a_holder_registers_again_after_a_loss_of_memory(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        let key = Key::new("k");
        let ttl = lab.settings().max_ttl;
        let (claim, token) = ann.take(&key, ttl).await?;
        lab.forget().await?;
        let renewal = ann.renew(&claim, token).await?;
        let what = "`renew` of k (the store lost its data and has no higher token)";
        lab.during_quarantine(require_eq(what, &renewal, &Renewal::Renewed))?;

        let holder =
            bob.holder(&key).await?.map(|holder| (holder.owner, holder.instance, holder.token));
        let wanted = Some((ann.owner.clone(), ann.instance, token));
        lab.during_quarantine(require_eq("the holder of k", &holder, &wanted))?;

        let rival = bob.claim(&key, ttl);
        let refused = lab.within("acquire", bob.backend.acquire(&rival)).await?;
        let expected = "`HeldBy` or `Quarantined` after the old holder restored its lease";
        match refused {
            Ok(Acquisition::HeldBy(_)) | Err(LockError::Quarantined { .. }) => {}
            Ok(granted) => lab.during_quarantine(Err(violation(expected, granted)))?,
            Err(error) => return Err(violation(expected, error)),
        }

        let release = ann.release(&claim, token).await?;
        let what = "`release` of the restored lease";
        lab.during_quarantine(require_eq(what, &release, &Release::Released))?;
        let after = granted_after(&bob, &rival, ttl * 2).await?;
        require_increase("restoring a lease", token, after)
    })
    .await
}

pub(super) async fn an_older_holder_does_not_register_over_a_newer(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let ttl = lab.long();
    let (old, old_token) = ann.take(&key, ttl).await?;
    ann.release_held(&old, old_token).await?;
    let (new, new_token) = bob.take(&key, ttl).await?;
    lab.forget().await?;
    bob.renew_is(
        &new,
        new_token,
        Renewal::Renewed,
        "the store lost its data and has no higher token",
    )
    .await?;
    ann.renew_is(&old, old_token, Renewal::Lost, "a lease with a higher token was restored")
        .await?;
    bob.require_holder(&key, &bob, new_token).await?;
    bob.release_is(&new, new_token, Release::Released, "it was restored").await
}

pub(super) async fn a_grant_without_trust_does_not_register(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, lab.settings().max_ttl).await?;
    lab.forget().await?;
    let claim = claim.untrusted();
    let renewed = lab.within("renew", ann.backend.renew(&claim, token)).await?;
    require(
        matches!(
            renewed.as_ref().map_err(LockError::kind),
            Ok(Renewal::Lost) | Err(ErrorKind::Quarantined { .. })
        ),
        "`Lost` or `Quarantined`, because the store may have lost a later grant",
        renewed,
    )?;
    bob.require_free(&key, "the lease was not restored after data loss").await
}

pub(super) async fn tokens_rise_over_lost_writes(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        let key = Key::new("k");
        let (claim, token) = ann.take(&key, lab.long()).await?;
        ann.release(&claim, token).await?;
        lab.mark().await?;
        let (_, lost) = ann.take(&key, lab.long()).await?;
        lab.roll_back().await?;
        let claim = bob.claim(&key, lab.long());
        let ends_within = quarantined(&bob, &claim).await?;
        let after = granted_after(&bob, &claim, ends_within).await?;
        require_increase("a failover that lost the last grant", lost, after)
    })
    .await
}

pub(super) async fn a_cut_client_is_not_answered(lab: &Locks) -> Verdict {
    lab.prepare_cut().await;
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    lab.cut(0).await?;
    let claim = ann.claim(&key, lab.long());
    // The call may also hang, because callers have their own timeouts.
    let attempt = timeout(lab.patience() / 5, ann.backend.acquire(&claim)).await;
    match attempt.as_ref().map(|response| response.as_ref().map_err(LockError::kind)) {
        Ok(Err(ErrorKind::Unavailable)) => {
            bob.require_free(&key, "an `Unavailable` request must have no effect").await?;
        }
        Err(_) | Ok(Err(ErrorKind::Indeterminate)) => {}
        Ok(Ok(_) | Err(ErrorKind::Quarantined { .. } | ErrorKind::Rejected)) => {
            return Err(violation(
                "`Unavailable`, `Indeterminate` or a timeout while disconnected",
                attempt,
            ));
        }
    }

    lab.heal(0).await?;
    let mut token = None;
    lab.eventually("a grant after reconnecting", lab.patience(), async || {
        let response = lab.within("acquire", ann.backend.acquire(&claim)).await?;
        if let Ok(Acquisition::Granted(granted)) = response {
            token = Some(granted);
        }
        Ok(token.is_some())
    })
    .await?;
    let token = token.ok_or_else(|| violation("a grant after reconnecting", "none"))?;
    bob.require_holder(&key, &ann, token).await
}
