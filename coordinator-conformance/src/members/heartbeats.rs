//! Checks heartbeats and their reports.

use std::collections::BTreeSet;

use coordinator_core::{
    Epoch, Heartbeat, HeartbeatOutcome, Keyspace, KeyspaceReport, Member, Profile, Report, ShardId,
};
use tokio::time::{Instant, sleep};

use super::client::Members;
use crate::lab::{Observation, observed_within, until};
use crate::report::{Verdict, require, require_eq};

/// Builds a report for one keyspace.
pub(super) fn report(seen: u64, draining: &[u16]) -> Report {
    let report = KeyspaceReport {
        seen: Epoch::new(seen),
        draining: draining.iter().copied().map(ShardId::new).collect(),
    };
    Report::from([(Keyspace::from("orders"), report)])
}

fn with_report(mut heartbeat: Heartbeat, report: Report) -> Heartbeat {
    heartbeat.report = report;
    heartbeat
}

pub(super) async fn an_old_heartbeat_changes_nothing(lab: &Members) -> Verdict {
    let fleet = &lab.fleet().await?;
    lab.timed(|ttl, id| {
        Box::pin(async move {
            let sent_at = Instant::now();
            let membership = fleet.join(&id, ttl).await?;
            let first = with_report(fleet.next_beat(&membership), report(3, &[1]));
            let second = with_report(fleet.next_beat(&membership), report(5, &[2]));
            let newest_sent_at = Instant::now();
            let response = fleet.try_heartbeat(&second).await?;
            if observed_within(sent_at, ttl) == Observation::TooLate {
                return Ok(Observation::TooLate);
            }
            let is_alive = matches!(response, HeartbeatOutcome::Alive { .. });
            require(is_alive, "`Alive` for a heartbeat within the TTL", response)?;
            let record = fleet.record(&membership).await?;
            until(newest_sent_at, ttl * 7 / 10).await;

            // Send the same heartbeat number with different contents, then send a lower number.
            let mut forged = with_report(second.clone(), report(9, &[9]));
            let mut profile = Profile::new();
            profile.weight = 9;
            forged.profile = Some(profile);
            let stale_sent_at = Instant::now();
            for old in [&first, &forged] {
                let response = fleet.try_heartbeat(old).await?;
                if observed_within(newest_sent_at, ttl) == Observation::TooLate {
                    return Ok(Observation::TooLate);
                }
                require(
                    matches!(response, HeartbeatOutcome::Alive { .. }),
                    "`Alive` for a stale heartbeat from a live member",
                    response,
                )?;
            }

            let after = fleet.record(&membership).await?;
            if observed_within(sent_at, ttl) == Observation::TooLate {
                return Ok(Observation::TooLate);
            }
            let facts =
                |member: &Member| (member.beat, member.profile.clone(), member.report.clone());
            require_eq("the record after old heartbeats", &facts(&after), &facts(&record))?;

            // If these heartbeats had extended the membership, it would last a full TTL from when
            // they were sent.
            until(newest_sent_at, ttl).await;
            while observed_within(stale_sent_at, ttl) == Observation::InTime {
                if !fleet.is_live(&membership).await? {
                    return Ok(observed_within(stale_sent_at, ttl));
                }
                sleep(ttl / 50).await;
            }
            let what = format!(
                "{id} to expire one TTL after its newest heartbeat, despite stale heartbeats"
            );
            lab.outlasted(&what, ttl)
        })
    })
    .await
}

pub(super) async fn seen_never_goes_back(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    for (reported, kept) in [(5, 5), (3, 5), (6, 6), (0, 6)] {
        fleet.send(&with_report(fleet.next_beat(&membership), report(reported, &[]))).await?;
        let stored = fleet.record(&membership).await?.report;
        require_eq("the report (`seen` must not decrease)", &stored, &report(kept, &[]))?;
    }
    Ok(())
}

pub(super) async fn draining_is_taken_from_the_newest_heartbeat(lab: &Members) -> Verdict {
    let fleet = lab.fleet().await?;
    let membership = fleet.join("ann", lab.long()).await?;
    let draining = with_report(fleet.next_beat(&membership), report(4, &[1, 2]));
    let drained = with_report(fleet.next_beat(&membership), report(4, &[]));
    fleet.send(&draining).await?;
    let stored = fleet.record(&membership).await?.report;
    require_eq("the report of draining shards", &stored, &report(4, &[1, 2]))?;
    fleet.send(&drained).await?;
    fleet.send(&draining).await?;
    let stored = fleet.record(&membership).await?.report;
    require_eq("the report after a stale heartbeat", &stored, &report(4, &[]))?;
    let again = with_report(fleet.next_beat(&membership), report(5, &[7]));
    fleet.send(&again).await?;
    let record = fleet.record(&membership).await?.report;
    let reported: BTreeSet<_> =
        record.values().flat_map(|report| report.draining.clone()).collect();
    require_eq("the draining shards", &reported, &BTreeSet::from([ShardId::new(7)]))
}
