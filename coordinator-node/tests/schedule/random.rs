//! Random faults. No attempt may start twice (J1), and the history must cover each due time exactly
//! once (J4).
//!
//! Set `COORDINATOR_SCHEDULE_SEEDS=FIRST..END` to try other seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_node::{Node, RunOutcome, ScheduledRun};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::fleet::{Fleet, MIDNIGHT, minutely, secs};

/// J1, J4
#[test]
fn every_due_time_is_accounted_for_under_random_faults() {
    let seeds = std::env::var("COORDINATOR_SCHEDULE_SEEDS").unwrap_or("0..3".into());
    let (first, end) = seeds.split_once("..").expect("expected FIRST..END");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(seed));
    }
}

async fn run(seed: u64) {
    let (fleet, mut random) = (Fleet::at(MIDNIGHT), StdRng::seed_from_u64(seed));
    let mut nodes = vec![start(&fleet, "first", seed).await];
    sleep(secs(5)).await;
    let mut snapshot = fleet.store.replica();
    for round in 0..30 {
        // Members can't join during a quarantine.
        while nodes.len() < 3 && fleet.store.quarantine().is_none() {
            nodes.push(start(&fleet, &format!("{round}-{}", nodes.len()), seed).await);
        }
        sleep(Duration::from_millis(random.random_range(0..30_000))).await;
        if random.random() {
            // Strike while the leader is recording a start.
            let minute = fleet.store.elapsed().as_secs() / 60 + 1;
            fleet.until(secs(minute * 60).as_secs_f64() + random.random_range(0.0..0.7)).await;
        }
        match random.random_range(0..8) {
            0 => snapshot = fleet.store.replica(),
            1 => {
                for node in nodes.drain(..random.random_range(0..=nodes.len())) {
                    fleet.store.link(node.id()).crash();
                }
                fleet.store.fail_over(snapshot);
                snapshot = fleet.store.replica();
            }
            2 => drop(fleet.job().await.run_now().await),
            _ if nodes.is_empty() => {}
            _ => disturb(&fleet, &mut nodes, &mut random).await,
        }
    }
    sleep(secs(31)).await;
    start(&fleet, "last", seed).await;
    sleep(secs(180)).await;
    check(&fleet, seed).await;
}

async fn start(fleet: &Fleet, name: &str, seed: u64) -> Node {
    let is_spread = [false, true, name.ends_with('1')][usize::try_from(seed % 3).unwrap()];
    let schedule = |node: &Node| {
        let schedule = minutely(node).retries(2).keep_runs(250);
        if is_spread { schedule.spread() } else { schedule }
    };
    let work = move |run: ScheduledRun| async move {
        let id = run.due.as_second().cast_unsigned() + u64::from(run.attempt);
        let mut random = StdRng::seed_from_u64(seed ^ id);
        sleep(secs(random.random_range(0..25))).await;
        if random.random_bool(0.1) {
            run.decline();
        }
        if random.random() { Ok(()) } else { Err("injected failure".into()) }
    };
    let node = fleet.start_with(name, schedule, work).await;
    fleet.store.link(name).delay(Duration::from_millis(50));
    node
}

async fn disturb(fleet: &Fleet, nodes: &mut Vec<Node>, random: &mut StdRng) {
    let node = nodes.remove(random.random_range(0..nodes.len()));
    let link = fleet.store.link(node.id());
    match random.random_range(0..7) {
        0 => return link.crash(),
        1 => return drop(node.shutdown().await),
        2 => link.pause(),
        3 => link.cut(),
        4 => link.cut_replies(),
        5 => link.wall_step(random.random_range(-100_000_000..100_000_000)),
        _ => fleet.store.stop(),
    }
    sleep(secs(random.random_range(1..90))).await;
    link.heal();
    link.resume();
    fleet.store.start();
    nodes.push(node);
}

async fn check(fleet: &Fleet, seed: u64) {
    let (runs, mut seen) = (fleet.report().await.runs, BTreeSet::new());
    for start in fleet.starts(|it| it) {
        assert!(seen.insert((start.due, start.attempt)), "seed {seed}: {start:?} started twice");
        // A rollback can erase a manual run together with its request.
        let is_manual = start.due.subsec_nanosecond() != 0;
        let is_recorded = runs.iter().any(|run| match run.outcome {
            RunOutcome::Unknown | RunOutcome::Interrupted => {
                (run.due..=run.through.unwrap_or(run.due)).contains(&start.due)
            }
            _ => (run.due, run.attempt) == (start.due, start.attempt),
        });
        assert!(is_manual || is_recorded, "seed {seed}: {start:?} is not in {runs:#?}");
    }
    let covered: Vec<_> = (runs.iter())
        .filter(|run| !run.manual && run.attempt <= 1)
        .flat_map(|run| fleet.minute(run.due)..=fleet.minute(run.through.unwrap_or(run.due)))
        .collect();
    let last = *fleet.minutes().last().unwrap();
    assert!(covered.starts_with(&(1..=last).collect::<Vec<_>>()), "seed {seed}: {runs:#?}");
    assert!(
        fleet.store.elapsed() < secs(last.cast_unsigned() * 60 + 90),
        "seed {seed}: the schedule stalled"
    );
}
