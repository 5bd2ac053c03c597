use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::LostCause;

use super::{Invariant, Verdict, ensure};
use crate::faults::Class;
use crate::observation::Observation;
use crate::state::{Phase, WorldState};

/// Each change triggers a bounded number of plans, and no replanning happens without a change.
///
/// Covers S6, S8, S11; H10. Every join, departure and data loss adds to the swap budget: one swap
/// for the plan, one per owner that must ack, and some slack. Each second of canceled calls adds
/// the same amount because stopping and resuming service also counts as a change. A settled fleet
/// with stable membership must not swap at all. List changes, stalls and operator actions also add
/// to the budget.
#[derive(Debug, Default)]
pub struct PlansBounded {
    causes: usize,
    /// The number of members whose calls are being canceled. `counted` is the next time to add them
    /// to the swap budget.
    dropping: usize,
    counted: Duration,
    swaps: usize,
    disturbed: bool,
}

impl Invariant for PlansBounded {
    fn name(&self) -> &'static str {
        "PLANS-BOUNDED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(
                Event::Joined { .. }
                | Event::Ended { .. }
                | Event::Evicted { .. }
                | Event::MemoryLost { .. },
            )
            | Observation::Lists(..)
            | Observation::Operates(..)
            | Observation::Lost(_, LostCause::Stalled) => {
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
                ensure(state.phase != Phase::Settled || self.disturbed, || {
                    format!("{} was replanned although nothing changed", swap.keyspace)
                })?;
                // The slack also covers replanning when an ended incarnation's penalty expires.
                let each = state.timing.members + 6;
                let max = 8 + self.causes * each * state.timing.keyspaces;
                ensure(self.swaps <= max, || {
                    let (swaps, causes) = (self.swaps, self.causes);
                    format!("there were {swaps} swaps for {causes} changes; the bound is {max}")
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
    fn endless_replanning_is_a_violation() {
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
