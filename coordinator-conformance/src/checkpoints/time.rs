//! Checks the store's clock. It is optional, so a store that reports no time passes.

use std::ops::Range;
use std::time::Duration;

use coordinator_core::{CheckpointError, StoreTime};

use super::client::{Checkpoints, Worker};
use crate::report::{Stop, Verdict, require, require_eq, violation};

/// The years 1973 to 5138. This catches the wrong unit or origin, but allows a simulated clock.
const PLAUSIBLE_MILLIS: Range<u64> = 100_000_000_000..100_000_000_000_000;

pub(super) async fn connections_share_a_clock(lab: &Checkpoints) -> Verdict {
    let one = lab.worker().await?;
    let other = lab.worker().await?;
    let Some(first) = one.optional_time().await? else {
        return Ok(());
    };
    let is_plausible = PLAUSIBLE_MILLIS.contains(&first.unix_millis);
    require(is_plausible, "a Unix time in milliseconds", first)?;
    let readings = [first, other.time().await?, one.time().await?];
    require(
        readings.is_sorted_by_key(|time| time.unix_millis),
        "alternating readings from two connections to be in order",
        readings,
    )?;
    one.time_after(first).await.map(drop)
}

pub(super) async fn intact_since_is_stable(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    let Some(first) = worker.optional_time().await? else {
        return Ok(());
    };
    worker.time_after(first).await?;
    worker.load(5).await?;
    worker.saved(5, 1, "page 1").await?;
    require_unchanged(&worker, first).await
}

pub(super) async fn intact_since_covers_lost_writes(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    let Some(first) = worker.optional_time().await? else {
        return Ok(());
    };
    worker.load(5).await?;
    worker.saved(5, 1, "page 1").await?;
    let saved_by = worker.time_after(first).await?.unix_millis;
    lab.forget().await?;
    let read = async || worker.store.store_time(&worker.group).await;
    lab.retry_after_restart("`store_time`", read, CheckpointError::kind).await?;
    let after = worker.time().await?;
    require(
        after.intact_since.is_some_and(|since| since >= saved_by),
        format!("`intact_since` to be at least {saved_by} after data loss"),
        after,
    )?;
    worker.time_after(after).await?;
    require_unchanged(&worker, after).await
}

/// Requires that this connection and a new one report the same `intact_since` as before.
async fn require_unchanged(worker: &Worker<'_>, before: StoreTime) -> Verdict {
    for worker in [worker, &worker.lab.worker().await?] {
        let what = "`intact_since` when no data was lost since the last reading";
        let now = worker.time().await?;
        require_eq(what, &now.intact_since, &before.intact_since)?;
    }
    Ok(())
}

impl Worker<'_> {
    async fn optional_time(&self) -> Result<Option<StoreTime>, Stop> {
        let call = self.store.store_time(&self.group);
        self.lab.succeeds("`store_time`", call).await
    }

    async fn time(&self) -> Result<StoreTime, Stop> {
        match self.optional_time().await? {
            Some(time) if time.intact_since.is_none_or(|since| since <= time.unix_millis) => {
                Ok(time)
            }
            Some(time) => Err(violation("`intact_since` not to be in the future", time)),
            None => Err(violation("`store_time` to keep returning a time", "none")),
        }
    }

    /// Waits for the clock to advance past an earlier reading.
    async fn time_after(&self, earlier: StoreTime) -> Result<StoreTime, Stop> {
        let has_advanced = async || Ok(self.time().await?.unix_millis > earlier.unix_millis);
        self.lab
            .eventually("the store's clock to advance", Duration::from_secs(1), has_advanced)
            .await?;
        self.time().await
    }
}
