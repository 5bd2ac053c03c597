//! Checks leaving, eviction and expiry.

use std::time::Duration;

use coordinator_core::{
    EndReason, Eviction, Heartbeat, HeartbeatOutcome, Incarnation, Leave, MemberId, MemberState,
    Snapshot, TOMBSTONE_RETENTION,
};
use tokio::time::{Instant, sleep};

use super::client::Members;
use super::joins::require_tombstone;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::report::{Verdict, require, require_eq, violation};
use crate::timing::lasts;

pub(super) async fn leaving_ends_a_life_at_once(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let other = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let bob = fleet.join("bob", lab.long()).await?;
    fleet.leave(&membership).await?;
    require_tombstone(&other.snapshot().await?, &membership, EndReason::Left)?;
    fleet.beat_is(&membership, HeartbeatOutcome::Expired, "it has left").await?;
    require_tombstone(&other.snapshot().await?, &membership, EndReason::Left)?;
    other.require_live(&bob, "after another member left").await?;
    let next = other.join("ann", lab.long()).await?;
    other.require_live(&next, "after rejoining").await
}

pub(super) async fn leaving_touches_only_its_own_life(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let old = fleet.join("ann", lab.long()).await?;
    fleet.leave(&old).await?;
    fleet.leave_is(&old, Leave::NotLive, "it already left").await?;
    let new = fleet.join("ann", lab.long()).await?;
    fleet.leave_is(&old, Leave::NotLive, "a newer incarnation has joined").await?;
    fleet.require_live(&new, "after an older incarnation left").await?;

    let silent = fleet.join("bob", SHORT).await?;
    fleet.wait_for_expiry(&silent).await?;
    fleet.leave_is(&silent, Leave::NotLive, "its TTL has passed").await?;
    let state = fleet.state(&silent).await?;
    require_eq("bob's state (he expired before calling `leave`)", &state, &MemberState::Due)?;

    let nobody = MemberId::from("nobody");
    let call = fleet.store.leave(&fleet.group, &nobody, Incarnation::new(1));
    let response = lab.succeeds("leave", call).await?;
    require_eq("`leave` of an incarnation that never existed", &response, &Leave::NotLive)
}

pub(super) async fn an_evicted_member_is_refused_and_lives_out_its_ttl(lab: &Members) -> Verdict {
    let fleet = &lab.fleet().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let mut membership = fleet.join(&id, lab.long()).await?;
            membership.ttl = ttl;
            let sent_at = Instant::now();
            fleet.beat(&membership).await?;
            let eviction = fleet.evict(&membership.id, membership.incarnation).await?;
            if observed_within(sent_at, ttl) == Observation::TooLate {
                return Ok(Observation::TooLate);
            }
            require_eq("`evict` of a live member", &eviction, &Eviction::Marked)?;
            let what = format!("{id} to be `Live` and marked as evicted");
            let observation = lasts(&what, sent_at, ttl, async || {
                let state = fleet.state(&membership).await?;
                fleet.beat_is(&membership, HeartbeatOutcome::Evicted, "it was evicted").await?;
                let is_live = matches!(state, MemberState::Live { evicted: true, .. });
                Ok((!is_live).then(|| format!("{state:?}")))
            })
            .await?;

            // The rejected heartbeats must not have extended the TTL.
            fleet.wait_for_expiry(&membership).await?;
            fleet
                .beat_is(&membership, HeartbeatOutcome::Evicted, "it is both evicted and expired")
                .await?;
            let state = fleet.state(&membership).await?;
            require_eq("the state after the last TTL", &state, &MemberState::Due)?;
            fleet.join(&id, lab.long()).await?;
            require_tombstone(&fleet.snapshot().await?, &membership, EndReason::Evicted)?;
            Ok(observation)
        })
    })
    .await
}

pub(super) async fn a_missing_record_is_entered_as_evicted(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let bob = fleet.join("bob", lab.long()).await?;
    let id = MemberId::from("ann");
    let incarnation = bob.incarnation;
    let max_ttl = lab.settings().max_ttl;
    let sent_at = Instant::now();
    fleet.evict_is(&id, incarnation, Eviction::Entered, "there is no record").await?;
    let state = |snapshot: &Snapshot| snapshot.get(&id, incarnation).map(|record| record.state);
    let entered = state(&fleet.snapshot().await?);
    let is_live = match entered {
        Some(MemberState::Live { expires_in, evicted }) => {
            evicted && expires_in <= max_ttl && expires_in + sent_at.elapsed() >= max_ttl
        }
        Some(MemberState::Due | MemberState::Ended { .. }) | None => false,
    };
    require(is_live, format!("an evicted incarnation, with {max_ttl:?} left"), entered)?;

    let beat = Heartbeat::new(fleet.group.clone(), id.clone(), incarnation, 1, lab.long());
    let response = fleet.try_heartbeat(&beat).await?;
    require_eq(
        "`heartbeat` for a record created by `evict`",
        &response,
        &HeartbeatOutcome::Evicted,
    )?;
    fleet.evict_is(&id, incarnation, Eviction::Marked, "its record already exists").await?;
    if lab.settings().virtual_time {
        until(sent_at, max_ttl + Duration::from_millis(1)).await;
        let due = state(&fleet.snapshot().await?);
        require_eq("the state after `max_ttl`", &due, &Some(MemberState::Due))?;
    }
    Ok(())
}

pub(super) async fn evicting_the_ended_changes_nothing(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    fleet.leave(&membership).await?;
    let before = fleet.versions().await?;
    fleet.evict_is(&membership.id, membership.incarnation, Eviction::Ended, "it has left").await?;
    require_tombstone(&fleet.snapshot().await?, &membership, EndReason::Left)?;
    require_eq("the versions", &fleet.versions().await?, &before)?;
    let next = fleet.join("ann", lab.long()).await?;
    fleet.evict_is(&membership.id, membership.incarnation, Eviction::Ended, "it has left").await?;
    fleet.beat(&next).await
}

pub(super) async fn tombstones_are_kept(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let sent_at = Instant::now();
    fleet.leave(&membership).await?;
    let left_at = Instant::now();
    let waits = if lab.settings().virtual_time {
        [Duration::from_secs(1), TOMBSTONE_RETENTION / 2, TOMBSTONE_RETENTION * 99 / 100]
    } else {
        // An hour is too long to wait in real time, so only check that the tombstone's reported age
        // increases.
        [Duration::from_millis(1), Duration::from_millis(50), Duration::from_millis(200)]
    };
    for wait in waits {
        until(left_at, wait).await;
        // Other members that join and leave must not displace the tombstone.
        let bob = fleet.join("bob", lab.long()).await?;
        fleet.leave(&bob).await?;
        let elapsed = left_at.elapsed();
        let state = fleet.state(&membership).await?;
        let MemberState::Ended { ago, .. } = state else {
            return Err(violation("a tombstone", state));
        };
        // Allow 1% for clock drift.
        let slack = elapsed / 100 + Duration::from_millis(1);
        let min_age = elapsed.saturating_sub(slack);
        let max_age = sent_at.elapsed() + slack;
        require(
            (min_age..=max_age).contains(&ago),
            format!("an incarnation that ended between {min_age:?} and {max_age:?} ago"),
            ago,
        )?;
    }
    Ok(())
}

pub(super) async fn expiries_are_counted(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let left = fleet.join("ann", lab.long()).await?;
    fleet.leave(&left).await?;
    let mut old = fleet.join("ann", SHORT).await?;
    for count in 1..=3 {
        fleet.wait_for_expiry(&old).await?;
        let next = fleet.join("ann", SHORT).await?;
        require_expiry_count(&fleet.state(&old).await?, count)?;
        old = next;
    }
    if lab.settings().virtual_time {
        // Expiries that are more than ten minutes old are not counted.
        sleep(Duration::from_secs(601)).await;
        let alone = fleet.join("ann", SHORT).await?;
        sleep(Duration::from_secs(601)).await;
        fleet.join("ann", SHORT).await?;
        require_expiry_count(&fleet.state(&alone).await?, 1)?;
    }
    Ok(())
}

fn require_expiry_count(state: &MemberState, wanted: u32) -> Verdict {
    let counted = matches!(
        state,
        MemberState::Ended { reason: EndReason::Expired, flaps, .. } if *flaps == wanted
    );
    require(counted, format!("a tombstone that counts {wanted} expiries"), state)
}
