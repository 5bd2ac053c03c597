//! Checks the protocol for stores without a clock, and checks that the model can find its bugs.

use coordinator_models::clockless::{Assumption, Clockless, Variant, cases, large_scopes};
use coordinator_models::explore;

const MAX_STATES: usize = 2_000_000;

/// Returns the distinct scopes of all cases, except those that the `models` binary explores.
fn small_scopes() -> Vec<Clockless> {
    let mut scopes = Vec::new();
    for case in cases() {
        // Under this assumption, the scope's only fault is disabled.
        let is_vacuous = case.variant == Variant::Without(Assumption::NoForeignElector);
        if !is_vacuous && !large_scopes().contains(&case.scope) && !scopes.contains(&case.scope) {
            scopes.push(case.scope);
        }
    }
    scopes
}

fn assert_violates(mut model: Clockless, variant: Variant, property: &str) {
    model.variant = Some(variant);
    let Err(found) = explore(&model, MAX_STATES) else {
        panic!("no counterexample for {model:?}");
    };
    assert!(found.property.starts_with(property), "{model:?}: {found}");
}

fn check_cases(is_selected: fn(Variant) -> bool) {
    for case in cases().into_iter().filter(|it| is_selected(it.variant)) {
        assert_violates(case.scope, case.variant, case.property);
    }
}

/// Y1, Y2, Y3, Y4, Y5, Y6, Y7.
#[test]
fn work_never_overlaps_and_tokens_increase() {
    for scope in small_scopes() {
        if let Err(counterexample) = explore(&scope, MAX_STATES) {
            panic!("{scope:?}: {counterexample}");
        }
    }
}

/// Y2.
#[test]
fn the_identity_read_may_overtake_the_load() {
    for mut scope in small_scopes() {
        // The order only matters if a request can stall between the two.
        scope.reads_identity_first = scope.stalls > 0 && !scope.only_swaps_stall;
        if scope.reads_identity_first
            && let Err(counterexample) = explore(&scope, MAX_STATES)
        {
            panic!("{scope:?}: {counterexample}");
        }
    }
}

/// Y1, Y2, Y3, Y4, Y5, Y6, Y7, K3.
#[test]
fn detects_every_planted_defect() {
    check_cases(|it| matches!(it, Variant::Planted(_)));
}

/// Checks that the scopes and assumptions aren't vacuous.
mod extended {
    use coordinator_models::clockless::{Goal, Variant, large_scopes};

    use super::{assert_violates, check_cases, small_scopes};

    /// Y3, Y7.
    #[test]
    fn every_assumption_is_necessary() {
        check_cases(|it| matches!(it, Variant::Without(_)));
    }

    #[test]
    fn every_goal_is_reachable() {
        check_cases(|it| matches!(it, Variant::Reaches(_)));
    }

    #[test]
    fn every_scope_reaches_a_takeover_after_its_faults() {
        for mut scope in small_scopes().into_iter().chain(large_scopes()) {
            // The runs without stalls are a subset of the scope, and much faster to search.
            scope.stalls = 0;
            assert_violates(scope, Variant::Reaches(Goal::Takeover), "REACHED");
        }
    }
}
