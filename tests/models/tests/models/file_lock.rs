//! Checks SQLite's takeover exhaustively, and checks that every planted defect is found.

use coordinator_models::file_lock::{Defect, FileLock, Kind};
use coordinator_models::{Counterexample, Explored, explore};

fn check(third: Kind, defect: Option<Defect>) -> Result<Explored, Counterexample> {
    let kinds = [Kind::Default, Kind::Default, third];
    explore(&FileLock { kinds, faults: 3, defect }, 2_000_000)
}

/// R5, R6.
#[test]
fn a_lease_in_use_is_never_taken_over() {
    for third in [Kind::Default, Kind::WaitOut, Kind::Older, Kind::Sandboxed] {
        if let Err(counterexample) = check(third, None) {
            panic!("{third:?}: {counterexample}");
        }
    }
}

/// R5, R6.
#[test]
fn detects_every_planted_defect() {
    for (third, defect) in [
        (Kind::Default, Defect::AbsenceIsDeath),
        (Kind::Default, Defect::IgnoresInode),
        (Kind::Sandboxed, Defect::IgnoresBoot),
        (Kind::Default, Defect::SkipsPathCheck),
        (Kind::Default, Defect::UnlocksMovedFile),
        (Kind::WaitOut, Defect::IgnoresOptOut),
        (Kind::Older, Defect::ProofOutlivesGrant),
        (Kind::Default, Defect::KeepsSharedProof),
        (Kind::Default, Defect::BlindSwap),
    ] {
        let Err(found) = check(third, Some(defect)) else {
            panic!("{defect:?} was not detected");
        };
        assert!(found.property.starts_with("ONE-LEADER"), "{defect:?}: {found}");
    }
}
