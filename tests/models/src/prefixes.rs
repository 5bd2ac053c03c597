//! Checks that the `RELATIVE` prefixes of each model still match the machines' `Debug` output.

use std::collections::{HashSet, VecDeque};

use super::explore::Model;
use super::outline::take_matches;
use super::{handoff, lease, vote};

/// How many states to search. Every prefix matches long before that.
const MAX_STATES: usize = 5_000;

/// Checks that every prefix matches a number in some state of its model.
///
/// # Errors
/// Names the prefixes that never match, which usually means that a field was renamed.
pub fn check_prefixes() -> Result<(), String> {
    let faults = lease::Faults::NONE.resigns(1);
    let model = lease::Election { members: 3, faults, defect: None, backed: true };
    check("lease", &model, lease::RELATIVE)?;
    check("vote", &vote::Election { faults: vote::Faults::NONE, defect: None }, vote::RELATIVE)?;
    let model = handoff::Handoff { faults: handoff::Faults::NONE, defect: None };
    check("handoff", &model, handoff::RELATIVE)
}

/// Searches the model until all its prefixes have matched. A stale prefix can make the state space
/// infinite, so this can't wait for a complete search.
fn check(name: &str, model: &impl Model, prefixes: &[&str]) -> Result<(), String> {
    take_matches();
    let mut unmatched: Vec<_> = prefixes.iter().enumerate().collect();
    let mut known = HashSet::new();
    let mut frontier = VecDeque::from([model.start()]);
    while let Some(state) = frontier.pop_front().filter(|_| known.len() < MAX_STATES) {
        let is_new = known.insert(model.digest(&state));
        let matches = take_matches();
        unmatched.retain(|(class, _)| matches & (1 << class) == 0);
        if unmatched.is_empty() {
            return Ok(());
        }
        if is_new {
            frontier.extend(model.actions(&state).iter().filter_map(|action| {
                let mut next = state.clone();
                model.act(&mut next, action).is_ok().then_some(next)
            }));
        }
    }
    let unmatched: Vec<_> = unmatched.into_iter().map(|(_, prefix)| prefix).collect();
    Err(format!(
        "the {name} model's prefixes {unmatched:?} never match; if a field was renamed, update \
         `RELATIVE` in tests/models/src/{name}/node.rs"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_matches() {
        assert_eq!(check_prefixes(), Ok(()));
    }

    #[test]
    fn a_prefix_that_never_matches_is_named() {
        let faults = lease::Faults::NONE;
        let model = lease::Election { members: 1, faults, defect: None, backed: true };
        // Only a release has this field, and nobody resigns.
        let error = check("lease", &model, lease::RELATIVE).unwrap_err();
        assert!(error.contains(r#"["in_flight: Some("] never match"#), "{error}");
    }
}
