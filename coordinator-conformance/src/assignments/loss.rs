//! Checks behavior after data loss.

use std::time::Duration;

use coordinator_core::{AssignmentError, Epoch, ErrorKind, Swap, Swapped};
use tokio::time::sleep;

use super::client::{Planner, Plans};
use super::epochs::require_increase;
use crate::lab::is_retryable;
use crate::report::{Stop, Verdict, require, require_eq, violation};

/// Retries a swap until the quarantine ends.
pub(super) async fn stored_after(
    planner: &Planner<'_>,
    swap: &Swap,
    quarantine: Duration,
) -> Result<Epoch, Stop> {
    let mut stored = None;
    let mut may_be_stored = false;
    let what = "a successful swap after quarantine";
    planner
        .lab
        .eventually(what, quarantine, async || {
            match planner.lab.within("swap", planner.store.swap(swap)).await? {
                Ok(Swapped::Stored(epoch)) => stored = Some(epoch),
                Err(AssignmentError::Quarantined { ends_within, .. }) => {
                    sleep(ends_within.min(quarantine)).await;
                }
                Err(error) if planner.lab.has_restarted() && is_retryable(error.kind()) => {
                    may_be_stored |= error.kind() == ErrorKind::Indeterminate;
                }
                // There is no other planner, so the conflict must come from our own earlier
                // attempt.
                Ok(Swapped::Conflict { found: Some(epoch) }) if may_be_stored => {
                    stored = Some(epoch);
                }
                other => return Err(violation(what, other)),
            }
            Ok(stored.is_some())
        })
        .await?;
    stored.ok_or_else(|| violation(what, "none"))
}

pub(super) async fn a_store_that_forgot_refuses_swaps_at_first(lab: &Plans) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let planner = lab.planner().await?;
        planner.put(None, "first").await?;
        lab.forget().await?;
        let swap = planner.request(None, "first again");
        let call = planner.store.swap(&swap);
        let ends_within = lab.quarantined("swap", call, AssignmentError::kind).await?;
        let longest = lab.settings().max_ttl * 2;
        require(
            ends_within <= longest,
            format!("a quarantine of at most {longest:?}"),
            ends_within,
        )?;
        require_eq("the document after data loss", &planner.load().await?, &None)?;
        stored_after(&planner, &swap, ends_within).await?;
        Ok(())
    })
    .await
}

pub(super) async fn epochs_rise_over_a_loss_of_memory(lab: &Plans) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let planner = lab.planner().await?;
        let before = planner.put(None, "first").await?;
        lab.forget().await?;
        let swap = planner.request(None, "first again");
        let after = stored_after(&planner, &swap, lab.settings().max_ttl * 2).await?;
        require_increase("data loss", before, after)
    })
    .await
}
