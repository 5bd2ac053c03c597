use std::time::Duration;

use coordinator_memory::Event;

use super::{Invariant, Verdict, that};
use crate::faults::Class;
use crate::state::{Phase, WorldState};
use crate::observation::Observation;

/// Each change causes a bounded number of plans, and there are none without a change.
///
/// S6, S8, S11; H10. The total of swaps is bounded by the joins, ends and data losses so far. Each
/// allows one plan, one swap for each owner whose acks it awaits, and a few more. So does each
/// second in which calls are cancelled, because a member that stops serving and starts again is a
/// change too. A settled fleet that no member leaves or joins has no swaps.
#[derive(Debug, Default)]
pub struct PlansBounded {
    causes: usize,
    /// The number of members whose calls are being cancelled. `counted` is the time up to which
    /// they were counted.
    dropping: usize,
    counted: Duration,
    swaps: usize,
    disturbed: bool,
}

impl Invariant for PlansBounded {
    fn name(&self) -> &'static str {
        "PLANS-BOUNDED"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Store(
                Event::Joined { .. }
                | Event::Ended { .. }
                | Event::Evicted { .. }
                | Event::MemoryLost { .. },
            ) => {
                self.causes += 1;
                Ok(())
            }
            Observation::Settles => {
                self.disturbed = false;
                Ok(())
            }
            Observation::Leaves(_) | Observation::Returns(_) | Observation::Rolls(_) => {
                self.disturbed = true;
                Ok(())
            }
            Observation::Fault(Class::CancelledCall, _) => {
                self.dropping += 1;
                self.causes += 1;
                Ok(())
            }
            Observation::Healed(Class::CancelledCall, _) => {
                self.dropping = self.dropping.saturating_sub(1);
                Ok(())
            }
            Observation::Sample if state.now >= self.counted => {
                self.counted = state.now + Duration::from_secs(1);
                self.causes += self.dropping;
                Ok(())
            }
            Observation::Swapped(swap) => {
                self.swaps += 1;
                self.causes += swap.ended.len();
                that(state.phase != Phase::Settled || self.disturbed, || {
                    format!("{} is planned again without a cause", swap.keyspace)
                })?;
                // The end of a penalty is a cause too, and follows the end of an incarnation.
                let each = state.timing.members + 6;
                let most = 8 + self.causes * each * state.timing.keyspaces;
                that(self.swaps <= most, || {
                    let (swaps, causes) = (self.swaps, self.causes);
                    format!("there were {swaps} swaps for {causes} changes; the bound is {most}")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, document, joined, swapped};
    use super::*;

    #[test]
    fn plans_without_end_are_a_violation() {
        let mut stage = Stage::new(PlansBounded::default());
        stage.ok(joined(0, 1));
        for epoch in 0..17 {
            stage.ok(swapped(None, document(epoch, &[None]), &[]));
        }
        stage.bad(swapped(None, document(17, &[None]), &[]));
    }

    #[test]
    fn a_plan_where_nothing_changes_is_a_violation() {
        let mut stage = Stage::new(PlansBounded::default());
        stage.ok(joined(0, 1));
        stage.ok(Observation::Settles);
        stage.bad(swapped(None, document(1, &[None]), &[]));
        stage.ok(Observation::Leaves(0));
        stage.ok(swapped(None, document(2, &[None]), &[]));
    }
}
