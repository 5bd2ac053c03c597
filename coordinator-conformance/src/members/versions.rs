//! Checks versions and the snapshots returned by heartbeats.

use coordinator_core::{Eviction, HeartbeatOutcome, Profile, Versions};

use super::client::{Fleet, Members, Membership};
use super::heartbeats::report;
use crate::lab::SHORT;
use crate::probe::poll_times;
use crate::report::{Stop, Verdict, require, require_eq};

/// Requires that the membership version increased and the report version did not.
async fn require_membership_change<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    event: &str,
    before: &mut Versions,
) -> Verdict {
    let after = fleet.versions().await?;
    let grew = after.members > before.members && after.reports == before.reports;
    let wanted = format!("{event} to increase only the membership version in {before:?}");
    require(grew, wanted, after)?;
    *before = after;
    Ok(())
}

pub(super) async fn versions_grow_with_each_change(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let empty = fleet.versions().await?;
    let ann = fleet.join("ann", lab.long()).await?;
    let mut known = fleet.versions().await?;
    // The first join may create the group's record, which increases both versions.
    require(
        known.members > empty.members,
        format!("a higher membership version than in {empty:?}"),
        known,
    )?;

    let bob = fleet.join("bob", lab.long()).await?;
    require_membership_change(&fleet, "a join", &mut known).await?;

    let mut beat = fleet.next_beat(&ann);
    let mut profile = Profile::new();
    profile.weight = 5;
    beat.profile = Some(profile.clone());
    fleet.send(&beat).await?;
    require_membership_change(&fleet, "a profile change", &mut known).await?;
    require_eq("the new profile", &fleet.record(&ann).await?.profile, &profile)?;

    fleet.leave(&ann).await?;
    require_membership_change(&fleet, "a leave", &mut known).await?;
    fleet.evict_is(&bob.id, bob.incarnation, Eviction::Marked, "it is live").await?;
    require_membership_change(&fleet, "an eviction", &mut known).await?;

    let silent = fleet.join("cid", SHORT).await?;
    fleet.wait_for_expiry(&silent).await?;
    known = fleet.versions().await?;
    fleet.join("cid", lab.long()).await?;
    require_membership_change(&fleet, "a tombstone and a join", &mut known).await
}

pub(super) async fn versions_rest_without_changes(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let ann = fleet.join("ann", lab.long()).await?;
    let bob = fleet.join("bob", SHORT).await?;
    let old = fleet.next_beat(&ann);
    let known = fleet.versions().await?;
    fleet.beat(&ann).await?;
    fleet.beat(&ann).await?;
    require_eq("the versions after plain heartbeats", &fleet.versions().await?, &known)?;
    fleet.send(&old).await?;
    require_eq("the versions after an old heartbeat", &fleet.versions().await?, &known)?;
    fleet.wait_for_expiry(&bob).await?;
    require_eq("the versions after a TTL passed", &fleet.versions().await?, &known)?;
    fleet.beat_is(&bob, HeartbeatOutcome::Expired, "its TTL has passed").await?;
    require_eq("the versions after a rejected heartbeat", &fleet.versions().await?, &known)
}

pub(super) async fn reports_have_a_version_of_their_own(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let mut known = fleet.versions().await?;
    for reported in [report(1, &[]), report(1, &[4]), report(2, &[])] {
        let mut beat = fleet.next_beat(&membership);
        beat.report = reported.clone();
        fleet.send(&beat).await?;
        let after = fleet.versions().await?;
        let grew = after.reports > known.reports && after.members == known.members;
        require(grew, format!("only the report version to increase from {known:?}"), after)?;
        known = after;
        let mut same = fleet.next_beat(&membership);
        same.report = reported;
        fleet.send(&same).await?;
        let after = fleet.versions().await?;
        require_eq("the versions after an unchanged report", &after, &known)?;
    }
    Ok(())
}

/// Sends a heartbeat with the `known` versions, and returns the response's snapshot versions, if
/// any.
async fn news<P: ?Sized + 'static>(
    fleet: &Fleet<'_, P>,
    membership: &Membership,
    known: Versions,
    wants_reports: bool,
) -> Result<Option<Versions>, Stop> {
    let mut beat = fleet.next_beat(membership);
    beat.known = known;
    beat.wants_reports = wants_reports;
    beat.report = report(1, &[]);
    Ok(fleet.send(&beat).await?.map(|snapshot| snapshot.versions))
}

pub(super) async fn news_comes_when_there_is_news(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let other = fleet.join("bob", lab.long()).await?;
    // The member's own report also changes the versions, so send it before comparing anything.
    news(&fleet, &membership, Versions::default(), true).await?;
    let known = fleet.versions().await?;
    for wants_reports in [false, true] {
        let reported = news(&fleet, &membership, known, wants_reports).await?;
        require_eq("the snapshot for an up-to-date caller", &reported, &None)?;
        let reported = news(&fleet, &membership, Versions::default(), wants_reports).await?;
        require_eq("the snapshot for a caller with no known versions", &reported, &Some(known))?;
    }

    let mut beat = fleet.next_beat(&other);
    beat.report = report(7, &[1]);
    fleet.send(&beat).await?;
    let newer = fleet.versions().await?;
    let reported = news(&fleet, &membership, known, false).await?;
    require_eq("the snapshot after a new report (without `wants_reports`)", &reported, &None)?;
    let reported = news(&fleet, &membership, known, true).await?;
    require_eq("the snapshot after a new report (with `wants_reports`)", &reported, &Some(newer))?;

    fleet.leave(&other).await?;
    let newest = fleet.versions().await?;
    for wants_reports in [false, true] {
        let reported = news(&fleet, &membership, newer, wants_reports).await?;
        require_eq("the snapshot after a leave", &reported, &Some(newest))?;
    }
    Ok(())
}

pub(super) async fn hints_change_nothing(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let known = fleet.versions().await?;
    for polls in [1, 2, 5] {
        poll_times(fleet.store.changed(&fleet.group, known), polls).await;
        poll_times(fleet.store.changed(&fleet.group, Versions::default()), polls).await;
        poll_times(fleet.store.snapshot(&fleet.group), polls).await;
    }
    require_eq("the versions after dropped waits", &fleet.versions().await?, &known)?;
    fleet.beat(&membership).await?;
    fleet.leave(&membership).await
}
