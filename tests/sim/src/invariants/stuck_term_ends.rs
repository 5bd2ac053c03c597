use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// A leader or owner whose work is stuck eventually loses its lease.
///
/// Covers W3, N4; E21. Checked at every sample, if the world has a stall limit. A holder whose work
/// makes no progress must lose its term within
/// [`Timing::stuck_ends_within`](crate::bounds::Timing::stuck_ends_within), plus the drain timeout
/// if it is draining.
#[derive(Debug, Default)]
pub struct StuckTermEnds;

impl Invariant for StuckTermEnds {
    fn name(&self) -> &'static str {
        "STUCK-TERM-ENDS"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let (Observation::Sample, Some(bound)) = (observation, state.timing.stuck_ends_within())
        else {
            return Ok(());
        };
        for (_, hold) in state.open_holds() {
            let Some(stuck) = hold.stuck.filter(|_| hold.is_trusted()) else {
                continue;
            };
            let bound = match hold.draining {
                Some(_) => bound.clone().and("drain", state.timing.drain),
                None => bound.clone(),
            };
            let waited = state.since(stuck);
            ensure(waited <= bound.total(), || {
                let (process, what) = (hold.process, &hold.what);
                format!(
                    "{process} still holds {what} after being stuck for {waited:.1?}; the bound \
                     is {bound}"
                )
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn a_stuck_leader_keeping_its_term_is_a_violation() {
        let mut stage = Stage::new(StuckTermEnds);
        stage.state.timing.stall = Some(Duration::from_secs(3));
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(100).ok(Observation::Stuck(hold, true));
        stage.at(113).ok(Observation::Sample);
        stage.at(114).bad(Observation::Sample);
        stage.ok(Observation::Stuck(hold, false));
        stage.ok(Observation::Sample);
    }
}
