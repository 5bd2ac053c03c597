//! The fault schedule. It depends only on the seed, and is computed before the run.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// A membership change or failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Fault {
    /// A new node joins.
    Join,
    /// A node drains its shards and leaves.
    Leave,
    /// A node crashes and is restarted later.
    Crash,
    /// A node is frozen until after its lease expires, as in a long VM pause.
    Pause,
    /// A node keeps running, but is disconnected until after its lease expires.
    Cut,
}

impl Fault {
    /// All kinds of faults.
    pub(crate) const ALL: [Self; 5] =
        [Self::Join, Self::Leave, Self::Crash, Self::Pause, Self::Cut];
}

/// The target of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// A node that is busy processing events.
    Worker,
    /// The current planner.
    Planner,
}

/// A scheduled fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlannedFault {
    /// When to inject the fault, relative to the start of the run.
    pub(crate) at: Duration,
    pub(crate) fault: Fault,
    pub(crate) target: Target,
    /// How long the node stays paused, disconnected or down.
    pub(crate) outage: Duration,
}

/// The number of faults of each kind.
const ROUNDS: usize = 2;

/// Schedules two faults of each kind in random order. They fall between 8% and 83% of `duration`, which
/// leaves time for the fleet to recover.
pub(crate) fn schedule(
    seed: u64,
    kinds: &[Fault],
    duration: Duration,
    ttl: Duration,
) -> Vec<PlannedFault> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut faults = kinds.repeat(ROUNDS);
    faults.shuffle(&mut random);

    // In each pair, one fault targets any working node, and the other targets the planner.
    let mut scheduled = Vec::new();
    let mut target = |fault: Fault| {
        let is_second = scheduled.contains(&fault);
        scheduled.push(fault);
        if is_second { Target::Planner } else { Target::Worker }
    };

    let slots = u32::try_from(faults.len()).unwrap_or(u32::MAX).max(1);
    let slot = duration.mul_f64(0.75) / slots;
    let begin = duration.mul_f64(0.08);
    (0_u32..)
        .zip(faults)
        .map(|(index, fault)| PlannedFault {
            at: begin + slot * index + slot.mul_f64(random.random_range(0.0..0.6)),
            fault,
            target: target(fault),
            outage: ttl.mul_f64(random.random_range(1.3..2.2)),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DURATION: Duration = Duration::from_secs(200);
    const TTL: Duration = Duration::from_secs(6);

    #[test]
    fn the_seed_determines_the_schedule() {
        assert_eq!(
            schedule(7, &Fault::ALL, DURATION, TTL),
            schedule(7, &Fault::ALL, DURATION, TTL)
        );
        assert_ne!(
            schedule(7, &Fault::ALL, DURATION, TTL),
            schedule(8, &Fault::ALL, DURATION, TTL)
        );
    }

    #[test]
    fn schedules_each_fault_twice_in_order_and_in_time() {
        for seed in 0..200 {
            let faults = schedule(seed, &Fault::ALL, DURATION, TTL);
            assert!(faults.is_sorted_by_key(|planned| planned.at));
            assert!(faults.last().unwrap().at < DURATION.mul_f64(0.85));
            for fault in Fault::ALL {
                let targets: Vec<Target> = faults
                    .iter()
                    .filter(|planned| planned.fault == fault)
                    .map(|planned| planned.target)
                    .collect();
                assert_eq!(targets, [Target::Worker, Target::Planner]);
            }
        }
    }

    #[test]
    fn outages_outlast_the_lease() {
        for seed in 0..200 {
            let outage = schedule(seed, &Fault::ALL, DURATION, TTL).into_iter().map(|p| p.outage);
            assert!(outage.min().unwrap() > TTL);
        }
    }
}
