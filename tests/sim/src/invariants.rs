//! The invariants that must hold at every step, one per file.
//!
//! An invariant receives every event in order, together with the whole world state, and reports any
//! violation. The report includes the invariant's name.

#[cfg(test)]
mod kit;

// Declared outside the macro so that rustfmt finds them.
mod ack_before_grant;
mod all_owned;
mod balanced;
mod bounded;
mod cleanup_safe;
mod controls_obeyed;
mod drain_bounded;
mod drain_stays_open;
mod due_accounted;
mod due_run_kept;
mod ended_stays_ended;
mod exactly_once;
mod fenced;
mod flapping_rests;
mod leaderless_bounded;
mod least_moved;
mod legal_step;
mod lost_to_somebody;
mod lost_together;
mod names_removed;
mod no_false_gap;
mod no_orphan_lease;
mod no_revival;
mod no_silent_loss;
mod no_starvation;
mod no_stray_error;
mod no_work_after_stop;
mod one_grant;
mod one_item_owner;
mod one_leader;
mod one_lost_per_term;
mod one_owner;
mod one_per_name;
mod outage_grace;
mod outage_survived;
mod permits_bounded;
mod plans_bounded;
mod positions_never_go_back;
mod quarantine_kept;
mod released_after_stop;
mod reset_kept;
mod restart_survived;
mod rolling_moves_nothing;
mod shutdown_bounded;
mod starts_once;
mod steady;
mod stuck_term_ends;
mod tokens_rise;
mod trust_within_lease;
mod trusted_not_refused;
mod writer_exclusive;

macro_rules! invariants {
    ($($file:ident :: $name:ident),* $(,)?) => {
        $(pub use $file::$name;)*

        /// Returns a fresh instance of every invariant.
        pub fn all() -> Vec<Box<dyn Invariant>> {
            vec![$(Box::new($name::default()),)*]
        }
    };
}

invariants! {
    ack_before_grant::AckBeforeGrant,
    all_owned::AllOwned,
    balanced::Balanced,
    bounded::Bounded,
    cleanup_safe::CleanupSafe,
    controls_obeyed::ControlsObeyed,
    drain_bounded::DrainBounded,
    drain_stays_open::DrainStaysOpen,
    due_accounted::DueAccounted,
    due_run_kept::DueRunKept,
    ended_stays_ended::EndedStaysEnded,
    exactly_once::ExactlyOnce,
    fenced::Fenced,
    flapping_rests::FlappingRests,
    leaderless_bounded::LeaderlessBounded,
    least_moved::LeastMoved,
    legal_step::LegalStep,
    lost_to_somebody::LostToSomebody,
    lost_together::LostTogether,
    outage_grace::OutageGrace,
    outage_survived::OutageSurvived,
    names_removed::NamesRemoved,
    no_false_gap::NoFalseGap,
    no_orphan_lease::NoOrphanLease,
    no_revival::NoRevival,
    no_silent_loss::NoSilentLoss,
    no_starvation::NoStarvation,
    no_stray_error::NoStrayError,
    no_work_after_stop::NoWorkAfterStop,
    one_per_name::OnePerName,
    one_grant::OneGrant,
    one_item_owner::OneItemOwner,
    one_leader::OneLeader,
    one_lost_per_term::OneLostPerTerm,
    one_owner::OneOwner,
    permits_bounded::PermitsBounded,
    plans_bounded::PlansBounded,
    positions_never_go_back::PositionsNeverGoBack,
    quarantine_kept::QuarantineKept,
    released_after_stop::ReleasedAfterStop,
    reset_kept::ResetKept,
    restart_survived::RestartSurvived,
    rolling_moves_nothing::RollingMovesNothing,
    shutdown_bounded::ShutdownBounded,
    starts_once::StartsOnce,
    steady::Steady,
    stuck_term_ends::StuckTermEnds,
    tokens_rise::TokensRise,
    trust_within_lease::TrustWithinLease,
    trusted_not_refused::TrustedNotRefused,
    writer_exclusive::WriterExclusive,
}

use super::observation::Observation;
use super::state::WorldState;

/// The result of a check. The error describes the violation.
pub type Verdict = Result<(), String>;

/// A property that must hold at every step.
pub trait Invariant: Send {
    /// Returns the name shown in violation reports.
    fn name(&self) -> &'static str;

    /// Checks an event. `state` is the state right after it.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict;
}

/// Fails with the given message unless `holds` is true.
pub(crate) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise()) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn invariant_names_are_unique() {
        let all = super::all();
        let names: BTreeSet<_> = all.iter().map(|it| it.name()).collect();
        assert_eq!(names.len(), all.len());
        for name in names {
            let is_upper_case = |c: char| c.is_ascii_uppercase() || c == '-';
            assert!(name.chars().all(is_upper_case), "{name}");
        }
    }
}
