use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Phase, WorldState};

/// Once faults have stopped, the fleet converges within a bounded time: everything is served, and
/// members' shard counts differ by at most one.
///
/// Covers S7, S8; H1, H7. After the last fault, the world reports at every sample why it has not
/// converged. These reports must stop within
/// [`Timing::balanced_within`](crate::bounds::Timing::balanced_within).
#[derive(Debug, Default)]
pub struct Balanced;

impl Invariant for Balanced {
    fn name(&self) -> &'static str {
        "BALANCED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match (observation, state.phase) {
            (Observation::Waits(why), Phase::Healed | Phase::Settled) => {
                let bound = state.timing.balanced_within();
                let waited = state.since(state.phase_began);
                ensure(waited <= bound.total(), || {
                    format!("not converged after {waited:.1?}: {why}; the bound is {bound}")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn a_fleet_that_does_not_settle_is_a_violation() {
        let mut stage = Stage::new(Balanced);
        stage.ok(Observation::Heals);
        let limit = stage.state.timing.balanced_within().total().as_secs();
        stage.at(limit).ok(Observation::Waits("lopsided".into()));
        stage.at(limit + 1).bad(Observation::Waits("lopsided".into()));
    }
}
