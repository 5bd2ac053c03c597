//! Checks the early acquisition of a spread schedule's lease exhaustively, and checks that every
//! planted defect is found.

use coordinator_models::due_run::{Defect, DueRun, Faults};
use coordinator_models::{Counterexample, Explored, explore};

const CURRENT: [bool; 2] = [false, false];
const MIXED: [bool; 2] = [false, true];
const OLDER: [bool; 2] = [true, true];

fn check(
    older: [bool; 2],
    faults: Faults,
    defect: Option<Defect>,
) -> Result<Explored, Counterexample> {
    let model = DueRun { older, faults, defect };
    explore(&model, 5_000_000)
}

/// J1, J3, J6.
#[test]
fn a_run_never_starts_twice() {
    for (older, losses) in [(CURRENT, 1), (MIXED, 2)] {
        if let Err(counterexample) = check(older, Faults::Any(losses), None) {
            panic!("{older:?}: {counterexample}");
        }
    }
}

/// J6.
#[test]
fn a_run_that_is_due_during_a_short_outage_starts_once() {
    for older in [CURRENT, MIXED] {
        if let Err(counterexample) = check(older, Faults::Outage(1), None) {
            panic!("{older:?}: {counterexample}");
        }
    }
}

/// J3, J6.
#[test]
fn the_run_can_be_lost_if_no_process_keeps_the_lease() {
    for (older, outage) in [(OLDER, 1), (CURRENT, 2)] {
        let found = check(older, Faults::Outage(outage), None).unwrap_err();
        assert!(found.property.starts_with("DUE-RUN-KEPT"), "{found}");
    }
}

/// J1, J3, J6.
#[test]
fn detects_every_planted_defect() {
    let (safety, progress) = ((Faults::Any(1), "STARTS-ONCE"), (Faults::Outage(1), "DUE-RUN-KEPT"));
    for (older, (faults, property), defect) in [
        (CURRENT, safety, Defect::KeepsPlanAcrossTerms),
        (MIXED, safety, Defect::VouchesAfterTerm),
        (CURRENT, safety, Defect::TrustsHandoff),
        (MIXED, safety, Defect::JitterNarrowsWindow),
        (CURRENT, safety, Defect::ChecksBeforeLoading),
        (CURRENT, safety, Defect::RestoreKeepsIdentity),
        (CURRENT, safety, Defect::StartsUnconfirmed),
        (CURRENT, progress, Defect::AcquiresAtStart),
        (CURRENT, progress, Defect::LeadCountsFromStart),
        (CURRENT, progress, Defect::LeadIsShort),
        (CURRENT, progress, Defect::HolderDistrustsItself),
    ] {
        let Err(found) = check(older, faults, Some(defect)) else {
            panic!("{defect:?} was not detected");
        };
        assert!(found.property.starts_with(property), "{defect:?}: {found}");
    }
}
