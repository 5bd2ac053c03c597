//! Checks how long a member stays live.

use std::time::Duration;

use coordinator_core::{HeartbeatOutcome, Incarnation, Joined, Leave, MemberId, MemberState};
use tokio::time::Instant;

use super::client::{Fleet, Members};
use super::joins::require_increase;
use crate::join::join_all;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::process::Process;
use crate::report::{Stop, Verdict, require, require_eq, violation};
use crate::timing::{just_after_expiry, lasts, outlasts_runtime, outlive};

pub(super) async fn a_member_is_listed_from_its_join(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let other = lab.fleet().await?;
    let mut join = fleet.request("ann", lab.long());
    join.fixed = true;
    join.profile.metadata.insert("address".into(), "10.0.0.1:80 \u{1F980}".into());
    join.profile.metadata.insert(String::new(), String::new());
    join.profile.zone = Some("north".into());
    join.profile.weight = 7;
    join.profile.keyspaces = ["orders".into(), "users".into()].into();
    join.profile.format = 3;
    let (membership, first) = fleet.enter(&join).await?;

    let snapshots = [first, fleet.snapshot().await?, other.snapshot().await?];
    for snapshot in &snapshots {
        let Some(record) = snapshot.get(&membership.id, membership.incarnation) else {
            return Err(violation("the new member in each snapshot", snapshot));
        };
        require_eq("its profile", &record.profile, &join.profile)?;
        let reported = (record.instance, record.fixed, record.ttl);
        require_eq(
            "its instance, `fixed` flag and TTL",
            &reported,
            &(membership.instance, true, membership.ttl),
        )?;
        let alive = match record.state {
            MemberState::Live { expires_in, evicted } => {
                !evicted && !expires_in.is_zero() && expires_in <= membership.ttl
            }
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
            let sent_at = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            still_live(fleet, (&membership.id, membership.incarnation), sent_at, ttl).await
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
            let sent_at = Instant::now();
            // A backend may use a heartbeat to send the store evidence that the process is alive.
            process.run(ann.beat(&membership)).await?;
            process.end().await?;
            let observation = outlasts_runtime("ann to stay live", sent_at, ttl, async || {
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

/// Requires that the member stays live and keeps its name until the TTL expires. The TTL started at
/// some point between `from` and now.
pub(super) async fn still_live<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    (id, incarnation): (&MemberId, Incarnation),
    from: Instant,
    ttl: Duration,
) -> Result<Observation, Stop> {
    let what =
        format!("{id} to stay `Live` in {} and a competing `join` to return `Taken`", fleet.group);
    lasts(&what, from, ttl, async || {
        let rival = fleet.request(id.as_str(), ttl);
        let (snapshot, joined) = tokio::try_join!(fleet.snapshot(), fleet.try_join(&rival))?;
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
            let mut sent_at = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            for _ in 0..2 {
                until(sent_at, ttl / 2).await;
                let heartbeat_sent_at = Instant::now();
                let response = fleet.try_heartbeat(&fleet.next_beat(&membership)).await?;
                if observed_within(sent_at, ttl) == Observation::TooLate {
                    return Ok(Observation::TooLate);
                }
                let alive = matches!(response, HeartbeatOutcome::Alive { .. });
                let what =
                    format!("`heartbeat` of {id} to be `Alive` for the whole TTL of {ttl:?}");
                require(alive, what, response)?;
                sent_at = heartbeat_sent_at;
            }
            still_live(fleet, (&membership.id, membership.incarnation), sent_at, ttl).await
        })
    })
    .await
}

pub(super) async fn a_silent_member_is_live_no_longer(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let other = lab.fleet().await?;
    let silent = fleet.join("ann", SHORT).await?;
    let lively = fleet.join("bob", lab.long()).await?;
    other.wait_for_expiry(&silent).await?;
    let state = other.state(&silent).await?;
    require_eq("the state of a member that sent no heartbeats", &state, &MemberState::Due)?;
    other.require_live(&lively, "because its TTL has not passed").await
}

pub(super) async fn an_expired_member_is_never_revived(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let mut membership = fleet.join("ann", lab.long()).await?;
    membership.ttl = SHORT;
    fleet.beat(&membership).await?;
    fleet.wait_for_expiry(&membership).await?;
    for _ in 0..2 {
        fleet.beat_is(&membership, HeartbeatOutcome::Expired, "its TTL has passed").await?;
        fleet.require_not_live(&membership, "after a late heartbeat").await?;
    }
    let next = fleet.join("ann", lab.long()).await?;
    fleet.beat_is(&membership, HeartbeatOutcome::Expired, "a new incarnation has joined").await?;
    fleet.require_not_live(&membership, "because a new incarnation has joined").await?;
    fleet.require_live(&next, "despite the old incarnation's heartbeat").await?;

    let cases = [Late::Heartbeat, Late::Leave, Late::Join]
        .into_iter()
        .flat_map(|late| [(TtlFrom::Join, late), (TtlFrom::Heartbeat, late)]);
    join_all(cases.map(|(from, late)| require_refusal_after_expiry(&fleet, from, late)))
        .await
        .into_iter()
        .collect()
}

/// The last request that set the member's TTL.
#[derive(Debug, Clone, Copy)]
enum TtlFrom {
    Join,
    Heartbeat,
}

/// A request from an expired incarnation.
#[derive(Debug, Clone, Copy)]
enum Late {
    Heartbeat,
    Leave,
    Join,
}

/// Sends the request just after expiry. Uses a separate group so that no other request can trigger
/// lazy cleanup.
async fn require_refusal_after_expiry<P: ?Sized + 'static>(
    connection: &Fleet<'_, P>,
    from: TtlFrom,
    late: Late,
) -> Verdict {
    let lab = connection.lab;
    let name = format!("late-{late:?}-after-{from:?}");
    just_after_expiry(lab, &name, async |ttl, group| {
        let fleet = Fleet { lab, store: connection.store.clone(), group: group.into() };
        let mut sent_at = Instant::now();
        let join = match from {
            TtlFrom::Join => fleet.request("ann", ttl),
            TtlFrom::Heartbeat => fleet.request("ann", lab.long()),
        };
        let (mut membership, _) = fleet.enter(&join).await?;
        if let TtlFrom::Heartbeat = from {
            membership.ttl = ttl;
            sent_at = Instant::now();
            fleet.beat(&membership).await?;
        }
        outlive(ttl).await;
        let why = "its TTL has just passed";
        match late {
            Late::Heartbeat => {
                fleet.beat_is(&membership, HeartbeatOutcome::Expired, why).await?;
            }
            Late::Leave => fleet.leave_is(&membership, Leave::NotLive, why).await?,
            Late::Join => {
                let (next, _) = fleet.enter(&join).await?;
                require_increase("an expiry", membership.incarnation, next.incarnation)?;
            }
        }
        Ok(sent_at)
    })
    .await
}
