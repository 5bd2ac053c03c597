//! Checks of how long a member stays live.

use std::time::Duration;

use coordinator_core::{HeartbeatOutcome, Incarnation, Joined, MemberId, MemberState};
use tokio::time::{Instant, sleep};

use super::client::{Fleet, Members};
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::process::Process;
use crate::report::{Stop, Verdict, broken, require, require_eq};
use crate::timing::lasts;

pub(super) async fn a_member_is_listed_from_its_join(lab: &Members) -> Verdict {
    let (fleet, other) = (lab.fleet().await?, lab.fleet().await?);
    let mut join = fleet.request("ann", lab.long());
    join.fixed = true;
    join.profile
        .metadata
        .insert("address".into(), "10.0.0.1:80 \u{1F980}".into());
    join.profile.metadata.insert(String::new(), String::new());
    join.profile.zone = Some("north".into());
    join.profile.weight = 7;
    join.profile.keyspaces = ["orders".into(), "users".into()].into();
    join.profile.format = 3;
    let (membership, first) = fleet.enter(&join).await?;
    let snapshots = [first, fleet.snapshot().await?, other.snapshot().await?];
    for snapshot in &snapshots {
        let Some(record) = snapshot.get(&membership.id, membership.incarnation) else {
            return Err(broken("the new member in each snapshot", snapshot));
        };
        require_eq("its profile", &record.profile, &join.profile)?;
        let reported = (record.instance, record.fixed, record.ttl);
        require_eq(
            "its instance, kind of name and ttl",
            &reported,
            &(membership.instance, true, membership.ttl),
        )?;
        let alive = match record.state {
            MemberState::Live {
                expires_in,
                evicted,
            } => !evicted && !expires_in.is_zero() && expires_in <= membership.ttl,
            MemberState::Due | MemberState::Ended { .. } => false,
        };
        let wanted = format!("a live member with at most {:?} left", membership.ttl);
        require(alive, wanted, record.state)?;
        require_eq("the number of live members", &snapshot.live().count(), &1)?;
    }
    Ok(())
}

pub(super) async fn a_member_lives_for_its_whole_ttl(lab: &Members) -> Verdict {
    let fleet = &lab.fleet().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let asked = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            still_live(fleet, (&membership.id, membership.incarnation), asked, ttl).await
        })
    })
    .await
}

/// Simulates `main` returning while another thread keeps working and holds a shard's guard.
pub(super) async fn a_life_outlives_the_runtime_of_its_member(lab: &Members) -> Verdict {
    let (bob, ttl) = (lab.fleet().await?, Duration::from_secs(2));
    let process = Process::start()?;
    let ann = process.run(lab.fleet()).await?;
    let asked = Instant::now();
    let membership = process.run(ann.join("ann", ttl)).await?;
    // A backend may use a heartbeat to send the store evidence that the process is alive.
    process.run(ann.beat(&membership)).await?;
    process.end().await?;
    while observed_within(asked, ttl) == Observation::InTime {
        let state = bob.state(&membership).await?;
        if observed_within(asked, ttl) == Observation::InTime {
            let after = asked.elapsed();
            require(
                matches!(state, MemberState::Live { .. }),
                format!(
                    "ann to stay live for {ttl:?}: her store object still exists, though its runtime has ended"
                ),
                format!("{state:?} after {after:?}"),
            )?;
        }
        sleep(ttl / 50).await;
    }
    drop(ann);
    Ok(())
}

/// Requires that the member stays live and keeps its name during a TTL that began between `from` and now.
pub(super) async fn still_live<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    (id, incarnation): (&MemberId, Incarnation),
    from: Instant,
    ttl: Duration,
) -> Result<Observation, Stop> {
    let what = format!(
        "{id} to be `Live` in {}, and a rival's `join` to be `Taken`,",
        fleet.group
    );
    lasts(&what, from, ttl, async || {
        let rival = fleet.request(id.as_str(), ttl);
        let (snapshot, joined) = tokio::try_join!(fleet.snapshot(), fleet.ask_join(&rival))?;
        let state = snapshot.get(id, incarnation).map(|record| record.state);
        let live = matches!(state, Some(MemberState::Live { evicted: false, .. }))
            && matches!(joined, Joined::Taken(_));
        Ok((!live).then(|| format!("{state:?} and {joined:?}")))
    })
    .await
}

pub(super) async fn a_heartbeat_prolongs_to_a_whole_ttl(lab: &Members) -> Verdict {
    let fleet = &lab.fleet().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let mut asked = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            for _ in 0..2 {
                until(asked, ttl / 2).await;
                let again = Instant::now();
                let answer = fleet.ask_beat(&fleet.next_beat(&membership)).await?;
                if observed_within(asked, ttl) == Observation::TooLate {
                    return Ok(Observation::TooLate);
                }
                let alive = matches!(answer, HeartbeatOutcome::Alive { .. });
                let what =
                    format!("`heartbeat` of {id} to be `Alive` for the whole ttl of {ttl:?}");
                require(alive, what, answer)?;
                asked = again;
            }
            still_live(fleet, (&membership.id, membership.incarnation), asked, ttl).await
        })
    })
    .await
}

pub(super) async fn a_silent_member_is_live_no_longer(lab: &Members) -> Verdict {
    let (fleet, other) = (lab.fleet().await?, lab.fleet().await?);
    let (silent, lively) = (
        fleet.join("ann", SHORT).await?,
        fleet.join("bob", lab.long()).await?,
    );
    other.gone(&silent).await?;
    let state = other.state(&silent).await?;
    require_eq("the state of a silent member", &state, &MemberState::Due)?;
    other
        .sees_live(&lively, "because its ttl has not passed")
        .await
}

pub(super) async fn an_expired_member_is_never_revived(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let mut membership = fleet.join("ann", lab.long()).await?;
    membership.ttl = SHORT;
    fleet.beat(&membership).await?;
    fleet.gone(&membership).await?;
    for _ in 0..2 {
        fleet
            .beat_is(&membership, HeartbeatOutcome::Expired, "its ttl has passed")
            .await?;
        fleet
            .sees_not_live(&membership, "after a late heartbeat")
            .await?;
    }
    let next = fleet.join("ann", lab.long()).await?;
    fleet
        .beat_is(
            &membership,
            HeartbeatOutcome::Expired,
            "a new incarnation of its name has joined",
        )
        .await?;
    fleet
        .sees_not_live(&membership, "because a new incarnation has joined")
        .await?;
    fleet
        .sees_live(&next, "whatever the old incarnation sent")
        .await
}
