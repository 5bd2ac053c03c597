use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// Once faults have stopped, every waiter acquires its permit or locks, even if the other callers
/// reacquire in a tight loop. This also rules out deadlocks.
///
/// Covers Q3, Q4, Q5, Q6. Checked at every sample after the last fault, against
/// [`Timing::admitted_within`](crate::bounds::Timing::admitted_within).
#[derive(Debug, Default)]
pub struct NoStarvation;

impl Invariant for NoStarvation {
    fn name(&self) -> &'static str {
        "NO-STARVATION"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let (Observation::Sample, Some(healed)) = (observation, state.healed) else {
            return Ok(());
        };
        let Some(oldest) = state.waiters().next() else {
            return Ok(());
        };
        let waited = state.since(oldest.began.max(healed));
        let bound = state.timing.admitted_within(oldest.began.saturating_sub(healed));
        ensure(waited <= bound.total(), || {
            let (process, access) = (oldest.process, oldest.access);
            format!("{process} has waited {waited:.1?} for {access:?}; the bound is {bound}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;
    use crate::state::Access;

    #[test]
    fn waiting_only_counts_after_the_faults_stop() {
        let mut stage = Stage::new(NoStarvation);
        stage.ok(Observation::Requests(m(0), Access::Write));
        stage.at(1_000).ok(Observation::Heals);
        stage.ok(Observation::Sample);
        stage.at(2_000).bad(Observation::Sample);
        stage.ok(Observation::Finishes(0));
        stage.ok(Observation::Sample);
    }
}
