//! Checks the model of `exec`'s releaser exhaustively, and checks that every planted defect is
//! found.

use coordinator_models::releaser::{Defect, Faults, Release};
use coordinator_models::{Counterexample, Explored, explore};

const ALL: Faults = Faults { suspends: 2, failures: 1, stalls: 2, data_losses: 2 };

fn check(faults: Faults, defect: Option<Defect>) -> Result<Explored, Counterexample> {
    explore(&Release { faults, defect }, 1_000_000)
}

/// W9, W10.
#[test]
fn programs_never_overlap_and_the_standby_always_takes_over() {
    assert_eq!(check(ALL, None).err(), None);
}

/// W9.
#[test]
fn the_standby_waits_for_the_ttl_only_if_the_releaser_fails() {
    for (failures, ttls) in [(0, 0), (1, 1)] {
        let faults = Faults { failures, ..Faults::default() };
        assert_eq!(check(faults, None).map(|it| it.longest_without), Ok(ttls));
    }
}

/// W9, W10.
#[test]
fn detects_every_planted_defect() {
    for (defect, property) in [
        (Defect::NoWait, "ONE-LEADER"),
        (Defect::LateRecord, "ONE-LEADER"),
        (Defect::EarlyRemoval, "ONE-LEADER"),
        (Defect::ActsOnSuspend, "ONE-LEADER"),
        (Defect::MatchesName, "W10"),
    ] {
        let found = check(ALL, Some(defect)).err().map(|it| it.property);
        let is_expected = found.as_ref().is_some_and(|it| it.starts_with(property));
        assert!(is_expected, "{defect:?}: {found:?}");
    }
}
