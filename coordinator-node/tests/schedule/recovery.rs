//! A schedule retries store errors once it has started, and recovers promptly at any TTL (T9).

use coordinator_node::Node;

use super::fleet::{BOTH_MODES, Fleet, MIDNIGHT, secs, spread, succeed};
use crate::support::faulty::FaultyStore;
use crate::support::logs::Logs;

const EVERYTHING: &[&str] =
    &["acquire", "renew", "release", "load", "save", "list", "replace", "store_time"];

fn reports(node: &Node, text: &str) -> bool {
    let failures = node.health().failures;
    failures.iter().any(|failure| failure.error.contains(text))
}

/// T9
#[tokio::test(start_paused = true)]
async fn a_run_starts_soon_after_a_rejection_is_repaired() {
    let sets: [&[&str]; 6] =
        [EVERYTHING, &["acquire", "renew"], &["load"], &["save"], &["list"], &["store_time"]];
    for operations in sets {
        for (is_spread, mode) in [false, true].into_iter().zip(BOTH_MODES) {
            let case = format!("{operations:?}, spread: {is_spread}");
            let fleet = Fleet::at(MIDNIGHT);
            let node = fleet.start_with("a", mode, succeed).await;
            fleet.until(30.0).await;
            fleet.faults.reject_only(operations, "permission denied");
            fleet.until(80.0).await;
            assert!(fleet.minutes().is_empty(), "{case}");
            assert!(reports(&node, "permission denied"), "{case}");
            fleet.faults.repair();
            fleet.until(84.0).await;
            assert_eq!(fleet.minutes(), [1], "{case}");
            fleet.until(95.0).await;
            assert_eq!(node.health().failures, [], "{case}");
            assert_eq!(fleet.report().await.leader.is_none(), is_spread, "{case}");
        }
    }
}

/// T9
#[tokio::test(start_paused = true)]
async fn a_leader_whose_checkpoints_are_rejected_lets_another_member_run() {
    for operations in [&["load"], &["save"]] {
        for mode in BOTH_MODES {
            let mut fleet = Fleet::at(MIDNIGHT);
            fleet.start_with("a", mode, succeed).await;
            fleet.until(30.0).await;
            // Only the members that have already started are affected.
            fleet.faults.reject_only(operations, "permission denied");
            fleet.faults = FaultyStore::of(fleet.store.clone());
            fleet.until(59.0).await;
            fleet.start_with("b", mode, succeed).await;
            fleet.until(80.0).await;
            assert_eq!(fleet.starts(|it| it.member), ["b"], "{operations:?}");
        }
    }
}

/// T9
#[tokio::test(start_paused = true)]
async fn an_error_is_logged_again_only_if_its_cause_changes() {
    for operations in [&["acquire"], &["save"]] {
        let logs = Logs::capture();
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", spread, succeed).await;
        fleet.until(30.0).await;
        for (reason, until) in [("permission denied", 80.0), ("no such table", 110.0)] {
            fleet.faults.reject_only(operations, reason);
            fleet.until(until).await;
            assert_eq!(logs.count(&["WARN", "schedule/job", reason]), 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejection_at_startup_is_returned() {
    for operations in [EVERYTHING, &["acquire"], &["list", "load"]] {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            let node = fleet.node("a").await;
            fleet.faults.reject_only(operations, "permission denied");
            let error = mode(&node).run(succeed).await.unwrap_err().to_string();
            assert!(error.contains("permission denied"), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_spread_and_listed_once_listing_is_repaired() {
    for operations in [&["list"], &["replace"]] {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.faults.reject_only(operations, "permission denied");
        fleet.start_with("a", spread, succeed).await;
        fleet.until(30.0).await;
        fleet.faults.repair();
        fleet.until(90.0).await;
        assert_eq!(fleet.minutes(), [1]);
        assert_eq!(fleet.report().await.leader, None);
        let store = fleet.store.connect("observer").checkpoints.unwrap();
        let (group, catalog) = ("g".into(), "coordinator:schedules".into());
        assert_eq!(store.list(&group, &catalog).await.unwrap().len(), 1);
    }
}

/// T9
#[tokio::test(start_paused = true)]
async fn an_unreadable_record_is_only_fatal_at_startup() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        let node = fleet.start_with("a", mode, succeed).await;
        fleet.until(30.0).await;
        fleet.edit_record(|it| it["after"] = 0.into()).await;
        fleet.until(70.0).await;
        assert!(reports(&node, "does not contain a schedule"));
        let error = mode(&fleet.node("b").await).run(succeed).await.unwrap_err();
        assert!(error.to_string().contains("does not contain"), "{error}");
        fleet.until(80.0).await;
        fleet.edit_record(|it| it["after"] = "2025-01-01T00:00:00Z".into()).await;
        fleet.until(84.0).await;
        assert_eq!(fleet.minutes(), [1]);
        assert_eq!(node.health().failures, []);
    }
}

/// T9
#[tokio::test(start_paused = true)]
async fn a_long_ttl_does_not_delay_a_run_after_an_outage() {
    // The leader keeps its lease through the shorter outages, and loses it in the longest.
    for (ttl, down) in [(100, 545.0), (180, 545.0), (100, 305.0), (180, 305.0)] {
        for up in [605.0, 622.0, 647.0] {
            for is_spread in [false, true] {
                let fleet = Fleet::with_ttl("2024-12-31T23:50Z", secs(ttl));
                let schedule = |node: &Node| match node.schedule("job", "@daily") {
                    schedule if is_spread => schedule.spread(),
                    schedule => schedule,
                };
                fleet.start_with("a", schedule, succeed).await;
                fleet.start_with("b", schedule, succeed).await;
                fleet.until(down).await;
                fleet.store.stop();
                fleet.until(up).await;
                fleet.store.start();
                fleet.until(up + 4.0).await;
                assert_eq!(fleet.minutes(), [10], "{ttl} {down} {up} {is_spread}");
            }
        }
    }
}
