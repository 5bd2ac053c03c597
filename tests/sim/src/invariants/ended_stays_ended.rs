use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Incarnation, MemberId};

use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

type RecordKey = (Group, MemberId, Incarnation);

/// An incarnation that has ended never comes back.
///
/// G1, G2, G7, S1; M2, M3. Checked on the store's events: no heartbeat is accepted from an
/// incarnation that has left, that a swap has counted as ended, or whose last ttl has passed by the
/// store's wall clock. A store that loses its data also forgets which incarnations have ended, so a
/// delayed heartbeat may then find the record of one that has left.
#[derive(Debug, Default)]
pub struct EndedStaysEnded {
    ended: BTreeSet<RecordKey>,
    expires: BTreeMap<RecordKey, Duration>,
}

impl Invariant for EndedStaysEnded {
    fn name(&self) -> &'static str {
        "ENDED-STAYS-ENDED"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Store(Event::Joined {
                group,
                id,
                incarnation,
            }) => {
                let record_key = (group.clone(), id.clone(), *incarnation);
                self.expires.insert(record_key, state.wall() + state.timing.ttl);
                Ok(())
            }
            Observation::Store(Event::Ended {
                group,
                id,
                incarnation,
                ..
            }) => {
                self.ended.insert((group.clone(), id.clone(), *incarnation));
                Ok(())
            }
            Observation::Swapped(swap) => {
                let lives = swap.ended.iter().cloned();
                self.ended
                    .extend(lives.map(|(id, record_key)| (swap.group.clone(), id, record_key)));
                Ok(())
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                self.ended.clear();
                self.expires.clear();
                Ok(())
            }
            Observation::Store(Event::Beat {
                group,
                id,
                incarnation,
                ttl,
            }) => {
                let record_key = (group.clone(), id.clone(), *incarnation);
                let name = || format!("{id} {incarnation}");
                that(!self.ended.contains(&record_key), || {
                    format!("{} had ended, and its heartbeat is accepted", name())
                })?;
                let expired = self.expires.insert(record_key, state.wall() + *ttl);
                that(expired.is_none_or(|at| state.wall() < at), || {
                    format!("{} had expired, and its heartbeat is accepted", name())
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
