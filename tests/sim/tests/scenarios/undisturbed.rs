//! A running leader that can reach the peers it needs keeps its term.

use std::time::Duration;

use coordinator_node::core::LostCause;
use coordinator_sim::faults::Class;
use coordinator_sim::figures::is_led;
use coordinator_sim::invariants::Verdict;
use coordinator_sim::observation::Observation;
use coordinator_sim::state::{Hold, HoldKind, Phase, WorldState};
use coordinator_sim::worlds::{Kind, World};

use super::play::{Scenario, that};

/// Whether a healthy leader keeps its term in this world, because no other member is preferred.
pub(crate) fn keeps_its_leader(world: &dyn World) -> bool {
    !world.timing().restless
}

/// Detects a leader that is deposed through no fault of its own.
#[derive(Default)]
pub(crate) struct Undisturbed {
    /// The last time at which no majority had been running for a while.
    shaken: Option<Duration>,
}

impl Undisturbed {
    pub(crate) fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        let patience = state.timing.window.unwrap_or_default() * 3;
        if !has_steady_majority(state, patience) {
            self.shaken = Some(state.now);
        }
        let Observation::Lost(id, cause) = seen else {
            return Ok(());
        };
        let hold = &state.holds[*id];
        // A voluntary release has the cause `Released`.
        let deposed = *cause != LostCause::Released && is_led(&hold.what);
        if !deposed || is_over(state) || !runs_on(state, hold) {
            return Ok(());
        }
        let votes = state.timing.window.is_some() || hold.kind == HoldKind::Vote;
        let shaken = self.shaken.is_some_and(|at| state.since(at) <= patience);
        that(votes && shaken, || {
            let process = hold.process;
            format!("{process} runs and is deposed: {cause}")
        })
    }
}

/// Whether all are asked to end.
pub(crate) fn is_over(state: &WorldState) -> bool {
    matches!(state.phase, Phase::Closing | Phase::Over)
}

/// Whether the process of a hold has run all the time, and was not asked to finish.
fn runs_on(state: &WorldState, hold: &Hold) -> bool {
    let host = &state.hosts[hold.process.host];
    let alive = state.is_alive(hold.process) && host.wanted;
    alive && !host.frozen && host.running_since <= hold.began
}

fn has_steady_majority(state: &WorldState, patience: Duration) -> bool {
    let steady = state.hosts.iter().filter(|host| {
        let up = state.since(host.running_since);
        host.alive && !host.frozen && up > patience
    });
    steady.count() > state.hosts.len() / 2
}

/// Cuts leaders off, and does not accept that as a reason for a term to end.
fn cut_off(kind: Kind) {
    let scenario = Scenario::of(&[kind], &[Class::Partition]).fitting(keeps_its_leader);
    scenario
        .lasting(|timing| (timing.ttl * 2, timing.ttl * 3))
        .play(|| {
            let mut undisturbed = Undisturbed::default();
            move |state, seen, _| undisturbed.see(state, seen)
        });
}

#[test]
#[should_panic(expected = "runs and is deposed")]
fn a_leader_by_lease_that_is_deposed_is_noticed() {
    cut_off(Kind::Leases);
}

#[test]
#[should_panic(expected = "runs and is deposed")]
fn a_leader_by_vote_that_is_deposed_is_noticed() {
    cut_off(Kind::Votes);
}
