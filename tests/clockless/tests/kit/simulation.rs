//! Runs a few seeds, and shows that the simulation can fail.

use coordinator_clockless_sim::sim::Simulation;
use coordinator_clockless_sim::store::Defect;

/// Y1, Y2, Y3, Y4, Y5, Y6, Y7.
#[test]
fn the_invariants_hold() {
    for seed in 0..60 {
        let report = Simulation::default().run(seed).unwrap();
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    for seed in 0..10 {
        let run = || Simulation::default().run(seed).unwrap();
        assert_eq!(run(), run(), "seed {seed}");
    }
}

fn assert_violates(simulation: Simulation, invariants: &[&str]) {
    let mut missing = invariants.to_vec();
    for seed in 0..100 {
        let found = simulation.run(seed).unwrap().violations;
        missing.retain(|name| found.iter().all(|it| it.invariant != *name));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed violates {missing:?}");
}

#[test]
fn a_split_store_is_caught() {
    let simulation = Simulation { is_split: true, ..Simulation::default() };
    assert_violates(simulation, &["ONE-LEADER", "ONE-OWNER", "TOKENS-RISE"]);
}

#[test]
fn a_store_that_accepts_stale_writes_is_caught() {
    let simulation =
        Simulation { defect: Some(Defect::AcceptsStaleWrites), ..Simulation::default() };
    assert_violates(simulation, &["FENCED", "NO-FALSE-QUARANTINE", "RECOVERS"]);
}
