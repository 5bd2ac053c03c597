//! Tests the suite itself: each sabotaged backend fails exactly the checks meant for it, and each
//! check rejects at least one backend.
//!
//! A saboteur wraps the memory backend and violates one guarantee.

mod assignments;
mod buses;
mod checkpoints;
mod harness;
mod locks;
mod members;
mod processes;

use std::collections::BTreeSet;

use coordinator_conformance as suite;

/// Checks that aren't required to catch any saboteur, each with the reason for the exemption.
const WITHOUT_SABOTEUR: &[(&str, &str)] = &[];

#[test]
fn every_check_rejects_a_sabotaged_backend() {
    let checks = [
        names(suite::lock::CHECKS),
        names(suite::members::CHECKS),
        names(suite::assignments::CHECKS),
        names(suite::checkpoints::CHECKS),
        names(suite::bus::CHECKS),
    ]
    .concat();
    let rejecting: BTreeSet<&str> = [
        locks::rejecting(),
        members::rejecting(),
        assignments::rejecting(),
        checkpoints::rejecting(),
        buses::rejecting(),
        processes::REJECTING.to_vec(),
    ]
    .concat()
    .into_iter()
    .collect();
    let excused: BTreeSet<&str> = WITHOUT_SABOTEUR.iter().map(|(check, _)| *check).collect();
    let idle: Vec<_> = checks
        .iter()
        .filter(|check| !rejecting.contains(check.as_str()) && !excused.contains(check.as_str()))
        .collect();
    assert!(idle.is_empty(), "no sabotaged backend fails {idle:#?}");
    let needless: Vec<_> = excused.intersection(&rejecting).collect();
    assert!(needless.is_empty(), "these checks no longer need an exemption: {needless:?}");
}

fn names<P: ?Sized>(checks: &[suite::Check<P>]) -> Vec<String> {
    checks.iter().map(suite::Check::full_name).collect()
}
