//! Checks joins, name conflicts and incarnation numbers.

use coordinator_core::{EndReason, Incarnation, Joined, MemberState, NUMBER_LIMIT, Snapshot};

use super::client::{Members, Membership};
use crate::join::join_all;
use crate::lab::SHORT;
use crate::report::{Verdict, require, require_eq, violation};
use crate::timing::follows_the_clock;

/// Requires that the incarnation increased and is below [`NUMBER_LIMIT`].
pub(super) fn require_increase(event: &str, before: Incarnation, after: Incarnation) -> Verdict {
    require(
        after > before && after.get() < NUMBER_LIMIT,
        format!("an incarnation above {before} and below {NUMBER_LIMIT} after {event}"),
        after,
    )
}

pub(super) async fn incarnations_rise(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let mut previous = Incarnation::new(0);
    for _ in 0..4 {
        let membership = fleet.join("ann", lab.long()).await?;
        require_increase("a leave", previous, membership.incarnation)?;
        fleet.leave(&membership).await?;
        previous = membership.incarnation;
    }
    for _ in 0..2 {
        let membership = fleet.join_after("ann", SHORT, SHORT).await?;
        require_increase("an expiry", previous, membership.incarnation)?;
        previous = membership.incarnation;
    }
    Ok(())
}

pub(super) async fn incarnations_follow_the_clock(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    follows_the_clock("incarnation", async |id| {
        let membership = fleet.join(id, lab.long()).await?;
        fleet.leave(&membership).await?;
        Ok(membership.incarnation.get())
    })
    .await
}

pub(super) async fn incarnations_exceed_the_floor(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let first = fleet.join("ann", lab.long()).await?;
    fleet.leave(&first).await?;
    let floor = Incarnation::new(first.incarnation.get() + 60 * 60 * 1000);
    let mut join = fleet.request("ann", lab.long());
    join.floor = Some(floor);
    let (second, _) = fleet.enter(&join).await?;
    require_increase("passing a floor", floor, second.incarnation)?;
    fleet.leave(&second).await?;
    join = fleet.request("ann", lab.long());
    join.floor = Some(Incarnation::new(NUMBER_LIMIT - 2));
    let (third, _) = fleet.enter(&join).await?;
    require_increase("a leave", second.incarnation, third.incarnation)?;
    let ignored = third.incarnation.get() < NUMBER_LIMIT / 2;
    require(ignored, "a floor far in the future to be ignored", third.incarnation)
}

pub(super) async fn joining_twice_is_one_life(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let other = lab.fleet().await?;
    let join = fleet.request("ann", lab.long());
    let (first, _) = fleet.enter(&join).await?;
    let (again, snapshot) = other.enter(&join).await?;
    require_eq(
        "the incarnation returned by a retried join",
        &again.incarnation,
        &first.incarnation,
    )?;
    require_eq("the number of records", &snapshot.members.len(), &1)?;
    fleet.beat(&first).await
}

pub(super) async fn of_many_that_join_under_one_name_one_does(lab: &Members) -> Verdict {
    let mut fleets = Vec::new();
    for _ in 0..8 {
        fleets.push(lab.fleet().await?);
    }
    for round in 0..5 {
        let name = format!("ann-{round}");
        let joins = fleets.iter().map(|fleet| async {
            let request = fleet.request(&name, lab.long());
            Ok((request.instance, fleet.try_join(&request).await?))
        });
        let responses = join_all(joins).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let joined: Vec<_> = responses
            .iter()
            .filter(|(_, response)| matches!(response, Joined::Member { .. }))
            .map(|(instance, _)| *instance)
            .collect();
        let &[winner] = joined.as_slice() else {
            return Err(violation(
                "exactly one concurrent join under the same name to succeed",
                joined,
            ));
        };
        for (_, response) in responses {
            if let Joined::Taken(incumbent) = response {
                require_eq("the incumbent", &incumbent.instance, &winner)?;
            }
        }
    }
    Ok(())
}

pub(super) async fn a_live_name_is_taken(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let other = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    fleet.beat(&membership).await?;
    let before = fleet.versions().await?;
    for beat in [1, 2] {
        let rival = other.request("ann", lab.long());
        match other.try_join(&rival).await? {
            Joined::Taken(incumbent) => {
                let reported = (incumbent.instance, incumbent.incarnation, incumbent.beat);
                let wanted = (membership.instance, membership.incarnation, beat);
                require_eq(
                    "the incumbent's instance, incarnation and heartbeat number",
                    &reported,
                    &wanted,
                )?;
            }
            member @ Joined::Member { .. } => {
                return Err(violation("`Taken`, because another instance is live", member));
            }
        }
        fleet.beat(&membership).await?;
    }
    require_eq("the versions after failed joins", &fleet.versions().await?, &before)
}

pub(super) async fn a_due_name_is_free_and_leaves_a_tombstone(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    for (id, same_instance) in [("ann", false), ("bob", true)] {
        let old = fleet.join(id, SHORT).await?;
        fleet.wait_for_expiry(&old).await?;
        let mut request = fleet.request(id, lab.long());
        if same_instance {
            request.instance = old.instance;
        }
        let (new, snapshot) = fleet.enter(&request).await?;
        require_increase("an expiry", old.incarnation, new.incarnation)?;
        let live = snapshot.live().filter(|member| member.id == new.id).count();
        require_eq(&format!("the number of live members named {id}"), &live, &1)?;
        require_tombstone(&snapshot, &old, EndReason::Expired)?;
        require_tombstone(&fleet.snapshot().await?, &old, EndReason::Expired)?;
        fleet.require_live(&new, "right after joining").await?;
    }
    Ok(())
}

/// Requires that the snapshot contains a tombstone for this incarnation with the given reason.
pub(crate) fn require_tombstone(
    snapshot: &Snapshot,
    membership: &Membership,
    wanted: EndReason,
) -> Verdict {
    let state = snapshot.get(&membership.id, membership.incarnation).map(|record| record.state);
    let ended = matches!(state, Some(MemberState::Ended { reason, .. }) if reason == wanted);
    require(ended, format!("a tombstone for {} with reason {wanted:?}", membership.id), state)
}
