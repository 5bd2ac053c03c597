//! The scopes to explore, and the result that each must have.

use super::config::Fault::{DeleteIdentity, DeleteRecord, Restart, Restore, Rollback, Wipe};
use super::config::Workload::{Lease, LeaseWithCleanup, Shard, SharedLease};
use super::config::{Assumption, Clockless, Defect, Fault, Goal, Opening, Variant, Workload};

const ONE_LEADER: &str = "ONE-LEADER";
const ONE_OWNER: &str = "ONE-OWNER";
const TOKENS_RISE: &str = "TOKENS-RISE";

/// A scope that is safe, and a change to it that must produce a counterexample.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// The unchanged scope.
    pub scope: Clockless,
    /// The change.
    pub variant: Variant,
    /// The property that the counterexample violates.
    pub property: &'static str,
}

/// Returns the planted defects, the dropped assumptions and the reachability checks.
pub fn cases() -> Vec<Case> {
    [defects(), assumptions(), goals()].concat()
}

/// Returns the safe scopes that take too long for a regular test.
pub fn large_scopes() -> Vec<Clockless> {
    vec![
        scope(Lease, 4, &[Restart]).stalls(1).skew(3),
        scope(Lease, 3, &[]).stalls(2),
        scope(Lease, 3, &[Restart]).stalls(1).processes(3),
        scope(Lease, 2, &[Wipe]).delayed_swaps(1).processes(3),
        scope(Lease, 3, &[Restore]).stalls(1),
        scope(Lease, 4, &[Rollback]).stalls(1),
        scope(Lease, 3, &[DeleteRecord]).delayed_swaps(2),
        scope(Lease, 3, &[DeleteIdentity, Rollback]).delayed_swaps(1),
        scope(Lease, 3, &[DeleteIdentity, DeleteRecord]).delayed_swaps(1),
        scope(LeaseWithCleanup, 3, &[]).stalls(1).skew(3),
        scope(LeaseWithCleanup, 3, &[Wipe]).stalls(1),
        scope(SharedLease, 4, &[]).stalls(1),
        scope(Shard, 5, &[]).stalls(1),
        scope(Shard, 4, &[DeleteIdentity, DeleteRecord]),
        scope(Shard, 3, &[DeleteRecord]).stalls(1),
        scope(Shard, 4, &[Rollback]).delayed_swaps(1),
        scope(Shard, 3, &[Restore]).delayed_swaps(1),
    ]
}

fn defects() -> Vec<Case> {
    let cleanup = |writes| scope(LeaseWithCleanup, writes, &[]).delayed_swaps(1);
    let fork =
        |faults| scope(Shard, 3, faults).delayed_swaps(1).opening(Opening::DelayedAssignment);
    let cases = [
        (Defect::ComparesWallClocks, scope(Lease, 3, &[]).skew(3), ONE_LEADER),
        (Defect::RenewalKeepsAge, scope(Lease, 3, &[]).skew(3), ONE_LEADER),
        (Defect::SkipsConfirmation, scope(Lease, 2, &[Wipe]).stalls(1), ONE_LEADER),
        (Defect::SkipsReload, scope(Lease, 2, &[DeleteRecord]).stalls(1), ONE_LEADER),
        (Defect::NoHighWater, cleanup(3), TOKENS_RISE),
        (Defect::RepeatsOvertakenGrant, cleanup(3), TOKENS_RISE),
        (Defect::StaleSwapCreates, cleanup(4), TOKENS_RISE),
        (Defect::IgnoresDeletion, scope(Lease, 2, &[DeleteRecord]).stalls(1), ONE_LEADER),
        (Defect::IgnoresRollback, scope(Lease, 4, &[Rollback]), ONE_LEADER),
        (Defect::ForgetsLoss, scope(Lease, 2, &[DeleteIdentity, DeleteRecord]), ONE_LEADER),
        (Defect::ShortQuarantine, scope(Lease, 2, &[Wipe]).stalls(1), ONE_LEADER),
        (Defect::ResumesInherited, scope(Lease, 3, &[Restore]).delayed_swaps(1), TOKENS_RISE),
        (
            Defect::ResumesInherited,
            scope(Shard, 5, &[Restore]).delayed_swaps(1).opening(Opening::LostJoin),
            ONE_OWNER,
        ),
        (Defect::ServesInherited, fork(&[Wipe]), ONE_OWNER),
        (Defect::BackdatesOwnSwap, fork(&[Wipe]), ONE_OWNER),
        (Defect::ForgetsFirstIdentity, fork(&[Wipe, DeleteIdentity]), ONE_OWNER),
        (Defect::StaleIdentity, scope(Shard, 4, &[Restore]), ONE_OWNER),
        (Defect::SkipsTombstone, scope(Shard, 4, &[]), ONE_OWNER),
        (Defect::NoFleetTime, scope(Lease, 2, &[Wipe]).skew(3), TOKENS_RISE),
    ];
    cases
        .map(|(defect, scope, property)| Case {
            scope,
            variant: Variant::Planted(defect),
            property,
        })
        .into()
}

fn assumptions() -> Vec<Case> {
    let cases = [
        (Assumption::LossIsWitnessed, scope(Lease, 2, &[DeleteRecord]), ONE_LEADER),
        (Assumption::LossIsWitnessed, scope(Lease, 4, &[Rollback]), ONE_LEADER),
        (Assumption::LossIsWitnessed, scope(Shard, 3, &[DeleteRecord]), ONE_OWNER),
        (Assumption::WitnessIsCurrent, scope(Shard, 4, &[DeleteIdentity, DeleteRecord]), ONE_OWNER),
        (Assumption::NoNewProcess, scope(Lease, 2, &[DeleteRecord, Restart]), ONE_LEADER),
        (
            Assumption::IdentityIsLostToo,
            scope(Lease, 3, &[DeleteRecord]).delayed_swaps(1),
            TOKENS_RISE,
        ),
        (Assumption::SkewIsBounded, scope(Lease, 2, &[Wipe]).skew(3), TOKENS_RISE),
        (Assumption::NoForeignElector, scope(SharedLease, 2, &[Wipe]), ONE_LEADER),
        (
            Assumption::EmptyStoreIsQuarantined,
            scope(Lease, 2, &[Wipe, Restart]).skew(1),
            ONE_LEADER,
        ),
    ];
    cases
        .map(|(assumption, scope, property)| Case {
            scope,
            variant: Variant::Without(assumption),
            property,
        })
        .into()
}

fn goals() -> Vec<Case> {
    let cases = [
        (Goal::Shortcut, scope(Lease, 3, &[]).skew(3)),
        (Goal::Shortcut, scope(Shard, 4, &[])),
        (Goal::LateTerm, scope(Lease, 2, &[Wipe]).stalls(1)),
        (Goal::RestoredLease, scope(Lease, 2, &[Wipe]).stalls(1)),
        (Goal::Recreation, scope(LeaseWithCleanup, 3, &[]).stalls(1)),
        (Goal::ForeignTakeover, scope(SharedLease, 3, &[Restart])),
        (Goal::TakeoverFromForeign, scope(SharedLease, 3, &[Restart])),
        (Goal::ShardSurvives, scope(Shard, 4, &[Restore])),
    ];
    cases
        .map(|(goal, scope)| Case { scope, variant: Variant::Reaches(goal), property: "REACHED" })
        .into()
}

fn scope(workload: Workload, writes: u8, faults: &'static [Fault]) -> Clockless {
    Clockless {
        workload,
        processes: 2,
        writes,
        stalls: 0,
        only_swaps_stall: false,
        reads_identity_first: false,
        skew: 0,
        faults,
        opening: Opening::Any,
        variant: None,
    }
}

impl Clockless {
    fn stalls(self, stalls: u8) -> Self {
        Self { stalls, ..self }
    }

    fn delayed_swaps(self, stalls: u8) -> Self {
        Self { stalls, only_swaps_stall: true, ..self }
    }

    fn opening(self, opening: Opening) -> Self {
        Self { opening, ..self }
    }

    fn skew(self, skew: u8) -> Self {
        Self { skew, ..self }
    }

    fn processes(self, processes: u8) -> Self {
        Self { processes, ..self }
    }
}
