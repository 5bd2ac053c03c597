//! The effect of a partitioned bus on elections among the visible members.
//!
//! `COORDINATOR_SEEDS=20 cargo test --release -p coordinator-sim --test quick splits --
//! --nocapture` prints the figures quoted in the `Quorum::Urgent` documentation.

use std::time::Duration;

use coordinator_node::Quorum;
use tokio::time::{Instant, sleep};

use super::fleet::{Fleet, Plan, WINDOW, names};

const CUT: Duration = Duration::from_secs(30);

fn seeds() -> u64 {
    let chosen = std::env::var("COORDINATOR_SEEDS").ok();
    chosen.and_then(|count| count.parse().ok()).unwrap_or(2)
}

/// How long the fleet spent with zero, one and multiple leaders.
#[derive(Debug, Default)]
struct Watched {
    none: Duration,
    one: Duration,
    more: Duration,
}

async fn watch(fleet: &Fleet, duration: Duration) -> Watched {
    let step = Duration::from_millis(20);
    let (mut watched, until) = (Watched::default(), Instant::now() + duration);
    while Instant::now() < until {
        sleep(step).await;
        match fleet.observer().leaders().len() {
            0 => watched.none += step,
            1 => watched.one += step,
            _ => watched.more += step,
        }
    }
    watched
}

/// Splits five members into groups of two and three. Returns measurements from during and after the
/// partition.
async fn split(seed: u64, quorum: Quorum) -> (Watched, Watched) {
    let all = names(5);
    let (mut fleet, mut plan) = (Fleet::new(seed), Plan::fixed(&all));
    plan.locks = quorum == Quorum::Live;
    plan.quorum = quorum;
    for name in &all {
        let link = fleet.store.link(name.as_str());
        link.delay(Duration::from_micros(200)..Duration::from_millis(3));
        fleet.start(name, &plan);
    }
    // Wait for members to discover each other and for earlier terms to end.
    sleep(Duration::from_secs(40)).await;
    fleet.store.partition(&all[..2], &all[2..]);
    let during = watch(&fleet, CUT).await;
    fleet.store.heal_partitions();
    let after = watch(&fleet, CUT).await;
    if plan.locks {
        fleet.no_violations(seed);
    }
    assert_eq!(
        fleet.observer().leaders().len(),
        1,
        "seed {seed}: expected exactly one leader at the end"
    );
    (during, after)
}

/// The store's lease prevents any overlap while the bus is split and both sides can reach the
/// store.
#[tokio::test(start_paused = true)]
async fn live_never_has_two_leaders_while_the_bus_is_split() {
    for seed in 0..seeds() {
        let (during, after) = split(seed, Quorum::Live).await;
        assert_eq!(during.more + after.more, Duration::ZERO, "seed {seed}");
        // The other side can't acquire the lease, so the leader can keep its term.
        assert!(during.one + WINDOW * 8 > CUT, "seed {seed}: {during:?}");
    }
}

/// Measures how long leaders overlap with `Urgent`. Its documentation quotes the results.
#[tokio::test(start_paused = true)]
async fn urgent_has_a_leader_on_each_side_of_a_split_bus_and_one_after_it() {
    let (mut cut, mut healed, mut longest) =
        (Watched::default(), Watched::default(), Duration::ZERO);
    for seed in 0..seeds() {
        let (during, after) = split(seed, Quorum::Urgent).await;
        cut.more += during.more;
        cut.none += during.none;
        healed.more += after.more;
        longest = longest.max(after.more);
    }
    let count = u32::try_from(seeds()).expect("the seed count fits in a u32");
    println!(
        "urgent, {CUT:?} partition: two leaders for {:?}, none for {:?}; after healing: two \
         leaders for {:?} (max {longest:?})",
        cut.more / count,
        cut.none / count,
        healed.more / count
    );
    assert!(cut.more > Duration::ZERO, "`Urgent` should elect a leader on each side");
}
