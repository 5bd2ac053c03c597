//! Checks that a leader keeps its term as long as it is running and can reach enough peers.

use std::time::Duration;

use coordinator_node::core::LostCause;
use coordinator_sim::faults::Class;
use coordinator_sim::figures::is_led;
use coordinator_sim::invariants::Verdict;
use coordinator_sim::observation::Observation;
use coordinator_sim::state::{Hold, HoldKind, Phase, WorldState};
use coordinator_sim::worlds::{Kind, World};

use super::play::{Scenario, ensure};

/// Returns whether a healthy leader is expected to keep its term, which is the case in worlds
/// without priorities.
pub(crate) fn keeps_its_leader(world: &dyn World) -> bool {
    !world.timing().has_priorities
}

/// Detects when a healthy leader is deposed.
#[derive(Default)]
pub(crate) struct Undisturbed {
    /// The last time the fleet lacked a stable majority.
    unstable: Option<Duration>,
}

impl Undisturbed {
    pub(crate) fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let stable_for = state.timing.window.unwrap_or_default() * 3;
        if !has_steady_majority(state, stable_for) {
            self.unstable = Some(state.now);
        }
        let Observation::Lost(id, cause) = observation else {
            return Ok(());
        };
        let hold = &state.holds[*id];
        // A voluntary release has the cause `Released`.
        let deposed = *cause != LostCause::Released && is_led(&hold.what);
        if !deposed || is_over(state) || !ran_uninterrupted(state, hold) {
            return Ok(());
        }
        let votes = state.timing.window.is_some() || hold.kind == HoldKind::Vote;
        let unstable = self.unstable.is_some_and(|at| state.since(at) <= stable_for);
        ensure(votes && unstable, || {
            let process = hold.process;
            format!("{process} was deposed while healthy: {cause}")
        })
    }
}

/// Returns whether the final shutdown has begun.
pub(crate) fn is_over(state: &WorldState) -> bool {
    matches!(state.phase, Phase::Closing | Phase::Over)
}

/// Returns whether the holder has run uninterrupted and hasn't been asked to leave.
fn ran_uninterrupted(state: &WorldState, hold: &Hold) -> bool {
    let host = &state.hosts[hold.process.host];
    let alive = state.is_alive(hold.process) && host.wanted;
    alive && !host.frozen && host.running_since <= hold.began
}

fn has_steady_majority(state: &WorldState, stable_for: Duration) -> bool {
    let steady = state.hosts.iter().filter(|host| {
        let up = state.since(host.running_since);
        host.alive && !host.frozen && up > stable_for
    });
    steady.count() > state.hosts.len() / 2
}

/// Partitions leaders, which `Undisturbed` must report as a violation.
fn cut_off(kind: Kind) {
    let scenario = Scenario::of(&[kind], &[Class::Partition]).fitting(keeps_its_leader);
    scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 3)).play(|| {
        let mut undisturbed = Undisturbed::default();
        move |state, observation, _| undisturbed.observe(state, observation)
    });
}

#[test]
#[should_panic(expected = "was deposed while healthy")]
fn a_deposed_lease_leader_is_detected() {
    cut_off(Kind::Leases);
}

#[test]
#[should_panic(expected = "was deposed while healthy")]
fn a_deposed_vote_leader_is_detected() {
    cut_off(Kind::Votes);
}
