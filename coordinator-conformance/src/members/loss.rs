//! Checks behavior after a restart or data loss.

use coordinator_core::{ErrorKind, HeartbeatOutcome, Joined, MemberState, MembershipError};

use super::client::{Fleet, Members, Membership};
use super::joins::require_increase;
use crate::lab::SHORT;
use crate::report::{Stop, Verdict, require, require_eq, violation};

pub(super) async fn incarnations_rise_over_a_restart(lab: &Members) -> Verdict {
    lab.prepare_restart().await;
    let fleet = lab.fleet().await?;
    let ann = fleet.join("ann", lab.long()).await?;
    let bob = fleet.join("bob", lab.long()).await?;
    fleet.leave(&bob).await?;
    lab.restart().await?;

    let read = async || fleet.store.snapshot(&fleet.group).await;
    let snapshot = lab.retry_after_restart("`snapshot`", read, MembershipError::kind).await?;
    let state = snapshot.get(&ann.id, ann.incarnation).map(|ann| ann.state);
    let is_live = matches!(state, Some(MemberState::Live { .. }));
    require(is_live, "ann to be live after a restart", state)?;

    let beat = fleet.next_beat(&ann);
    let send = async || fleet.store.heartbeat(&beat).await;
    let outcome = lab.retry_after_restart("`heartbeat`", send, MembershipError::kind).await?;
    let is_alive = matches!(outcome, HeartbeatOutcome::Alive { .. });
    require(is_alive, "`Alive` for ann after a restart", outcome)?;

    let request = fleet.request("bob", lab.long());
    let join = async || fleet.store.join(&request).await;
    match lab.retry_after_restart("`join`", join, MembershipError::kind).await? {
        Joined::Member { incarnation, .. } => {
            require_increase("a restart", bob.incarnation, incarnation)
        }
        taken @ Joined::Taken(_) => {
            Err(violation("`Member`, because bob left before the restart", taken))
        }
    }
}

pub(super) async fn incarnations_rise_over_a_loss_of_memory(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let before = fleet.join("ann", lab.long()).await?;
    lab.forget().await?;
    let after = fleet.join("ann", lab.long()).await?;
    require_increase("data loss", before.incarnation, after.incarnation)
}

pub(super) async fn a_store_that_forgot_says_so(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let before = fleet.join("ann", lab.long()).await?;
    lab.forget().await?;
    fleet.beat_is(&before, HeartbeatOutcome::Expired, "the store lost the member's record").await?;
    // Members can still join and send heartbeats during quarantine.
    let after = fleet.join("ann", lab.long()).await?;
    require(
        after.identity != before.identity,
        "a new store identity after data loss",
        &after.identity,
    )?;
    match fleet.try_heartbeat(&fleet.next_beat(&after)).await? {
        HeartbeatOutcome::Alive { memory, .. } => {
            require_eq("the store identity in the heartbeat response", &memory, &after.identity)
        }
        ended @ (HeartbeatOutcome::Expired | HeartbeatOutcome::Evicted) => {
            Err(violation("`Alive` during the quarantine", ended))
        }
    }
}

pub(super) async fn a_static_name_waits_for_the_end_of_the_quarantine(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let mut join = fleet.request("ann", lab.long());
    join.fixed = true;
    let (before, _) = fleet.enter(&join).await?;
    lab.forget().await?;
    let mut restarted = fleet.request("ann", lab.long());
    restarted.fixed = true;
    let call = fleet.store.join(&restarted);
    lab.quarantined("join", call, MembershipError::kind).await?;
    join.floor = Some(before.incarnation);
    let (again, _) = fleet.enter(&join).await?;
    require_increase("data loss", before.incarnation, again.incarnation)
}

pub(super) async fn a_store_that_forgot_ends_nobody_at_first(lab: &Members) -> Verdict {
    lab.with_short_max_ttl(async |lab| {
        let fleet = lab.fleet().await?;
        fleet.join("ann", lab.long()).await?;
        lab.forget().await?;
        let silent = fleet.join("bob", SHORT).await?;
        fleet.wait_for_expiry(&silent).await?;
        require_not_ended(&fleet, &silent).await?;
        // The store may allow another instance to join under this name, but it must not turn the
        // old incarnation into a tombstone.
        let rival = fleet.request("bob", SHORT);
        match lab.within("join", fleet.store.join(&rival)).await? {
            Ok(Joined::Taken(_) | Joined::Member { .. }) => {}
            Err(error)
                if matches!(MembershipError::kind(&error), ErrorKind::Quarantined { .. }) => {}
            Err(other) => return Err(violation("`Member`, `Taken` or `Quarantined`", other)),
        }
        require_not_ended(&fleet, &silent).await?;
        fleet.join_after("bob", SHORT, lab.settings().max_ttl * 2).await?;
        Ok(())
    })
    .await
}

async fn require_not_ended<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    membership: &Membership,
) -> Result<(), Stop> {
    let state = fleet.state(membership).await?;
    let ended = matches!(state, MemberState::Ended { .. });
    let verdict = require(!ended, "no tombstone during the quarantine", state);
    fleet.lab.during_quarantine(verdict)
}
