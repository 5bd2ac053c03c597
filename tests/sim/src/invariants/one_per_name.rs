use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Incarnation, MemberId};

use super::{Invariant, Verdict, ensure};
use crate::faults::Class;
use crate::observation::Observation;
use crate::state::WorldState;

/// A member ID has at most one live incarnation. A new incarnation starts only after the previous
/// one has ended.
///
/// Covers G2, S1; M2. Checked on the store's events: at every join, the previous incarnation of
/// that id has left, was marked as ended, or has expired according to the store's wall clock. The
/// exceptions are a deleted record and data loss in the store.
#[derive(Debug, Default)]
pub struct OnePerName {
    incarnations: BTreeMap<(Group, MemberId), (Incarnation, Duration)>,
}

impl OnePerName {
    fn ends(&mut self, group: &Group, id: &MemberId, incarnation: Incarnation) {
        let incumbent = (group.clone(), id.clone());
        if self.incarnations.get(&incumbent).is_some_and(|latest| latest.0 == incarnation) {
            self.incarnations.remove(&incumbent);
        }
    }
}

impl Invariant for OnePerName {
    fn name(&self) -> &'static str {
        "ONE-PER-NAME"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(Event::Joined { group, id, incarnation }) => {
                let latest = (*incarnation, state.wall() + state.timing.ttl);
                let last = self.incarnations.insert((group.clone(), id.clone()), latest);
                let is_live = |latest: &(Incarnation, Duration)| {
                    latest.0 != *incarnation && state.wall() < latest.1
                };
                let last = last.filter(is_live).map(|latest| latest.0);
                ensure(last.is_none(), || {
                    let last = last.unwrap_or_default();
                    format!("{id} {incarnation} joined while {id} {last} was still live")
                })
            }
            Observation::Store(Event::Beat { group, id, incarnation, ttl }) => {
                let incumbent = self.incarnations.get_mut(&(group.clone(), id.clone()));
                if let Some(latest) = incumbent.filter(|latest| latest.0 == *incarnation) {
                    latest.1 = state.wall() + *ttl;
                }
                Ok(())
            }
            Observation::Store(Event::Ended { group, id, incarnation, .. }) => {
                self.ends(group, id, *incarnation);
                Ok(())
            }
            Observation::Swapped(swap) => {
                for (id, incarnation) in &swap.ended {
                    self.ends(&swap.group, id, *incarnation);
                }
                Ok(())
            }
            Observation::Store(Event::MemoryLost { .. })
            | Observation::Fault(Class::RecordDeleted, _) => {
                self.incarnations.clear();
                Ok(())
            }
            Observation::WallSet(..0) => {
                for (_, expires) in self.incarnations.values_mut() {
                    state.shorten(expires, state.timing.ttl);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, beat, data_lost, joined};
    use super::*;

    #[test]
    fn two_live_incarnations_are_a_violation() {
        let mut stage = Stage::new(OnePerName::default());
        stage.ok(joined(0, 1));
        stage.at(9).ok(beat(0, 1));
        stage.ok(joined(1, 2));
        stage.at(19).ok(joined(0, 3));
        stage.at(28).bad(joined(0, 4));
        stage.ok(data_lost());
        stage.ok(joined(0, 5));
    }
}
