//! Checks that epochs only increase.

use coordinator_core::{AssignmentError, Epoch, NUMBER_LIMIT, PlannerFence, Swapped};

use super::client::Plans;
use super::loss::stored_after;
use crate::report::{Verdict, require, require_eq};
use crate::second_process::{SecondProcess, is_second, serve};
use crate::timing::follows_the_clock;

/// Requires that the epoch increased and is below [`NUMBER_LIMIT`].
pub(super) fn require_increase(event: &str, before: Epoch, after: Epoch) -> Verdict {
    require(
        after > before && after.get() < NUMBER_LIMIT,
        format!("an epoch above {before} and below {NUMBER_LIMIT} after {event}"),
        after,
    )
}

pub(super) async fn epochs_rise(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let other = lab.planner().await?;
    let mut last_epoch = None;
    for turn in 0..10 {
        let planner = if turn % 2 == 0 { &planner } else { &other };
        let epoch = planner.put(last_epoch, "next").await?;
        require_increase("a swap", last_epoch.unwrap_or_default(), epoch)?;
        last_epoch = Some(epoch);
    }
    Ok(())
}

pub(super) async fn epochs_exceed_the_floor(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let first = planner.put(None, "first").await?;
    let floor = Epoch::new(first.get() + 60 * 60 * 1000);
    let mut swap = planner.request(Some(first), "second");
    swap.floor = Some(floor);
    let second = planner.stored(&swap, "a floor is given").await?;
    require_increase("passing a floor", floor, second)?;
    let mut swap = planner.request(Some(second), "third");
    swap.floor = Some(Epoch::new(NUMBER_LIMIT - 2));
    let third = planner.stored(&swap, "a floor far in the future is given").await?;
    require_increase("a swap", second, third)?;
    let ignored = third.get() < NUMBER_LIMIT / 2;
    require(ignored, "a floor far in the future to be ignored", third)
}

pub(super) async fn epochs_rise_over_a_restart(lab: &Plans) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        lab.prepare_restart().await;
        let planner = lab.planner().await?;
        let first = planner.put(None, "first").await?;
        let before = planner.load().await?;
        lab.restart().await?;
        let load = async || planner.store.load(&planner.fleet.group, &planner.keyspace).await;
        let after = lab.retry_after_restart("`load`", load, AssignmentError::kind).await?;
        require_eq("the document after a restart", &after, &before)?;
        let swap = planner.request(Some(first), "second");
        let second = stored_after(&planner, &swap, lab.settings().max_ttl * 2).await?;
        require_increase("a restart", first, second)
    })
    .await
}

pub(super) async fn leading_reads_and_makes_no_epoch(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let other = lab.planner().await?;
    let led = planner.lead(1).await?;
    require_eq("`lead` of a new keyspace", &led, &PlannerFence::Led(None))?;
    let mut last_epoch = None;
    for turn in 0..3 {
        let epoch = planner.put(last_epoch, "next").await?;
        let stored = planner.load().await?;
        require_eq("the loaded epoch", &stored.as_ref().map(|stored| stored.epoch), &Some(epoch))?;
        let led = other.lead(planner.token.get()).await?;
        require_eq("the result of `lead`", &led, &PlannerFence::Led(stored.clone()))?;
        let after = planner.load().await?;
        require_eq(&format!("the document after lead {turn}"), &after, &stored)?;
        last_epoch = Some(epoch);
    }
    Ok(())
}

pub(super) async fn epochs_follow_the_clock(lab: &Plans) -> Verdict {
    let mut planner = lab.planner().await?;
    follows_the_clock("epoch", async |keyspace| {
        planner.keyspace = keyspace.into();
        let last_epoch = planner.load().await?.map(|stored| stored.epoch);
        Ok(planner.put(last_epoch, "next").await?.get())
    })
    .await
}

pub(super) async fn two_processes_share_their_documents(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    if is_second() {
        return serve(async |_, last_epoch| {
            let epoch = planner.put(Some(Epoch::new(last_epoch)), "second").await?;
            Ok(Some(epoch.get()))
        })
        .await;
    }
    SecondProcess::with(lab, async |second| {
        let first = planner.put(None, "first").await?;
        let found = second.submit("swap", first.get()).await?.map(Epoch::new);
        require_increase("a request from a second process", first, found.unwrap_or_default())?;
        let stale = planner.request(Some(first), "stale");
        planner.refused(&stale, Swapped::Conflict { found }, "a second process has swapped").await
    })
    .await
}
