//! Checks the early ends of a quarantine exhaustively, and checks that every planted defect is
//! found.

use coordinator_models::quarantine::{Defect, Promise, Quarantine};
use coordinator_models::{Counterexample, Explored, explore};

/// Two faults with no delayed requests, and one fault with two.
const BUDGETS: [(u8, u8); 2] = [(2, 0), (1, 2)];
const CURRENT: [bool; 3] = [false; 3];

fn check(
    older: [bool; 3],
    promise: Promise,
    defect: Option<Defect>,
) -> Result<Vec<Explored>, Counterexample> {
    let model = |(store_faults, delays)| Quarantine {
        older,
        promise,
        store_faults,
        delays,
        duration: 3,
        defect,
    };
    let budgets = BUDGETS.into_iter();
    budgets.map(|it| explore(&model(it), 5_000_000)).collect()
}

/// I9.
#[test]
fn a_handoff_never_overlaps_another_holder() {
    for older in [CURRENT, [false, false, true]] {
        if let Err(counterexample) = check(older, Promise::None, None) {
            panic!("{older:?}: {counterexample}");
        }
    }
}

/// I10.
#[test]
fn a_kept_promise_is_safe() {
    for older in [CURRENT, [false, false, true]] {
        if let Err(counterexample) = check(older, Promise::Kept, None) {
            panic!("{older:?}: {counterexample}");
        }
    }
}

/// I10.
#[test]
fn a_broken_promise_is_safe_only_if_the_holder_reaches_the_store() {
    if let Err(counterexample) = check(CURRENT, Promise::BrokenInSight, None) {
        panic!("{counterexample}");
    }
    let found = check(CURRENT, Promise::Broken, None).unwrap_err();
    assert!(found.property.starts_with("ONE-LEADER"), "{found}");
}

/// I9, I10.
#[test]
fn detects_every_planted_defect() {
    for (promise, defect) in [
        (Promise::None, Defect::HandsOffUnacknowledged),
        (Promise::None, Defect::AcceptsLateIdentity),
        (Promise::None, Defect::IgnoresReleaseIdentity),
        (Promise::None, Defect::ExemptionOutlivesIdentity),
        (Promise::None, Defect::AssumesLossless),
        (Promise::Kept, Defect::PromiseSurvivesWipe),
        (Promise::Kept, Defect::PromiseIsRetroactive),
        (Promise::Kept, Defect::ShortensRunningQuarantine),
        (Promise::Kept, Defect::RestoreIsShort),
        (Promise::BrokenInSight, Defect::NoVeto),
        (Promise::BrokenInSight, Defect::VetoUsesCurrentPosition),
        (Promise::BrokenInSight, Defect::VetoIgnoresPredecessor),
    ] {
        let Err(found) = check(CURRENT, promise, Some(defect)) else {
            panic!("{defect:?} was not detected");
        };
        assert!(found.property.starts_with("ONE-LEADER"), "{defect:?}: {found}");
    }
}
