use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Incarnation, MemberId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

type RecordKey = (Group, MemberId, Incarnation);

/// An incarnation that has ended is never revived.
///
/// Covers G1, G2, G7, S1; M2, M3. Checked on the store's events: no heartbeat is accepted from an
/// incarnation that has left, that a swap has marked as ended, or that has expired according to the
/// store's wall clock. A store that loses its data also forgets which incarnations have ended, so a
/// delayed heartbeat may then find the record of a departed member.
#[derive(Debug, Default)]
pub struct EndedStaysEnded {
    ended: BTreeSet<RecordKey>,
    expires: BTreeMap<RecordKey, Duration>,
}

impl Invariant for EndedStaysEnded {
    fn name(&self) -> &'static str {
        "ENDED-STAYS-ENDED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(Event::Joined { group, id, incarnation }) => {
                let record_key = (group.clone(), id.clone(), *incarnation);
                self.expires.insert(record_key, state.wall() + state.timing.ttl);
                Ok(())
            }
            Observation::Store(Event::Ended { group, id, incarnation, .. }) => {
                self.ended.insert((group.clone(), id.clone(), *incarnation));
                Ok(())
            }
            Observation::Swapped(swap) => {
                let incarnations = swap.ended.iter().cloned();
                self.ended.extend(
                    incarnations.map(|(id, record_key)| (swap.group.clone(), id, record_key)),
                );
                Ok(())
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                self.ended.clear();
                self.expires.clear();
                Ok(())
            }
            Observation::Store(Event::Beat { group, id, incarnation, ttl }) => {
                let record_key = (group.clone(), id.clone(), *incarnation);
                let name = || format!("{id} {incarnation}");
                ensure(!self.ended.contains(&record_key), || {
                    format!("accepted a heartbeat from {} after it had ended", name())
                })?;
                let expired = self.expires.insert(record_key, state.wall() + *ttl);
                ensure(expired.is_none_or(|at| state.wall() < at), || {
                    format!("accepted a heartbeat from {} after it had expired", name())
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::EndReason;

    use super::super::kit::{Stage, beat, joined};
    use super::*;

    #[test]
    fn a_heartbeat_of_an_incarnation_that_has_left_is_a_violation() {
        let mut stage = Stage::new(EndedStaysEnded::default());
        stage.ok(joined(0, 1));
        stage.ok(beat(0, 1));
        stage.ok(Observation::Store(Event::Ended {
            group: "g".into(),
            id: "m0".into(),
            incarnation: Incarnation::new(1),
            reason: EndReason::Left,
        }));
        stage.bad(beat(0, 1));
    }

    #[test]
    fn a_heartbeat_that_revives_an_expired_incarnation_is_a_violation() {
        let mut stage = Stage::new(EndedStaysEnded::default());
        stage.ok(joined(0, 1));
        stage.at(9).ok(beat(0, 1));
        stage.at(18).ok(beat(0, 1));
        stage.at(28).bad(beat(0, 1));
    }
}
