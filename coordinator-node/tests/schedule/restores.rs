//! A daily job runs, and the store is then restored from an earlier snapshot. The members that are
//! running afterward have never seen the run, and must not repeat it (J3).

use coordinator_core::StoreChange;
use coordinator_memory::Replica;
use coordinator_node::{Node, Schedule};

use super::fleet::{BEFORE_MIDNIGHT, Fleet, daily, succeed};

const DAILY_MODES: [fn(&Node) -> Schedule; 2] = [|node| node.schedule("job", "@daily"), daily];

/// Returns a snapshot that was taken at `taken`, before a run whose member has since left.
async fn snapshot_before_run(fleet: &Fleet, mode: fn(&Node) -> Schedule, taken: f64) -> Replica {
    let node = fleet.start_with("old", mode, succeed).await;
    fleet.until(taken).await;
    let snapshot = fleet.store.replica();
    fleet.until(70.0).await;
    node.shutdown().await.unwrap();
    assert_eq!(fleet.history().await, ["1 succeeded"]);
    snapshot
}

async fn start_new_members(fleet: &Fleet, mode: fn(&Node) -> Schedule) {
    for name in ["b", "c"] {
        fleet.start_with(name, mode, succeed).await;
    }
}

async fn assert_not_repeated(fleet: &Fleet) {
    assert_eq!(fleet.history().await, ["1 unknown"]);
    fleet.until(200.0).await;
    assert_eq!(fleet.minutes(), [1]);
}

/// J3, J6: the second snapshot contains the lease that was acquired early.
#[tokio::test(start_paused = true)]
async fn new_members_do_not_repeat_the_run() {
    for taken in [30.0, 59.0] {
        for mode in DAILY_MODES {
            let fleet = Fleet::at(BEFORE_MIDNIGHT);
            let snapshot = snapshot_before_run(&fleet, mode, taken).await;
            fleet.store.fail_over(snapshot);
            start_new_members(&fleet, mode).await;
            fleet.until(120.0).await;
            assert_not_repeated(&fleet).await;
        }
    }
}

/// J3, I9: a handoff only proves that nobody else holds the lease.
#[tokio::test(start_paused = true)]
async fn a_handoff_during_the_quarantine_does_not_repeat_the_run() {
    for (mode, is_standing) in DAILY_MODES.into_iter().zip([true, false]) {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        let snapshot = snapshot_before_run(&fleet, mode, 30.0).await;
        let holder = fleet.node("holder").await;
        let term = holder.election("schedule/job").campaign().await.unwrap();
        // A node can't join during the quarantine.
        let successor = fleet.node("successor").await;
        fleet.store.fail_over(snapshot);
        fleet.run_on(&successor, mode, succeed).await;
        fleet.until(80.0).await;
        term.resign().await.unwrap();
        fleet.until(85.0).await;
        assert!(fleet.store.quarantine().is_some());
        assert_eq!(fleet.report().await.leader.is_some(), is_standing);
        // The successor waits for outage reports until the quarantine ends (J11).
        assert_eq!(fleet.history().await, [""; 0]);
        fleet.until(105.0).await;
        assert_not_repeated(&fleet).await;
    }
}

/// J3, I10: the snapshot brings the promise back, and nobody reports the restore.
#[tokio::test(start_paused = true)]
async fn the_lossless_promise_does_not_repeat_the_run() {
    for mode in DAILY_MODES {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        let locks = fleet.store.connect("operator").locks.unwrap();
        let promise = StoreChange::Lossless(true);
        locks.change_store(promise).await.unwrap();
        let snapshot = snapshot_before_run(&fleet, mode, 30.0).await;
        // The process that saw the lost writes would restore the full quarantine.
        fleet.store.link("old").crash();
        fleet.store.fail_over(snapshot);
        start_new_members(&fleet, mode).await;
        fleet.until(75.0).await;
        assert_eq!(fleet.store.quarantine(), None);
        fleet.until(85.0).await;
        assert_not_repeated(&fleet).await;
    }
}
