//! An acquire that arrives after its retry's grant has expired unconfirmed.

use coordinator_models::lease::{Defect, Election, Faults};

/// The leader's crash lets the retry be granted, and the pause keeps it from being confirmed.
fn election(defect: Option<Defect>) -> Election {
    Election {
        members: 2,
        faults: Faults::NONE.delays(1).crashes(1).sleeps(1),
        defect,
        backed: false,
    }
}

/// T1.
#[test]
fn detects_a_campaign_that_forgets_a_late_acquire() {
    let model = election(Some(Defect::ForgetsLateAcquire));
    crate::assert_violates(&model, "ONE-LEADER", 40);
}

mod extended {
    /// T1.
    #[test]
    fn a_late_acquire_never_gives_two_leaders() {
        let model = super::election(None).backed();
        if let Err(counterexample) = coordinator_models::explore(&model, 4 * crate::MAX_STATES) {
            panic!("{counterexample}");
        }
    }
}
