//! Checks of how long a member stays live.

use std::time::Duration;

use coordinator_core::{HeartbeatOutcome, Incarnation, Joined, Leave, MemberId, MemberState};
use tokio::time::Instant;

use super::client::{Fleet, Members};
use super::joins::rises;
use crate::join::join_all;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::process::Process;
use crate::report::{Stop, Verdict, broken, require, require_eq};
use crate::timing::{just_after_expiry, lasts, outlasts_runtime, outlive};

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
    let bob = &lab.fleet().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let ttl = lab.with_time_for_shutdown(ttl);
            let process = Process::start()?;
            let ann = process.run(lab.fleet()).await?;
            let mut membership = process.run(ann.join(&id, lab.long())).await?;
            membership.ttl = ttl;
            let asked = Instant::now();
            // A backend may use a heartbeat to send the store evidence that the process is alive.
            process.run(ann.beat(&membership)).await?;
            process.end().await?;
            let observation = outlasts_runtime("ann to stay live", asked, ttl, async || {
                let state = bob.state(&membership).await?;
                let is_live = matches!(state, MemberState::Live { .. });
                Ok((!is_live).then(|| format!("{state:?}")))
            })
            .await;
            drop(ann);
            observation
        })
    })
    .await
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
        .await?;
    let cases = [Late::Heartbeat, Late::Leave, Late::Join]
        .into_iter()
        .flat_map(|late| [(TtlFrom::Join, late), (TtlFrom::Heartbeat, late)]);
    let refused = join_all(cases.map(|(from, late)| is_refused_after_expiry(&fleet, from, late)));
    refused.await.into_iter().collect()
}

/// The request that starts a member's last TTL.
#[derive(Debug, Clone, Copy)]
enum TtlFrom {
    Join,
    Heartbeat,
}

/// A request of an incarnation whose TTL has passed.
#[derive(Debug, Clone, Copy)]
enum Late {
    Heartbeat,
    Leave,
    Join,
}

/// Sends the request just after the TTL. Uses a group of its own, so that no other request has made
/// the store notice the expiry.
async fn is_refused_after_expiry<P: ?Sized + 'static>(
    connection: &Fleet<'_, P>,
    from: TtlFrom,
    late: Late,
) -> Verdict {
    let (lab, name) = (connection.lab, format!("late-{late:?}-after-{from:?}"));
    just_after_expiry(lab, &name, async |ttl, group| {
        let fleet = Fleet {
            lab,
            store: connection.store.clone(),
            group: group.into(),
        };
        let mut asked = Instant::now();
        let join = match from {
            TtlFrom::Join => fleet.request("ann", ttl),
            TtlFrom::Heartbeat => fleet.request("ann", lab.long()),
        };
        let (mut membership, _) = fleet.enter(&join).await?;
        if let TtlFrom::Heartbeat = from {
            (membership.ttl, asked) = (ttl, Instant::now());
            fleet.beat(&membership).await?;
        }
        outlive(ttl).await;
        let why = "its ttl has just passed";
        match late {
            Late::Heartbeat => {
                fleet
                    .beat_is(&membership, HeartbeatOutcome::Expired, why)
                    .await?;
            }
            Late::Leave => fleet.leave_is(&membership, Leave::NotLive, why).await?,
            Late::Join => {
                let (next, _) = fleet.enter(&join).await?;
                rises("an expiry", membership.incarnation, next.incarnation)?;
            }
        }
        Ok(asked)
    })
    .await
}
