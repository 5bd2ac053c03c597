//! Checks the optional requests for several keys. A backend that keeps the defaults passes.

use std::pin::pin;
use std::slice;

use coordinator_core::{Key, Renewal};
use tokio::time::{sleep, timeout};

use super::client::{Client, Locks};
use super::loss::quarantined;
use super::tokens::require_increase;
use super::waiting::SOON;
use crate::lab::{SHORT, is_retryable};
use crate::report::{Stop, Verdict, require, require_eq, violation};

fn keys<const N: usize>() -> [Key; N] {
    std::array::from_fn(|slot| Key::new(format!("g/slot/{slot}")))
}

async fn has_batches(client: &Client<'_>) -> Result<bool, Stop> {
    let keys = keys::<2>();
    let holders = client.lab.succeeds("`holders_of`", client.backend.holders_of(&keys)).await?;
    Ok(holders.is_some())
}

async fn vacate(client: &Client<'_>, keys: &[Key]) -> Result<Vec<bool>, Stop> {
    let vacated = client.lab.succeeds("`vacate`", client.backend.vacate(keys)).await?;
    require(vacated.len() == keys.len(), "one result for each key", &vacated)?;
    Ok(vacated)
}

async fn can_vacate(client: &Client<'_>) -> Result<bool, Stop> {
    Ok(vacate(client, &[Key::new("g/unused")]).await?[0])
}

pub(super) async fn a_batch_reports_each_holder(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let keys = keys::<257>();
    if !has_batches(&ann).await? {
        return Ok(());
    }
    let mut expected = vec![None; keys.len()];
    for slot in [256, 1, 100] {
        let (_, token) = ann.take(&keys[slot], lab.long()).await?;
        expected[slot] = Some((ann.owner.clone(), token));
    }
    let (claim, token) = ann.take(&keys[2], lab.long()).await?;
    ann.release_held(&claim, token).await?;
    let Some(holders) = lab.succeeds("`holders_of`", ann.backend.holders_of(&keys)).await? else {
        return Ok(());
    };
    let grants: Vec<_> = holders
        .into_iter()
        .map(|holder| holder.map(|holder| (holder.owner, holder.token)))
        .collect();
    require(grants == expected, "holders for keys 1, 100 and 256 only", grants)
}

pub(super) async fn a_release_ends_a_wait_for_several_keys(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let keys = keys::<3>();
    if !has_batches(&ann).await? || !ann.backend.capabilities().wakes {
        return Ok(());
    }
    ann.take(&keys[0], lab.long()).await?;
    // A hint can be spurious or come too late to see the release, so try until one names the key.
    let what = "`any_changed` to name the released key";
    lab.eventually(what, SOON, async || {
        let (claim, token) = ann.take(&keys[2], lab.long()).await?;
        let mut changed = pin!(ann.backend.any_changed(&keys));
        let early = timeout(SHORT / 2, &mut changed).await;
        ann.release_held(&claim, token).await?;
        Ok(early.is_err() && matches!(timeout(SHORT, changed).await, Ok(Ok(2))))
    })
    .await
}

pub(super) async fn vacating_spares_held_keys(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    if !can_vacate(&bob).await? {
        return Ok(());
    }
    let keys = keys::<3>();
    let (claim, before) = ann.take(&keys[0], lab.long()).await?;
    ann.release_held(&claim, before).await?;
    let (_, held) = ann.take(&keys[1], lab.long()).await?;
    let vacated = vacate(&bob, &keys).await?;
    require(!vacated[1], "the held key to be skipped", vacated)?;
    bob.require_holder(&keys[1], &ann, held).await?;
    bob.require_free(&keys[2], "it was only vacated").await?;
    bob.take(&keys[2], lab.long()).await?;
    let (_, after) = bob.take(&keys[0], lab.long()).await?;
    require_increase("vacating the key", before, after)
}

pub(super) async fn nothing_is_vacated_during_a_quarantine(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        if !can_vacate(&bob).await? {
            return Ok(());
        }
        let keys = keys::<2>();
        ann.take(&keys[0], lab.long()).await?;
        lab.forget().await?;
        // This is the first request after the loss, so it has to detect the loss itself.
        let mut vacated = Vec::new();
        lab.eventually("`vacate` to succeed", SOON, async || {
            match lab.within("vacate", bob.backend.vacate(&keys)).await? {
                Ok(found) => vacated = found,
                Err(error) if is_retryable(error.kind()) => {}
                Err(error) => return Err(violation("`vacate` to succeed", error)),
            }
            Ok(!vacated.is_empty())
        })
        .await?;
        quarantined(&bob, &bob.claim(&keys[1], lab.long())).await?;
        require(!vacated.contains(&true), "every key to be skipped", vacated)
    })
    .await
}

pub(super) async fn a_vacated_key_is_not_restored(lab: &Locks) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let ann = lab.client("ann").await?;
        let bob = lab.client("bob").await?;
        if !can_vacate(&bob).await? {
            return Ok(());
        }
        let [vacated, earlier, later] = keys();
        // This token stands for a grant of the first key that the store has lost.
        let (_, token) = ann.take(&earlier, lab.long()).await?;
        sleep(SHORT).await;
        if vacate(&bob, slice::from_ref(&vacated)).await? != [true] {
            return Ok(());
        }
        lab.mark().await?;
        bob.take(&later, lab.long()).await?;
        lab.roll_back().await?;
        quarantined(&bob, &bob.claim(&later, lab.long())).await?;
        let renewal = bob.renew(&bob.claim(&vacated, lab.long()), token).await?;
        require_eq("the renewal of an earlier grant", &renewal, &Renewal::Lost)
    })
    .await
}
