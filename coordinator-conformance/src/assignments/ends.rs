//! Checks which incarnations a swap is allowed to mark as ended.

use std::time::Duration;

use coordinator_core::{
    EndReason, Epoch, Eviction, FencingToken, HeartbeatOutcome, Incarnation, MemberId, MemberState,
    Swapped,
};
use tokio::time::{Instant, sleep};

use super::client::{Plans, names};
use crate::lab::{Observation, SHORT, observed_within};
use crate::members::require_tombstone;
use crate::report::{Verdict, require, require_eq};
use crate::timing::lasts;

pub(super) async fn a_life_that_lasts_is_not_ended(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let ann = planner.fleet.join("ann", lab.long()).await?;
    let bob = planner.fleet.join("bob", lab.long()).await?;
    let epoch = planner.put(None, "first").await?;
    for memberships in [vec![&ann], vec![&bob, &ann]] {
        let swap = planner.request_ending(Some(epoch), &memberships);
        let response = planner.submit(&swap).await?;
        let reported = match response {
            Swapped::NotEnded(mut reported) => {
                reported.sort();
                Some(reported)
            }
            Swapped::Stored(_) | Swapped::Conflict { .. } | Swapped::Fenced { .. } => None,
        };
        let mut wanted = names(&memberships);
        wanted.sort();
        require_eq("the incarnations that have not ended", &reported, &Some(wanted))?;
    }
    let stored = planner.load().await?.map(|stored| stored.epoch);
    require_eq("the epoch after failed swaps", &stored, &Some(epoch))?;
    for membership in [&ann, &bob] {
        planner.fleet.beat(membership).await?;
    }
    Ok(())
}

pub(super) async fn a_due_life_becomes_a_tombstone(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let ann = planner.fleet.join("ann", SHORT).await?;
    let bob = planner.fleet.join("bob", lab.long()).await?;
    planner.fleet.wait_for_expiry(&ann).await?;
    let before = planner.fleet.versions().await?;
    let swap = planner.request_ending(None, &[&ann]);
    let epoch = planner.stored(&swap, "the incarnation has expired").await?;
    let snapshot = planner.fleet.snapshot().await?;
    require_tombstone(&snapshot, &ann, EndReason::Expired)?;
    let grew = snapshot.versions.members > before.members;
    require(grew, "a tombstone to increase the membership version", snapshot.versions)?;
    planner.fleet.beat_is(&ann, HeartbeatOutcome::Expired, "a swap declared it ended").await?;
    planner.fleet.beat(&bob).await?;
    // An incarnation counts as ended for as long as its tombstone exists.
    let again = planner.request_ending(Some(epoch), &[&ann]);
    planner.stored(&again, "the incarnation has a tombstone").await?;
    let next = planner.fleet.join("ann", lab.long()).await?;
    planner.fleet.beat(&next).await
}

pub(super) async fn a_life_that_left_has_ended(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let ann = planner.fleet.join("ann", lab.long()).await?;
    planner.fleet.leave(&ann).await?;
    let swap = planner.request_ending(None, &[&ann]);
    let epoch = planner.stored(&swap, "the incarnation has left").await?;
    let next = planner.fleet.join("ann", lab.long()).await?;
    let again = planner.request_ending(Some(epoch), &[&ann]);
    let epoch = planner.stored(&again, "the older incarnation has left").await?;
    let newer = planner.request_ending(Some(epoch), &[&next]);
    let wanted = Swapped::NotEnded(names(&[&next]));
    planner.refused(&newer, wanted, "only an older incarnation has ended").await
}

pub(super) async fn an_evicted_life_ends_with_its_ttl(lab: &Plans) -> Verdict {
    let planner = &lab.planner().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let epoch = planner.load().await?.map(|stored| stored.epoch);
            let fleet = &planner.fleet;
            let sent_at = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            let eviction = fleet.evict(&membership.id, membership.incarnation).await?;
            if observed_within(sent_at, ttl) == Observation::TooLate {
                return Ok(Observation::TooLate);
            }
            require_eq("`evict` of a live member", &eviction, &Eviction::Marked)?;
            let mut swap = planner.request_ending(epoch, &[&membership]);
            let what = format!("a `swap` that declares {id} ended to return `NotEnded`");
            let observation = lasts(&what, sent_at, ttl, async || {
                let response = planner.submit(&swap).await?;
                let refused = response == Swapped::NotEnded(names(&[&membership]));
                Ok((!refused).then(|| format!("{response:?}")))
            })
            .await?;
            fleet.wait_for_expiry(&membership).await?;
            // The last swap may have arrived after the expiry and succeeded.
            swap.expected = planner.load().await?.map(|stored| stored.epoch);
            planner.stored(&swap, "the last TTL has passed").await?;
            require_tombstone(&fleet.snapshot().await?, &membership, EndReason::Evicted)?;
            Ok(observation)
        })
    })
    .await
}

pub(super) async fn a_swap_is_all_or_nothing(lab: &Plans) -> Verdict {
    let mut planner = lab.planner().await?;
    let due = planner.fleet.join("ann", SHORT).await?;
    let live = planner.fleet.join("bob", lab.long()).await?;
    planner.fleet.wait_for_expiry(&due).await?;
    let epoch = planner.put(None, "first").await?;

    let higher_token = FencingToken::new(planner.token.get() + 5);
    planner.lead(higher_token.get()).await?;
    let fenced = Swapped::Fenced { by: higher_token };
    let stale = planner.request_ending(Some(epoch), &[&due]);
    planner.refused(&stale, fenced, "a planner with a higher token has taken over").await?;
    planner.token = higher_token;

    let mixed = planner.request_ending(Some(epoch), &[&due, &live]);
    let wanted = Swapped::NotEnded(names(&[&live]));
    planner.refused(&mixed, wanted, "one of two incarnations has not ended").await?;

    let wrong_epoch = Some(Epoch::new(epoch.get() + 1));
    let conflict = planner.request_ending(wrong_epoch, &[&due]);
    let found = Swapped::Conflict { found: Some(epoch) };
    planner.refused(&conflict, found, "the expected epoch does not match").await?;

    let state = planner.fleet.state(&due).await?;
    require_eq("the expired incarnation's state after failed swaps", &state, &MemberState::Due)?;
    planner.fleet.beat(&live).await?;
    let swap = planner.request_ending(Some(epoch), &[&due]);
    planner.stored(&swap, "all preconditions hold").await?;
    Ok(())
}

pub(super) async fn a_life_without_a_record_is_not_ended(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let epoch = planner.put(None, "first").await?;
    let unknown = vec![(MemberId::from("ann"), Incarnation::new(7))];
    let mut swap = planner.request(Some(epoch), "members ended");
    swap.ended.clone_from(&unknown);
    let refused = Swapped::NotEnded(unknown.clone());
    planner.refused(&swap, refused.clone(), "the store has no record of the incarnation").await?;
    let (id, incarnation) = &unknown[0];
    planner.fleet.evict_is(id, *incarnation, Eviction::Entered, "there is no record").await?;
    planner.refused(&swap, refused, "the record was just created").await?;
    if lab.settings().virtual_time {
        sleep(lab.settings().max_ttl + Duration::from_millis(1)).await;
        planner.stored(&swap, "`max_ttl` has passed since the eviction").await?;
    }

    let bob = planner.fleet.join("bob", lab.long()).await?;
    let lower = Incarnation::new(bob.incarnation.get() - 1);
    let stored = planner.load().await?.map(|stored| stored.epoch);
    let mut swap = planner.request(stored, "members ended");
    swap.ended = vec![(bob.id.clone(), lower)];
    let wanted = Swapped::NotEnded(swap.ended.clone());
    planner.refused(&swap, wanted, "the store only has a record of a different incarnation").await
}
