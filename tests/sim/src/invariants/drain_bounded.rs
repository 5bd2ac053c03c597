use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

/// Work that is asked to finish ends by the drain timeout, even if it does not cooperate.
///
/// S4, W1, W2; H8. Checked at every sample: no work of a running process has been draining for
/// longer than [`Timing::drained_within`](crate::bounds::Timing::drained_within). Work whose
/// guard the test has hidden from the runtime is exempt, because only the lease can end it.
#[derive(Debug, Default)]
pub struct DrainBounded;

impl Invariant for DrainBounded {
    fn name(&self) -> &'static str {
        "DRAIN-BOUNDED"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        if !matches!(seen, Observation::Sample) {
            return Ok(());
        }
        let bound = state.timing.drained_within();
        for (_, hold) in state.open_holds().filter(|(_, hold)| !hold.kept) {
            let Some(asked) = hold.draining else { continue };
            let waited = state.awake_since(hold.process, asked);
            that(waited <= bound.total(), || {
                format!(
                    "{} works on {} #{} {waited:.1?} after it was asked to drain; the bound is {bound}",
                    hold.process, hold.what, hold.token
                )
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn work_that_goes_on_after_its_drain_timeout_is_a_violation() {
        let mut stage = Stage::new(DrainBounded);
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(10).ok(Observation::Drains(hold));
        let limit = stage.state.timing.drained_within().total().as_secs();
        stage.at(10 + limit).ok(Observation::Sample);
        stage.at(10 + limit + 1).bad(Observation::Sample);
    }

    #[test]
    fn a_frozen_process_is_given_its_time_again() {
        let mut stage = Stage::new(DrainBounded);
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(Observation::Drains(hold));
        stage.ok(Observation::Frozen(0));
        stage.at(100).ok(Observation::Sample);
        stage.ok(Observation::Thawed(0));
        stage.at(101).ok(Observation::Sample);
        stage.at(110).bad(Observation::Sample);
    }
}
