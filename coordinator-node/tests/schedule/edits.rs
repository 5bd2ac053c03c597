//! Members that disagree about a schedule's expression (J5).

use coordinator_node::Node;
use tokio::time::sleep;

use super::fleet::{Fleet, MIDNIGHT, secs, spread, succeed};
use crate::support::logs::Logs;

/// Stops a schedule after 100 s, restarts it 50 s later with a new expression, and returns its history.
async fn history_after_edit(old: &str, new: &str) -> Vec<String> {
    let fleet = Fleet::at(MIDNIGHT);
    let first = fleet.start("a", |node| node.schedule("job", old)).await;
    fleet.until(100.0).await;
    first.shutdown().await.unwrap();
    fleet.until(150.0).await;
    fleet.start("b", |node| node.schedule("job", new)).await;
    fleet.until(210.0).await;
    fleet.history().await
}

/// J5
#[tokio::test(start_paused = true)]
async fn a_new_expression_does_not_apply_retroactively() {
    assert_eq!(history_after_edit("@daily", "* * * * *").await, ["3 failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_missed_run_of_the_old_expression_is_skipped() {
    assert_eq!(history_after_edit("* * * * *", "@daily").await, ["1 failed", "2 skipped"]);
}

#[tokio::test(start_paused = true)]
async fn a_missed_run_of_both_expressions_is_caught_up() {
    assert_eq!(history_after_edit("* * * * *", "*/2 * * * *").await, ["1 failed", "2 failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_conflicting_expression_is_reported_and_applies_after_a_deploy() {
    for is_spread in [false, true] {
        let logs = Logs::capture();
        let fleet = Fleet::at(MIDNIGHT);
        let every = |cron| {
            move |node: &Node| {
                let schedule = node.schedule("job", cron);
                if is_spread { schedule.spread() } else { schedule }
            }
        };
        let old = fleet.start_with("a", every("*/2 * * * *"), succeed).await;
        fleet.until(5.0).await;
        let new = fleet.start_with("b", every("1-59/2 * * * *"), succeed).await;
        fleet.until(270.0).await;
        assert_eq!(logs.count(&["but `*/2 * * * *` (UTC) on a"]), 1);
        assert_eq!(new.health().failures[0].name, "schedule/job");
        old.shutdown().await.unwrap();
        fleet.until(430.0).await;
        assert_eq!(fleet.minutes(), [2, 4, 5, 7]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_expression_no_longer_applies_once_its_member_stops_the_schedule() {
    let fleet = Fleet::at(MIDNIGHT);
    let daily = |node: &Node| {
        let schedule = node.schedule("job", "@daily");
        schedule.spread().stop_when(sleep(secs(10)))
    };
    let _a = fleet.start_with("a", daily, succeed).await;
    fleet.until(20.0).await;
    fleet.start_with("b", spread, succeed).await;
    fleet.job().await.run_now().await.unwrap();
    fleet.until(70.0).await;
    assert_eq!(fleet.minutes(), [0, 1]);
}
