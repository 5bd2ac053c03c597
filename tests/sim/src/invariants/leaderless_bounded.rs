use super::all_owned::Idle;
use super::{Invariant, Verdict};
use crate::figures::is_led;
use crate::state::WorldState;
use crate::observation::Observation;

/// Once faults have stopped and a member is alive, a leader is elected within a bounded time, and
/// the election is never without one for longer than that again.
///
/// I2, T6, W2, W4, P10; E4, E7, E8, E9, E13. Checked at every sample after the last fault: no
/// election has been without a trusted, running leader for longer than
/// [`Timing::led_within`](crate::bounds::Timing::led_within).
#[derive(Debug, Default)]
pub struct LeaderlessBounded(Idle);

impl Invariant for LeaderlessBounded {
    fn name(&self) -> &'static str {
        "LEADERLESS-BOUNDED"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        self.0.see(state, seen, is_led, || state.timing.led_within())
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
        let limit = stage.state.timing.led_within().total().as_secs();
        stage.at(limit).ok(Observation::Sample);
        stage.at(limit + 1).bad(Observation::Sample);
    }

    #[test]
    fn a_leader_that_is_frozen_is_none() {
        let mut stage = Stage::new(LeaderlessBounded::default());
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(Observation::Frozen(0));
        stage.ok(Observation::Heals);
        stage.ok(Observation::Sample);
        let limit = stage.state.timing.led_within().total().as_secs();
        stage.at(limit + 1).bad(Observation::Sample);
    }
}
