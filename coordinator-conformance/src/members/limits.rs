//! Checks group isolation, input validation and limits.

use std::time::Duration;

use coordinator_core::{
    ErrorKind, Eviction, Group, HeartbeatOutcome, Join, Joined, MAX_MEMBERS, MAX_METADATA_BYTES,
    MAX_NAME_BYTES, MemberId, MembershipError, Profile,
};
use tokio::time::Instant;

use super::client::{Fleet, Members};
use crate::join::join_all;
use crate::lab::{Observation, observed_within};
use crate::namespace::LONG_MAX_TTL;
use crate::probe::odd_names;
use crate::report::{Stop, Verdict, require, require_eq, violation};
use crate::skip::Skip;

pub(super) async fn groups_do_not_see_each_other(lab: &Members) -> Verdict {
    let mut fleet = lab.fleet().await?;
    let mut memberships = Vec::new();
    for name in odd_names(MAX_NAME_BYTES) {
        fleet.group = Group::new(name.clone());
        let before = fleet.snapshot().await?;
        require_eq("the members of a new group", &before.members, &Vec::new())?;
        // Join with a name that is in every group, and with one that is unique to this group.
        memberships.push((
            fleet.group.clone(),
            fleet.join("ann", lab.long()).await?,
            fleet.join(&format!("m-{}", memberships.len()), lab.long()).await?,
        ));
    }
    for (group, ann, own) in &memberships {
        fleet.group = group.clone();
        let snapshot = fleet.snapshot().await?;
        require_eq("the group size", &snapshot.live().count(), &2)?;
        fleet.require_live(ann, "in its group").await?;
        fleet.require_live(own, "in its group").await?;
        fleet.leave(ann).await?;
    }
    fleet.group = "one".into();
    for name in odd_names(MAX_NAME_BYTES) {
        fleet.join(&name, lab.long()).await?;
    }
    Ok(())
}

pub(super) async fn namespaces_do_not_see_each_other(lab: &Members) -> Verdict {
    let here = lab.fleet().await?;
    let there = Fleet { lab, store: lab.connect_elsewhere().await?, group: here.group.clone() };
    let ann = here.join("ann", lab.long()).await?;
    let elsewhere = there.snapshot().await?.members;
    require_eq("the members of another namespace", &elsewhere, &Vec::new())?;
    let twin = there.join("ann", lab.long()).await?;
    here.leave(&ann).await?;
    there.require_live(&twin, "after a member with the same name left another namespace").await
}

pub(super) async fn connections_name_their_store(lab: &Members) -> Verdict {
    let ids = [
        lab.connect().await?.store(),
        lab.connect().await?.store(),
        lab.connect_elsewhere().await?.store(),
    ];
    let [first, second, other_namespace] = &ids;
    require(
        first == second && first != other_namespace,
        "the same store ID for both connections to a namespace, and a different ID in \
         another namespace",
        ids,
    )
}

async fn require_rejected<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    join: &Join,
    why: &str,
) -> Verdict {
    let what = format!("`join` ({why})");
    let call = fleet.store.join(join);
    fleet.lab.rejected(&what, call, MembershipError::kind).await
}

pub(super) async fn a_malformed_name_is_rejected(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let too_long = "x".repeat(MAX_NAME_BYTES + 1);
    for name in ["", too_long.as_str()] {
        let why = format!("name is {} bytes", name.len());
        require_rejected(&fleet, &fleet.request(name, lab.long()), &why).await?;
        let mut join = fleet.request("ann", lab.long());
        join.group = name.into();
        require_rejected(&fleet, &join, &format!("group {why}")).await?;
    }
    require_eq("the members", &fleet.snapshot().await?.members, &Vec::new())?;
    fleet.join("ann", lab.long()).await?;
    Ok(())
}

pub(super) async fn a_ttl_out_of_bounds_is_rejected(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let longest = lab.settings().max_ttl;
    let membership = fleet.join("bob", lab.long()).await?;
    for ttl in [Duration::ZERO, longest + Duration::from_millis(1), longest * 100] {
        let why = format!("the TTL is {ttl:?}; the limit is {longest:?}");
        require_rejected(&fleet, &fleet.request("ann", ttl), &why).await?;
        let mut beat = fleet.next_beat(&membership);
        beat.ttl = ttl;
        let call = fleet.store.heartbeat(&beat);
        let what = format!("`heartbeat` ({why})");
        lab.rejected(&what, call, MembershipError::kind).await?;
    }
    fleet.require_live(&membership, "after the rejected requests").await?;
    fleet.join("ann", longest).await?;
    Ok(())
}

/// Builds a profile with `bytes` bytes of metadata.
fn profile_with_metadata(bytes: usize) -> Profile {
    let mut profile = Profile::new();
    let value = "é".repeat((bytes - 4) / 2);
    profile.metadata.insert("k".into(), "x".repeat(bytes - 2 - value.len()));
    profile.metadata.insert("l".into(), value);
    profile
}

pub(super) async fn too_much_metadata_is_rejected(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let mut join = fleet.request("ann", lab.long());
    join.profile = profile_with_metadata(MAX_METADATA_BYTES + 1);
    require_rejected(&fleet, &join, "there is too much metadata").await?;
    join.profile = profile_with_metadata(MAX_METADATA_BYTES);
    let (membership, _) = fleet.enter(&join).await?;
    require_eq("the metadata", &fleet.record(&membership).await?.profile, &join.profile)?;
    let mut beat = fleet.next_beat(&membership);
    beat.profile = Some(profile_with_metadata(MAX_METADATA_BYTES + 1));
    let call = fleet.store.heartbeat(&beat);
    let what = "heartbeat with too much metadata";
    lab.rejected(what, call, MembershipError::kind).await?;
    require_eq("the metadata", &fleet.record(&membership).await?.profile, &join.profile)
}

/// The number of concurrent requests used to fill a group.
const WAVE: usize = 128;
/// The number of slots to leave free. Twice as many members then race for them.
const LAST_SLOTS: usize = 8;

pub(super) async fn a_full_group_takes_nobody_more(lab: &Members) -> Verdict {
    let fleet = &Fleet { lab, store: lab.connect_with_long_ttl().await?, group: "fleet".into() };
    // Check whether the store accepts the long TTL because the fixture might not use `max_ttl_for`.
    let trial = Join::new("trial".into(), "ann".into(), lab.instance(), LONG_MAX_TTL);
    let accepted = lab.within("`join` with a long TTL", fleet.store.join(&trial)).await?;
    let ttl = if accepted.is_ok() { LONG_MAX_TTL } else { lab.settings().max_ttl };
    let begun = Instant::now();
    let in_time = || match observed_within(begun, ttl) {
        Observation::InTime => Ok(()),
        Observation::TooLate => Err(Stop::Skip(Skip::TooSlow)),
    };

    let ids: Vec<_> = (0..MAX_MEMBERS + LAST_SLOTS)
        .map(|number| MemberId::new(format!("member-{number}")))
        .collect();
    let (early, late) = ids.split_at(MAX_MEMBERS - LAST_SLOTS);
    let joins = early[..WAVE].iter().map(|id| fleet.join(id.as_str(), ttl));
    let memberships = join_all(joins).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    // Each join returns all members, which would add up to eight million records. Evicting an
    // unknown incarnation also takes a slot (clause 6) and has a much smaller response.
    for wave in early[WAVE..].chunks(WAVE) {
        let enter =
            |id| fleet.evict_is(id, memberships[0].incarnation, Eviction::Entered, "it is unknown");
        join_all(wave.iter().map(enter)).await.into_iter().collect::<Verdict>()?;
        in_time()?;
    }

    let responses = join_all(late.iter().map(async |id| {
        let what = format!("`join` of {id} in nearly full group {}", fleet.group);
        let join = fleet.request(id.as_str(), ttl);
        match lab.within(&what, fleet.store.join(&join)).await? {
            Ok(Joined::Member { .. }) => Ok(1),
            Err(error) if error.kind() == ErrorKind::Rejected => Ok(0),
            other => Err(violation(format!("{what} to be `Member` or `Rejected`"), other)),
        }
    }))
    .await;
    let admitted = responses.into_iter().sum::<Result<usize, Stop>>()?;
    let what = format!("the number of joins admitted to the last slots (out of {MAX_MEMBERS})");
    // If members expired, extra joins may succeed, but there should never be fewer than expected.
    require(admitted >= LAST_SLOTS, format!("{what} to be {LAST_SLOTS}"), admitted)?;

    let beat = fleet.try_heartbeat(&fleet.next_beat(&memberships[0])).await?;
    in_time()?;
    require_eq(&what, &admitted, &LAST_SLOTS)?;
    let records = fleet.snapshot().await?.members.len();
    require_eq("the record count in a full group", &records, &MAX_MEMBERS)?;
    let is_alive = matches!(beat, HeartbeatOutcome::Alive { .. });
    require(is_alive, "`Alive` for a heartbeat in a full group", beat)
}
