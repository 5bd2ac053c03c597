//! After the store loses data, no attempt is repeated and no due time vanishes (J3).

use coordinator_node::{Node, ScheduleStatus};

use super::fleet::{BOTH_MODES, Fleet, MIDNIGHT, minutely, secs, spread, succeed};
use crate::support::logs::Logs;

/// J3
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_when_the_leader_and_the_store_both_forget_it() {
    for mode in BOTH_MODES {
        let logs = Logs::capture();
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", mode, succeed).await;
        fleet.until(50.0).await;
        let snapshot = fleet.store.replica();
        fleet.until(70.0).await;
        fleet.store.link("a").crash();
        fleet.store.fail_over(snapshot);
        fleet.start_with("b", mode, succeed).await;
        fleet.until(130.0).await;
        assert_eq!(fleet.minutes(), [1, 2]);
        assert_eq!(fleet.history().await, ["1 unknown", "2 succeeded"]);
        assert_ne!(logs.count(&["may have missed the run due at 2025-01-01T00:01:00Z"]), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn retries_and_manual_runs_are_not_repeated_either() {
    let fleet = Fleet::at(MIDNIGHT);
    let retried = |node: &Node| minutely(node).retries(1).retry_delay(secs(5));
    fleet.start_with("a", retried, async |_| Err("no".into())).await;
    fleet.until(64.0).await;
    fleet.job().await.run_now().await.unwrap();
    let snapshot = fleet.store.replica();
    fleet.until(75.0).await;
    let started = fleet.minutes();
    fleet.store.link("a").crash();
    fleet.store.fail_over(snapshot);
    fleet.start("b", retried).await;
    fleet.until(119.0).await;
    assert_eq!(fleet.minutes(), started);
    assert_eq!(fleet.history().await, ["1 failed", "1 unknown", "1 unknown"]);
}

#[tokio::test(start_paused = true)]
async fn a_standby_restores_the_history_and_the_catalog() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("a", minutely, async |_| Ok(())).await;
    fleet.start_with("b", minutely, succeed).await;
    fleet.until(70.0).await;
    fleet.store.link("a").crash();
    fleet.store.forget_everything();
    fleet.until(130.0).await;
    assert_eq!(fleet.history().await, ["1 succeeded", "2 succeeded"]);
    fleet.store.link("b").crash();
    fleet.until(150.0).await;
    assert_eq!(fleet.operator().await.schedules().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_due_around_an_empty_restart_is_started_or_reported() {
    for (restart, idempotent, expected) in [
        (50.0, false, &["1 succeeded"][..]),
        (70.0, false, &["1 unknown"]),
        (70.0, true, &["1 unknown", "1 succeeded"]),
    ] {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            let schedule = |node: &Node| {
                if idempotent { mode(node).retry_interrupted() } else { mode(node) }
            };
            fleet.start_with("a", schedule, succeed).await;
            let _lost = fleet.node("lost").await;
            fleet.until(30.0).await;
            fleet.store.stop();
            fleet.store.link("lost").crash();
            fleet.until(restart).await;
            fleet.store.forget_everything();
            fleet.store.start();
            fleet.until(119.0).await;
            assert_eq!(fleet.history().await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_run_is_retried_once_on_request() {
    for (retries, attempt) in [(0, 2), (3, 5)] {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            let schedule = |node: &Node| {
                let schedule = mode(node).retries(retries).retry_delay(secs(1));
                schedule.retry_unknown()
            };
            for name in ["a", "b"] {
                fleet.start_with(name, schedule, async |_| Err("no".into())).await;
            }
            fleet.until(30.0).await;
            fleet.store.stop();
            fleet.store.link("b").crash();
            fleet.until(70.0).await;
            fleet.store.forget_everything();
            fleet.until(119.0).await;
            assert_eq!(fleet.history().await, ["1 unknown", "1 failed"]);
            assert_eq!(fleet.starts(|it| it.attempt), [attempt]);
        }
    }
}

/// The successor learns of the start from the store, or from its own copy of the record.
#[tokio::test(start_paused = true)]
async fn retrying_unknown_runs_does_not_repeat_an_interrupted_one() {
    for is_emptied in [false, true] {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            let schedule = |node: &Node| mode(node).retries(3).retry_unknown();
            fleet.start("a", schedule).await;
            fleet.until(62.0).await;
            fleet.start_with("b", schedule, succeed).await;
            fleet.until(65.0).await;
            fleet.store.link("a").crash();
            if is_emptied {
                fleet.store.forget_everything();
            } else {
                fleet.store.fail_over(fleet.store.replica());
            }
            fleet.until(119.0).await;
            assert_eq!(fleet.history().await, ["1 interrupted"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_without_data_loss_only_delays_a_run() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", mode, succeed).await;
        fleet.until(30.0).await;
        fleet.store.stop();
        fleet.until(130.0).await;
        fleet.store.start();
        fleet.until(170.0).await;
        assert_eq!(fleet.history().await, ["1 skipped", "2 succeeded"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_survives_data_loss() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", mode, succeed).await;
        fleet.until(5.0).await;
        fleet.job().await.pause().await.unwrap();
        fleet.until(10.0).await;
        fleet.store.forget_everything();
        fleet.until(130.0).await;
        assert_eq!(fleet.report().await.status, ScheduleStatus::Paused);
        fleet.job().await.resume().await.unwrap();
        fleet.until(190.0).await;
        assert_eq!(fleet.minutes(), [3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_run_is_unknown_even_after_a_pause_or_an_edit() {
    let mut seen = Vec::new();
    for (pause, cron) in [(true, "* * * * *"), (false, "@daily")] {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", minutely, succeed).await;
        fleet.until(50.0).await;
        let snapshot = fleet.store.replica();
        fleet.until(70.0).await;
        fleet.store.link("a").crash();
        fleet.store.fail_over(snapshot);
        fleet.until(72.0).await;
        if pause {
            fleet.job().await.pause().await.unwrap();
        }
        fleet.start("b", |node| node.schedule("job", cron)).await;
        fleet.until(119.0).await;
        assert_eq!(fleet.minutes(), [1]);
        seen.extend(fleet.history().await);
    }
    assert_eq!(seen, ["1 unknown", "1 unknown"]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_during_a_run_survives_data_loss() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start("a", minutely).await;
    fleet.start("b", minutely).await;
    fleet.until(62.0).await;
    fleet.job().await.pause().await.unwrap();
    fleet.until(75.0).await;
    fleet.store.forget_everything();
    fleet.until(190.0).await;
    assert_eq!(fleet.minutes(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_pause_does_not_return_after_resume() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("a", minutely, succeed).await;
    fleet.until(5.0).await;
    fleet.job().await.pause().await.unwrap();
    fleet.until(10.0).await;
    fleet.store.link("a").cut();
    fleet.store.forget_everything();
    let b = fleet.start_with("b", minutely, succeed).await;
    fleet.until(70.0).await;
    fleet.store.link("a").heal();
    fleet.job().await.resume().await.unwrap();
    fleet.until(190.0).await;
    b.shutdown().await.unwrap();
    fleet.until(310.0).await;
    assert!(!fleet.report().await.paused, "{:?}", fleet.history().await);
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_does_not_erase_the_history() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("a", spread, succeed).await;
    fleet.until(70.0).await;
    fleet.store.link("a").cut();
    fleet.until(130.0).await;
    fleet.store.forget_everything();
    let b = fleet.start_with("b", spread, succeed).await;
    fleet.until(190.0).await;
    fleet.store.link("a").heal();
    b.shutdown().await.unwrap();
    fleet.until(250.0).await;
    assert_eq!(fleet.history().await, ["1 succeeded", "2 unknown", "3 succeeded", "4 succeeded"]);
}

/// J4
#[tokio::test(start_paused = true)]
async fn a_history_that_overlaps_its_replacement_lists_each_due_time_once() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("a", spread, succeed).await;
    fleet.until(70.0).await;
    fleet.store.link("a").cut();
    fleet.until(130.0).await;
    // This member never sees the first record, so its replacement starts here.
    let b = fleet.start_with("b", spread, succeed).await;
    fleet.store.link("b").cut();
    fleet.until(235.0).await;
    fleet.store.link("a").heal();
    fleet.until(310.0).await;
    fleet.store.link("a").cut();
    fleet.store.forget_everything();
    fleet.store.link("b").heal();
    fleet.until(370.0).await;
    fleet.store.link("a").heal();
    b.shutdown().await.unwrap();
    fleet.until(430.0).await;
    let expected = ["1 succeeded", "2 skipped", "3-5 unknown", "6 succeeded", "7 succeeded"];
    assert_eq!(fleet.history().await, expected);
}
