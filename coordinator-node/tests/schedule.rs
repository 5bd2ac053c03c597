//! Tests for cron schedules.

mod alerts;
mod clocks;
mod data_loss;
mod early;
mod edits;
mod fleet;
mod minimal_store;
mod names;
mod operators;
mod outages;
mod random;
mod recovery;
mod regressions;
mod restores;
mod runs;
mod sets;
mod spread;
mod virtual_time;

use std::time::Duration;

use coordinator_node::{Node, ScheduleState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use self::fleet::{Fleet, MIDNIGHT, minutely};

/// J1
#[tokio::test(start_paused = true)]
async fn each_run_starts_once_across_200_failovers_with_clock_skew() {
    let fleet = Fleet::at(MIDNIGHT);
    let mut random = StdRng::seed_from_u64(1);
    let mut nodes = vec![fleet.start("0", minutely).await];
    let locks = fleet.store.connect("observer").locks.unwrap();
    let key = "g/election/schedule/job".into();
    let mut last_token = None;
    for round in 1..=200 {
        let name = round.to_string();
        nodes.push(fleet.start(&name, minutely).await);
        fleet.store.link(name).wall_step(random.random_range(-9_000..9_000));
        // Pick a time between shortly before the run starts and shortly after it ends.
        fleet.until(f64::from(round * 120) + random.random_range(-15.0..25.0)).await;
        let leader = locks.holder(&key).await.unwrap().unwrap();
        assert!(last_token.replace(leader.token) < Some(leader.token));
        let node = nodes.remove(nodes.iter().position(|node| *node.id() == leader.owner).unwrap());
        let link = fleet.store.link(node.id());
        match round % 5 {
            0 => link.crash(),
            1 => link.pause(),
            2 => link.cut_replies(),
            3 => drop(node.shutdown().await),
            _ => {
                fleet.store.restart();
                link.cut();
            }
        }
        sleep(Duration::from_secs(25)).await;
        link.heal();
        link.resume();
        sleep(Duration::from_secs(15)).await;
        link.crash();
    }
    fleet.until(402.5 * 60.0).await;
    assert_eq!(fleet.minutes(), (1..=402).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn missed_runs_are_caught_up_once_or_skipped() {
    for (limit, expected) in [(Duration::MAX, &[1, 5, 6][..]), (Duration::from_secs(15), &[1, 6])] {
        let fleet = Fleet::at(MIDNIGHT);
        let first = fleet.start("a", minutely).await;
        fleet.until(90.0).await;
        first.shutdown().await.unwrap();
        fleet.until(330.0).await;
        fleet.start("b", |node| minutely(node).skip_after(limit)).await;
        fleet.until(390.0).await;
        assert_eq!(fleet.minutes(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_starts_once_even_if_its_save_response_is_lost() {
    for outage in [1.0, 20.0] {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start("a", minutely).await;
        let link = fleet.store.link("a");
        link.delay(Duration::from_millis(100));
        // At this point the load has completed and the save is in flight.
        fleet.until(60.25).await;
        link.cut_replies();
        fleet.until(60.25 + outage).await;
        assert_eq!(fleet.minutes(), [0; 0]);
        link.heal();
        fleet.until(150.0).await;
        assert_eq!(fleet.minutes(), [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn data_loss_does_not_repeat_a_run() {
    let fleet = Fleet::at(MIDNIGHT);
    fleet.start("a", minutely).await;
    fleet.until(65.0).await;
    fleet.store.forget_everything();
    fleet.until(125.0).await;
    fleet.store.link("a").crash();
    fleet.store.forget_everything();
    fleet.start("b", minutely).await;
    fleet.until(210.0).await;
    assert_eq!(fleet.minutes(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_observer_reads_the_last_run_and_the_next() {
    let fleet = Fleet::at(MIDNIGHT);
    let (backend, group) = (fleet.store.connect("observer"), "g".into());
    let read = async || ScheduleState::read(&backend, &group, "job").await.unwrap();
    assert_eq!(read().await, None);
    fleet.start("a", minutely).await;
    fleet.until(70.0).await;
    assert_eq!(read().await.unwrap().last.unwrap().ended, None);
    fleet.until(90.0).await;
    let state = read().await.unwrap();
    assert_eq!(state.next, "2025-01-01T00:02Z".parse().ok());
    assert_eq!(state.last.unwrap().error.unwrap(), "injected failure");
}

/// Berlin's daylight saving transitions happen at 01:00 UTC. Local time jumps from 02:00 to 03:00
/// in March, and from 03:00 back to 02:00 in October.
#[tokio::test(start_paused = true)]
async fn dst_changes_neither_skip_nor_repeat_a_fixed_time() {
    for (start, cron, expected) in [
        ("2025-03-30T00:00Z", "30 2,14 * * *", &[60][..]),
        ("2025-10-26T00:00Z", "30 2,14 * * *", &[30]),
        ("2025-03-30T00:00Z", "30 * * * *", &[30, 90]),
        ("2025-10-26T00:00Z", "30 * * * *", &[30, 90]),
    ] {
        let fleet = Fleet::at(start);
        let schedule = |node: &Node| node.schedule("job", cron).time_zone("Europe/Berlin");
        let node = fleet.start("a", schedule).await;
        fleet.until(95.0 * 60.0).await;
        assert_eq!(fleet.minutes(), expected, "{cron} from {start}");
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_schedule_is_rejected_with_advice() {
    let node = Fleet::at(MIDNIGHT).start("a", minutely).await;
    for (schedule, expected) in [
        (node.schedule("job", "5m"), "*/5 * * * *"),
        (node.schedule("job", "0 0 30 2 *"), "never due"),
        (node.schedule("", "@daily"), "name must not be empty"),
        (minutely(&node).time_zone("Berlin"), "Europe/Berlin"),
        (minutely(&node).skip_after(Duration::ZERO), "at least 1s"),
        (minutely(&node).timeout(Duration::ZERO), "greater than zero"),
        (minutely(&node).keep_runs(0), "between 1 and 250"),
    ] {
        let error = schedule.run(async |_| Ok(())).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_shuts_down_while_it_records_a_due_time_leaves_it_to_the_next() {
    let fleet = Fleet::at(MIDNIGHT);
    let first = fleet.start("a", minutely).await;
    // Once a run is due, the leader loads and saves the checkpoint. Each request takes twice the
    // link delay.
    fleet.store.link("a").delay(Duration::from_millis(200));
    fleet.until(60.6).await;
    first.shutdown().await.unwrap();
    assert!(fleet.minutes().is_empty());
    fleet.start("b", minutely).await;
    fleet.until(90.0).await;
    assert_eq!(fleet.minutes(), [1]);
}

#[tokio::test(start_paused = true)]
async fn day_and_weekday_are_combined_as_in_a_crontab() {
    // January 1, 2025 is a Wednesday.
    for (cron, runs) in [("1 0 */2 * 1", 0), ("1 0 */2 * 3", 1), ("1 0 1 * 1", 1), ("1 0 * * 3", 1)]
    {
        let fleet = Fleet::at(MIDNIGHT);
        fleet.start("a", |node| node.schedule("job", cron)).await;
        fleet.until(90.0).await;
        assert_eq!(fleet.minutes().len(), runs, "{cron}");
    }
}
