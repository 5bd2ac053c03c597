//! Checks raising `max_ttl` exhaustively, and checks that every planted defect is found.

use coordinator_models::max_ttl::{Defect, MaxTtl};
use coordinator_models::{Counterexample, Explored, explore};

fn check(is_misconfigured: bool, defect: Option<Defect>) -> Result<Explored, Counterexample> {
    let model = MaxTtl { is_misconfigured, store_faults: 2, duration: 6, defect };
    explore(&model, 5_000_000)
}

/// I4.
#[test]
fn losing_a_raise_never_gives_two_holders() {
    if let Err(counterexample) = check(false, None) {
        panic!("{counterexample}");
    }
}

/// I4: nothing can tell an emptied store that a holder which is cut off has a longer lease.
#[test]
fn a_process_with_a_lower_value_is_unsafe_if_no_other_reaches_the_store() {
    let found = check(true, None).unwrap_err();
    assert!(found.property.starts_with("ONE-LEADER"), "{found}");
}

/// I4.
#[test]
fn detects_every_planted_defect() {
    for (defect, property) in [
        (Defect::IgnoresStoredValue, "ONE-LEADER"),
        (Defect::NoExtension, "ONE-LEADER"),
        (Defect::ExtendsOnlyWhileRunning, "ONE-LEADER"),
        (Defect::ExtensionStaysShort, "ONE-LEADER"),
        (Defect::ExtensionIsLocal, "ONE-LEADER"),
        (Defect::RaiseDoesNotExtend, "ONE-LEADER"),
        (Defect::RestartDropsExtension, "ONE-LEADER"),
        (Defect::InspectorExtends, "PROGRESS"),
    ] {
        let Err(found) = check(false, Some(defect)) else {
            panic!("{defect:?} was not detected");
        };
        assert!(found.property.starts_with(property), "{defect:?}: {found}");
    }
}
