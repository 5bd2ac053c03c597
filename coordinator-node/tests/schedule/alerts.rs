//! The failure hook hears about every run that is given up (J8).

use std::sync::{Arc, Mutex};

use coordinator_node::__private::on_failure;
use coordinator_node::{Node, Schedule, ScheduledRun, WorkResult};

use super::fleet::{BOTH_MODES, Fleet, MIDNIGHT, secs, succeed};

/// The whole fleet's alerts about the first scheduled run, as `ATTEMPT OUTCOME WILL_RETRY`.
#[derive(Default)]
struct Alerts(Arc<Mutex<Vec<String>>>);

impl Alerts {
    fn watch(&self, schedule: Schedule) -> Schedule {
        let alerts = self.0.clone();
        on_failure(schedule, move |run, will_retry| {
            if run.due.to_string() == "2025-01-01T00:01:00Z" {
                let text = format!("{} {} {will_retry}", run.attempt, run.outcome);
                alerts.lock().unwrap().push(text);
            }
        })
    }

    fn all(&self) -> String {
        self.0.lock().unwrap().join(", ")
    }
}

async fn fail(_: ScheduledRun) -> WorkResult {
    Err("no".into())
}

async fn decline(run: ScheduledRun) -> WorkResult {
    run.decline();
    Err("no interpreter".into())
}

/// J8
#[tokio::test(start_paused = true)]
async fn a_retry_that_cannot_start_is_not_promised() {
    for (skip_after, expected) in [
        (999, "1 failed true, 2 failed true, 3 failed false"),
        (20, "1 failed true, 2 failed false"),
    ] {
        for mode in BOTH_MODES {
            let (fleet, alerts) = (Fleet::at(MIDNIGHT), Alerts::default());
            let schedule =
                |node: &Node| alerts.watch(mode(node).retries(9).skip_after(secs(skip_after)));
            fleet.start_with("a", schedule, fail).await;
            fleet.until(95.0).await;
            assert_eq!(fleet.report().await.retry_at, None);
            fleet.until(150.0).await;
            assert_eq!(alerts.all(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_of_a_paused_schedule_is_retried_past_due_times() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        let schedule = |node: &Node| mode(node).retries(1).retry_delay(secs(90));
        fleet.start_with("a", schedule, fail).await;
        fleet.until(5.0).await;
        fleet.job().await.pause().await.unwrap();
        fleet.job().await.run_now().await.unwrap();
        fleet.until(110.0).await;
        assert_eq!(fleet.starts(|it| it.attempt), [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_no_member_can_start_ends_with_a_final_alert() {
    for (members, retries, expected) in [
        (&["a"][..], 0, "1 failed false"),
        (&["a"], 1, "1 failed true, 2 failed false"),
        (&["a", "b"], 0, "1 failed true, 2 failed false"),
        (&["a", "bystander"], 0, "1 failed true, 1 failed false"),
    ] {
        for mode in BOTH_MODES {
            let (fleet, alerts) = (Fleet::at(MIDNIGHT), Alerts::default());
            let schedule = |node: &Node| alerts.watch(mode(node).retries(retries));
            let mut nodes = Vec::new();
            for &name in members {
                nodes.push(match name {
                    "bystander" => fleet.node(name).await,
                    _ => fleet.start_with(name, schedule, decline).await,
                });
            }
            fleet.until(150.0).await;
            assert_eq!(alerts.all(), expected, "{members:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_an_operator_displaces_is_reported() {
    for request in ["pause", "reset", "run"] {
        for mode in BOTH_MODES {
            let (fleet, alerts) = (Fleet::at(MIDNIGHT), Alerts::default());
            let schedule = |node: &Node| alerts.watch(mode(node).retries(1));
            fleet.start_with("a", schedule, fail).await;
            fleet.until(62.0).await;
            let job = fleet.job().await;
            let result = match request {
                "pause" => job.pause().await,
                "reset" => job.reset().await,
                _ => job.run_now().await.map(drop),
            };
            result.unwrap();
            fleet.until(150.0).await;
            assert_eq!(alerts.all(), "1 failed true, 1 failed false", "{request}");
        }
    }
}

/// The run is due at 60 s, fails at 80 s, and should be retried at 90 s.
#[tokio::test(start_paused = true)]
async fn the_next_member_reports_what_an_outage_cost() {
    for (crash, restart, loses_data, expected) in [
        (30.0, 105.0, false, "0 skipped false"),
        (30.0, 65.0, true, "0 unknown false"),
        (65.0, 66.0, false, "1 interrupted false"),
        (81.0, 82.0, false, "1 failed true"),
        (81.0, 105.0, false, "1 failed true, 1 failed false"),
        (81.0, 95.0, true, "1 failed true, 2 unknown false"),
    ] {
        for mode in BOTH_MODES {
            let (fleet, alerts) = (Fleet::at(MIDNIGHT), Alerts::default());
            let schedule = |node: &Node| alerts.watch(mode(node).retries(1).skip_after(secs(40)));
            fleet.start("a", schedule).await;
            fleet.until(crash).await;
            fleet.store.link("a").crash();
            fleet.until(restart).await;
            if loses_data {
                fleet.store.fail_over(fleet.store.replica());
            }
            fleet.start_with("b", schedule, succeed).await;
            fleet.until(170.0).await;
            assert_eq!(alerts.all(), expected, "from {crash} to {restart}");
        }
    }
}
