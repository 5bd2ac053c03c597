use super::all_owned::Idle;
use super::{Invariant, Verdict};
use crate::figures::is_led;
use crate::observation::Observation;
use crate::state::WorldState;

/// Once faults have stopped, no election stays leaderless for longer than a fixed bound, provided
/// that at least one member is alive.
///
/// Covers I2, T6, W2, W4, P10; E4, E7, E8, E9, E13. Checked at every sample after the last fault:
/// no election has been without a trusted, running leader for longer than
/// [`Timing::elected_within`](crate::bounds::Timing::elected_within).
#[derive(Debug, Default)]
pub struct LeaderlessBounded(Idle);

impl Invariant for LeaderlessBounded {
    fn name(&self) -> &'static str {
        "LEADERLESS-BOUNDED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        self.0.observe(state, observation, is_led, || state.timing.elected_within())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn an_election_without_a_leader_for_too_long_is_a_violation() {
        let mut stage = Stage::new(LeaderlessBounded::default());
        stage.ok(Observation::Heals);
        stage.ok(Observation::Sample);
        let limit = stage.state.timing.elected_within().total().as_secs();
        stage.at(limit).ok(Observation::Sample);
        stage.at(limit + 1).bad(Observation::Sample);
    }

    #[test]
    fn a_frozen_leader_does_not_count() {
        let mut stage = Stage::new(LeaderlessBounded::default());
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(Observation::Frozen(0));
        stage.ok(Observation::Heals);
        stage.ok(Observation::Sample);
        let limit = stage.state.timing.elected_within().total().as_secs();
        stage.at(limit + 1).bad(Observation::Sample);
    }
}
