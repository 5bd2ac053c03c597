//! Checks the outage reports exhaustively, and checks that every planted defect is found.

use coordinator_models::restart::{Defect, Faults, Restart};
use coordinator_models::{Counterexample, Explored, explore};

fn check(
    processes: usize,
    has_older: bool,
    faults: Faults,
    defect: Option<Defect>,
) -> Result<Explored, Counterexample> {
    explore(&Restart { processes, has_older, faults, defect }, 5_000_000)
}

/// J11.
#[test]
fn a_run_never_starts_twice() {
    for (processes, losses) in [(3, 1), (2, 2)] {
        for has_older in [false, true] {
            if let Err(counterexample) = check(processes, has_older, Faults::Any(losses), None) {
                panic!("{processes} processes, older: {has_older}: {counterexample}");
            }
        }
    }
}

/// J11.
#[test]
fn a_run_that_is_due_during_a_restart_starts() {
    if let Err(counterexample) = check(2, false, Faults::Restart, None) {
        panic!("{counterexample}");
    }
}

/// J11: this is the limit that the manual states.
#[test]
fn a_run_can_repeat_if_no_remaining_member_saw_the_process_that_started_it() {
    let found = check(3, false, Faults::Strangers, None).unwrap_err();
    assert!(found.property.starts_with("STARTS-ONCE"), "{found}");
}

/// J11.
#[test]
fn detects_every_planted_defect() {
    for (processes, has_older, faults, defect) in [
        (3, false, Faults::Any(1), Defect::OnlyLeaderWitnesses),
        (2, false, Faults::Any(1), Defect::OmitsStart),
        (3, false, Faults::Any(1), Defect::OmitsContact),
        (2, false, Faults::Any(1), Defect::IgnoresGroup),
        (2, false, Faults::Any(2), Defect::AcceptsOldReport),
        (2, true, Faults::Any(1), Defect::SkipsSilentMember),
        (2, false, Faults::Restart, Defect::DoesNotWait),
    ] {
        let Err(found) = check(processes, has_older, faults, Some(defect)) else {
            panic!("{defect:?} was not detected");
        };
        let property = if faults == Faults::Restart { "RESTART-SURVIVED" } else { "STARTS-ONCE" };
        assert!(found.property.starts_with(property), "{defect:?}: {found}");
    }
}
