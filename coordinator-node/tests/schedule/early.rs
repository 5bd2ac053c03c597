//! A spread schedule's lease is acquired shortly before the due time (J6).

use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{Node, Schedule, ScheduleStatus};
use tokio::time::sleep;

use super::fleet::{BEFORE_MIDNIGHT, Fleet, daily, secs, succeed};

async fn start_three(fleet: &Fleet, schedule: fn(&Node) -> Schedule) -> Vec<Node> {
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(fleet.start_with(name, schedule, succeed).await);
    }
    nodes
}

async fn leader(fleet: &Fleet) -> Option<String> {
    fleet.report().await.leader.map(|it| it.to_string())
}

/// Starts the first run between two and three minutes after midnight.
fn jittered(node: &Node) -> Schedule {
    daily(node).jitter(secs(JITTER))
}
const JITTER: u64 = 600;

/// J6
#[tokio::test(start_paused = true)]
async fn a_run_that_is_due_during_a_short_outage_starts_once() {
    let returns: [fn(&MemoryStore); 3] =
        [MemoryStore::start, MemoryStore::forget_everything, |store| {
            store.fail_over(store.replica());
        }];
    for (down, up) in [(59, 61), (56, 61), (59, 64)] {
        for come_back in returns {
            let fleet = Fleet::at(BEFORE_MIDNIGHT);
            start_three(&fleet, daily).await;
            fleet.until(f64::from(down)).await;
            fleet.store.stop();
            fleet.until(f64::from(up)).await;
            come_back(&fleet.store);
            fleet.until(f64::from(up) + 2.0).await;
            assert_eq!(fleet.minutes(), [1]);
            fleet.until(180.0).await;
            assert_eq!(fleet.minutes(), [1]);
            assert_eq!(fleet.history().await, ["1 succeeded"]);
            assert_eq!(leader(&fleet).await, None);
        }
    }
}

/// J6
#[tokio::test(start_paused = true)]
async fn a_long_ttl_keeps_a_run_through_a_long_failover() {
    let fleet = Fleet::with_ttl("2024-12-31T23:55Z", secs(100));
    start_three(&fleet, daily).await;
    fleet.until(245.0).await;
    fleet.store.stop();
    fleet.until(305.0).await;
    fleet.store.forget_everything();
    fleet.until(309.0).await;
    assert_eq!(fleet.minutes(), [5]);
    fleet.until(500.0).await;
    assert_eq!(fleet.history().await, ["5 succeeded"]);
}

/// J6
#[tokio::test(start_paused = true)]
async fn the_lease_is_held_through_the_jitter_even_if_its_holder_is_redeployed() {
    for is_redeployed in [false, true] {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        let nodes = start_three(&fleet, jittered).await;
        fleet.until(55.0).await;
        let first = leader(&fleet).await.unwrap();
        if is_redeployed {
            let node = nodes.iter().find(|it| it.id().as_str() == first).unwrap();
            node.shutdown().await.unwrap();
            while leader(&fleet).await.is_none() {
                sleep(secs(1)).await;
            }
        }
        sleep(secs(10)).await;
        assert_eq!(fleet.minutes(), [0; 0], "the jitter is too short");
        fleet.store.forget_everything();
        sleep(secs(JITTER)).await;
        assert_eq!(fleet.history().await, ["1 succeeded"]);
        assert_eq!(fleet.starts(|it| it.member == first), [!is_redeployed]);
    }
}

/// J6
#[tokio::test(start_paused = true)]
async fn a_run_survives_an_outage_just_after_its_holder_shut_down() {
    for stopped_at in [51.0, 54.0, 57.0] {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        let nodes = start_three(&fleet, daily).await;
        fleet.until(stopped_at).await;
        let first = leader(&fleet).await.unwrap();
        let node = nodes.iter().find(|it| it.id().as_str() == first).unwrap();
        node.shutdown().await.unwrap();
        fleet.until(stopped_at + 1.0).await;
        fleet.store.forget_everything();
        fleet.until(180.0).await;
        assert_eq!(fleet.history().await, ["1 succeeded"], "{stopped_at}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_is_due_during_a_short_outage_starts_once() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    let schedule = |node: &Node| daily(node).retries(1).retry_delay(secs(60));
    let work = async |_| Err("no".into());
    fleet.start_with("a", schedule, work).await;
    fleet.until(119.0).await;
    fleet.store.stop();
    fleet.until(121.0).await;
    fleet.store.forget_everything();
    fleet.until(180.0).await;
    assert_eq!(fleet.history().await, ["1 failed", "1 failed"]);
}

/// J3
#[tokio::test(start_paused = true)]
async fn another_member_takes_over_from_a_dead_holder_unless_the_store_lost_data() {
    for (loses_data, expected) in [(false, "1 succeeded"), (true, "1 unknown")] {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        start_three(&fleet, daily).await;
        fleet.until(59.0).await;
        fleet.store.link(leader(&fleet).await.unwrap()).crash();
        fleet.until(61.0).await;
        if loses_data {
            fleet.store.forget_everything();
        }
        fleet.until(73.0).await;
        assert_eq!(fleet.minutes().len(), usize::from(!loses_data));
        fleet.until(120.0).await;
        assert_eq!(fleet.history().await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_the_schedule_releases_the_lease_without_delaying_the_run() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    let stopped = |node: &Node| daily(node).stop_when(sleep(secs(57)));
    fleet.start_with("a", stopped, succeed).await;
    fleet.until(52.0).await;
    fleet.start_with("b", daily, succeed).await;
    fleet.until(56.0).await;
    let report = fleet.report().await;
    assert_eq!(report.leader, Some("a".into()));
    assert_eq!(report.status, ScheduleStatus::New);
    fleet.until(70.0).await;
    assert_eq!(fleet.starts(|it| (it.member, it.second)), [("b".into(), 60)]);
}

#[tokio::test(start_paused = true)]
async fn the_holder_applies_requests_while_it_waits() {
    let fleet = Fleet::with_ttl(BEFORE_MIDNIGHT, secs(30));
    start_three(&fleet, daily).await;
    fleet.until(31.0).await;
    assert!(leader(&fleet).await.is_some());
    fleet.job().await.pause().await.unwrap();
    fleet.until(34.0).await;
    assert_eq!(leader(&fleet).await, None);
    fleet.job().await.resume().await.unwrap();
    fleet.until(38.0).await;
    assert!(leader(&fleet).await.is_some());
    fleet.job().await.run_now().await.unwrap();
    fleet.until(41.0).await;
    assert_eq!(fleet.minutes(), [0]);
    fleet.until(50.0).await;
    assert!(leader(&fleet).await.is_some());
    fleet.until(70.0).await;
    assert_eq!(fleet.history().await, ["0 succeeded", "1 succeeded"]);
}

#[tokio::test(start_paused = true)]
async fn a_frequent_schedule_leaves_its_lease_free_most_of_the_time() {
    for (cron, expected) in [("@every 2s", 0..=0), ("@every 6s", 30..=50)] {
        let fleet = Fleet::at(BEFORE_MIDNIGHT);
        let schedule = |node: &Node| node.schedule("job", cron).spread();
        fleet.start_with("a", schedule, async |_| Ok(())).await;
        let mut held = 0;
        for sample in 0..100 {
            fleet.until(6.05 + 0.3 * f64::from(sample)).await;
            held += usize::from(leader(&fleet).await.is_some());
        }
        assert!(expected.contains(&held), "{cron}: {held}%");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_gets_no_early_leases_to_renew() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    fleet.start_with("a", daily, succeed).await;
    fleet.store.link("a").delay(Duration::from_millis(600));
    fleet.until(59.0).await;
    assert_eq!(leader(&fleet).await, None);
    fleet.until(90.0).await;
    assert_eq!(fleet.history().await, ["1 succeeded"]);
}

fn spawn_schedules(node: &Node, prefix: &str, cron: &str, count: usize) {
    for number in 0..count {
        let schedule = node.schedule(format!("{prefix}{number}"), cron).spread();
        tokio::spawn(schedule.run(async |_| Ok(())));
    }
}

/// Returns the owners of the schedules whose names start with `prefix`.
async fn holders(fleet: &Fleet, prefix: &str) -> Vec<String> {
    let locks = fleet.store.connect("observer").locks.unwrap();
    let prefix = format!("g/election/schedule/{prefix}").into();
    let holders = locks.holders(&prefix).await.unwrap().into_iter();
    holders.map(|(_, it)| it.owner.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_closer_to_the_store_does_not_take_every_run() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    for name in ["near", "far"] {
        spawn_schedules(&fleet.node(name).await, "", "@daily", 100);
    }
    fleet.store.link("far").delay(Duration::from_millis(100));
    fleet.until(59.0).await;
    let holders = holders(&fleet, "").await;
    let far = holders.iter().filter(|it| *it == "far").count();
    assert!(holders.len() == 100 && (30..=60).contains(&far), "{far}");
}

/// J6
#[tokio::test(start_paused = true)]
async fn a_member_holds_a_limited_number_of_leases_early_and_still_starts_every_run() {
    let fleet = Fleet::at(BEFORE_MIDNIGHT);
    let node = fleet.node("a").await;
    spawn_schedules(&node, "minutely", "* * * * *", 80);
    spawn_schedules(&node, "daily", "@daily", 270);
    fleet.until(59.0).await;
    assert_eq!(holders(&fleet, "minutely").await.len(), 64);
    assert_eq!(holders(&fleet, "daily").await.len(), 256);
    fleet.until(62.0).await;
    let reports = fleet.operator().await.schedules().await.unwrap();
    let succeeded = reports.iter().filter(|it| it.last_success.is_some());
    assert_eq!(succeeded.count(), 350);
    assert_eq!(holders(&fleet, "").await.len(), 0);
}
