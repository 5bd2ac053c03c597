//! A run that falls due while the store is down starts afterward, if the members' outage reports
//! show that nobody started it (J11). Every run here is due at 60 s.

use std::sync::Arc;

use coordinator_core::{
    Backend, Heartbeat, HeartbeatOutcome, MembershipError, MembershipStore, StoreChange,
    async_trait,
};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::{Link, MemoryStore};
use coordinator_node::Node;
use tokio::time::sleep;

use super::fleet::{BEFORE_MIDNIGHT, BOTH_MODES, Fleet, MIDNIGHT, daily, minutely, secs, succeed};
use crate::support::logs::Logs;

/// Brings the store back with a new identity, and with all or none of its data.
const RETURNS: [fn(&MemoryStore); 2] = [restart, MemoryStore::forget_everything];

fn restart(store: &MemoryStore) {
    store.fail_over(store.replica());
}

async fn stop_store(fleet: &Fleet, from: f64, until: f64) {
    fleet.until(from).await;
    fleet.store.stop();
    fleet.until(until).await;
}

async fn change_store(fleet: &Fleet, change: StoreChange) {
    let locks = fleet.store.connect("operator").locks.unwrap();
    locks.change_store(change).await.unwrap();
}

/// Asserts that the run is recorded as unknown, and has started this many times.
async fn assert_unknown(fleet: &Fleet, starts: usize) {
    fleet.until(119.0).await;
    assert_eq!(fleet.minutes(), vec![1; starts]);
    assert_eq!(fleet.history().await, ["1 unknown"]);
}

/// J11
#[tokio::test(start_paused = true)]
async fn a_run_that_is_due_during_a_long_restart_starts_once() {
    for (down, up) in [(55.0, 67.0), (59.5, 68.0), (20.0, 80.0)] {
        for come_back in RETURNS {
            for mode in BOTH_MODES {
                let logs = Logs::capture();
                let fleet = Fleet::at(MIDNIGHT);
                fleet.start_with("a", mode, succeed).await;
                fleet.start_with("b", mode, succeed).await;
                let _without_schedules = fleet.node("c").await;
                stop_store(&fleet, down, up).await;
                come_back(&fleet.store);
                fleet.until(119.0).await;
                assert_eq!(fleet.minutes(), [1], "down from {down} to {up}");
                assert_eq!(fleet.history().await, ["1 succeeded"]);
                assert_eq!(logs.count(&["may have missed"]), 0);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_restart_keeps_its_own_runs_and_retries() {
    let fleet = Fleet::at(MIDNIGHT);
    let schedule =
        |node: &Node| node.schedule("job", "1,5 * * * *").retries(1).retry_delay(secs(90));
    fleet.start_with("a", schedule, async |_| Err("no".into())).await;
    for (down, up) in [(140.0, 160.0), (290.0, 310.0)] {
        stop_store(&fleet, down, up).await;
        fleet.store.forget_everything();
    }
    fleet.until(350.0).await;
    assert_eq!(fleet.starts(|it| (fleet.minute(it.due), it.attempt)), [(1, 1), (1, 2), (5, 1)]);
    assert_eq!(fleet.history().await, ["1 failed", "1 failed", "5 failed"]);
}

/// J11: the reserved runs start at once, under the new identity, and must not count against the rest.
#[tokio::test(start_paused = true)]
async fn a_restart_between_two_heartbeats_keeps_the_unreserved_runs() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    fleet.until(1.0).await;
    let node = fleet.node("a").await;
    for number in 0..270 {
        let schedule = node.schedule(format!("job{number}"), "@daily").spread();
        tokio::spawn(schedule.run(async |_| Ok(())));
    }
    stop_store(&fleet, 59.8, 60.2).await;
    restart(&fleet.store);
    fleet.until(100.0).await;
    let reports = fleet.operator().await.schedules().await.unwrap();
    assert_eq!(reports.iter().filter(|it| it.last_success.is_some()).count(), 270);
}

/// J11, I10
#[tokio::test(start_paused = true)]
async fn members_get_one_ttl_to_report_even_after_a_short_quarantine() {
    for (returns, expected) in [(true, "1 succeeded"), (false, "1 unknown")] {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            change_store(&fleet, StoreChange::Lossless(true)).await;
            fleet.start_with("a", mode, succeed).await;
            fleet.start_with("b", mode, succeed).await;
            stop_store(&fleet, 55.0, 70.0).await;
            fleet.store.link("b").cut();
            restart(&fleet.store);
            fleet.until(77.0).await;
            assert_eq!(fleet.store.quarantine(), None);
            assert_eq!(fleet.history().await, [""; 0]);
            if returns {
                fleet.store.link("b").heal();
            }
            fleet.until(90.0).await;
            assert_eq!(fleet.history().await, [expected]);
        }
    }
}

/// J11
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_whatever_becomes_of_the_member_that_started_it() {
    let fates: [fn(&Link); 4] = [Link::heal, Link::pause, Link::cut, Link::crash];
    for fate in fates {
        for mode in BOTH_MODES {
            let fleet = Fleet::at(MIDNIGHT);
            let stops = |node: &Node| mode(node).stop_when(sleep(secs(66)));
            let _runner = fleet.start_with("runner", stops, succeed).await;
            fleet.start_with("a", mode, succeed).await;
            fleet.until(40.0).await;
            // To this member, the store seems to be down from now on.
            fleet.store.link("a").cut();
            let snapshot = fleet.store.replica();
            fleet.until(70.0).await;
            fate(&fleet.store.link("runner"));
            fleet.store.fail_over(snapshot);
            fleet.store.link("a").heal();
            assert_unknown(&fleet, 1).await;
        }
    }
}

/// J11: the group is unchanged, so only the reported times reveal the run.
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_if_the_store_loses_it_right_after_it_started() {
    let fleet = Fleet::at(MIDNIGHT);
    let stops = |node: &Node| minutely(node).stop_when(sleep(secs(66)));
    let _runner = fleet.start_with("runner", stops, succeed).await;
    fleet.start_with("a", minutely, succeed).await;
    fleet.until(58.0).await;
    fleet.store.link("a").cut();
    stop_store(&fleet, 61.0, 75.0).await;
    fleet.store.forget_everything();
    fleet.store.link("a").heal();
    assert_unknown(&fleet, 1).await;
}

/// Starts a process that runs the job and leaves, and then empties the store.
async fn lose_a_visitors_run(fleet: &Fleet) {
    fleet.until(40.0).await;
    let visitor = fleet.start_with("visitor", minutely, succeed).await;
    fleet.until(67.0).await;
    visitor.shutdown().await.unwrap();
    stop_store(fleet, 70.0, 71.0).await;
    fleet.store.link("a").clear();
    fleet.store.link("a").resume();
    fleet.until(75.0).await;
    fleet.store.forget_everything();
}

/// J11: the new leader alone has no reason for doubt.
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_if_only_another_member_saw_the_process_that_started_it() {
    for cut_off_at in [50, 999] {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", minutely, succeed).await;
        let _witness = fleet.node("witness").await;
        fleet.until(30.0).await;
        fleet.store.link("a").cut();
        let link = fleet.store.link("witness");
        tokio::spawn(async move {
            sleep(secs(cut_off_at - 30)).await;
            link.cut();
        });
        lose_a_visitors_run(&fleet).await;
        fleet.store.link("witness").heal();
        assert_unknown(&fleet, 1).await;
    }
}

/// J11
#[tokio::test(start_paused = true)]
async fn a_member_that_was_frozen_or_timed_out_does_not_assume_that_the_store_was_down() {
    let faults: [fn(&Link); 2] = [Link::pause, |link| link.lose_requests(true)];
    for fault in faults {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("a", minutely, succeed).await;
        fleet.until(31.0).await;
        fault(&fleet.store.link("a"));
        lose_a_visitors_run(&fleet).await;
        assert_unknown(&fleet, 1).await;
    }
}

/// J11
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_if_the_store_remembers_a_process_that_nobody_saw() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("a", minutely, succeed).await;
    fleet.until(30.0).await;
    fleet.store.link("a").cut();
    fleet.until(40.0).await;
    fleet.start_with("visitor", minutely, succeed).await;
    let snapshot = fleet.store.replica();
    fleet.until(70.0).await;
    fleet.store.link("visitor").crash();
    fleet.store.fail_over(snapshot);
    fleet.store.link("a").heal();
    assert_unknown(&fleet, 1).await;
}

/// J11
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_by_a_fleet_that_restarts_during_the_outage() {
    for come_back in [MemoryStore::fail_over, |store: &MemoryStore, _| store.forget_everything()] {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start_with("runner", minutely, succeed).await;
        fleet.start_with("a", minutely, succeed).await;
        fleet.until(50.0).await;
        fleet.store.link("a").cut();
        let snapshot = fleet.store.replica();
        stop_store(&fleet, 60.1, 70.0).await;
        fleet.store.link("runner").crash();
        come_back(&fleet.store, snapshot);
        fleet.store.link("a").heal();
        // The name is the same, but the new process knows nothing of the run.
        fleet.start_with("runner", minutely, succeed).await;
        fleet.until(119.0).await;
        assert_eq!(fleet.minutes(), [1]);
    }
}

/// J11: the two members are never live at the same time.
#[tokio::test(start_paused = true)]
async fn a_run_is_not_repeated_if_an_expired_member_may_have_come_back() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start_with("runner", minutely, succeed).await;
    fleet.store.link("runner").cut();
    fleet.until(15.0).await;
    fleet.start_with("a", minutely, succeed).await;
    fleet.until(30.0).await;
    fleet.store.link("a").cut();
    fleet.store.link("runner").heal();
    fleet.until(70.0).await;
    fleet.store.link("runner").crash();
    fleet.store.forget_everything();
    fleet.store.link("a").heal();
    assert_unknown(&fleet, 1).await;
}

/// Sends heartbeats as version 0.1.7 does.
struct NoReports;

#[async_trait]
impl Interceptor for NoReports {
    async fn heartbeat(
        &self,
        store: &dyn MembershipStore,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatOutcome, MembershipError> {
        let mut heartbeat = heartbeat.clone();
        heartbeat.report.clear();
        store.heartbeat(&heartbeat).await
    }
}

/// J11
#[tokio::test(start_paused = true)]
async fn the_run_stays_unknown_with_an_older_member_or_without_membership() {
    let backends: [fn(Backend) -> Backend; 2] = [
        |backend| intercept_with(backend, Arc::new(NoReports)),
        |backend| Backend { members: None, assignments: None, ..backend },
    ];
    for adapt in backends {
        let fleet = Fleet::at(MIDNIGHT);
        let builder = Node::builder("g").member("a").backend(adapt(fleet.store.connect("a")));
        fleet.run_on(&builder.start().await.unwrap(), minutely, succeed).await;
        stop_store(&fleet, 55.0, 70.0).await;
        restart(&fleet.store);
        assert_unknown(&fleet, 0).await;
    }
}

/// J11: in the second case, the member only reconnects once the quarantine and its cause are gone.
#[tokio::test(start_paused = true)]
async fn the_run_stays_unknown_after_a_reported_restore() {
    for reconnects_at in [71.0, 102.0] {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        fleet.start_with("a", daily, succeed).await;
        stop_store(&fleet, 55.0, 70.0).await;
        fleet.store.link("a").cut();
        restart(&fleet.store);
        change_store(&fleet, StoreChange::Restored).await;
        fleet.until(reconnects_at).await;
        fleet.store.link("a").heal();
        assert_unknown(&fleet, 0).await;
    }
}
