use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Key, LostCause};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Access, Hold, HoldKind, WorldState};

/// An unexpired lease is reported as superseded only if another holder has actually acquired it.
///
/// Covers I6, T6, R2; E4, E20. Whenever a leader or lock holder is reported as superseded, the
/// store's events must show that a higher token was granted or that the lease has expired. Data
/// loss in the store is not a valid cause, because a holder that is within its trust window
/// re-registers its lease.
#[derive(Debug, Default)]
pub struct LostToSomebody {
    leases: BTreeMap<Key, Lease>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    token: u64,
    ends: Duration,
    ttl: Duration,
}

impl LostToSomebody {
    fn has_ended(&self, state: &WorldState, hold: &Hold) -> bool {
        let HoldKind::Lease(key) = &hold.kind else {
            return true;
        };
        let lease = self.leases.get(key);
        lease.is_none_or(|it| it.token != hold.token || state.wall() >= it.ends)
    }
}

impl Invariant for LostToSomebody {
    fn name(&self) -> &'static str {
        "LOST-TO-SOMEBODY"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(
                Event::Granted { key, token, ttl, .. } | Event::Renewed { key, token, ttl, .. },
            ) => {
                let lease = Lease { token: token.get(), ends: state.wall() + *ttl, ttl: *ttl };
                self.leases.insert(key.clone(), lease);
                Ok(())
            }
            // Setting the clock back doesn't restore a deleted lease.
            Observation::Store(Event::Released { key, .. } | Event::LeaseRemoved { key, .. }) => {
                self.leases.remove(key);
                Ok(())
            }
            Observation::Lost(id, LostCause::Superseded) => {
                let hold = &state.holds[*id];
                let HoldKind::Lease(key) = &hold.kind else {
                    return Ok(());
                };
                // A guard reports the cause of whichever lease it lost first (Q7). The observer
                // sees all of a multi-lock's leases, but only one of a writer's.
                let is_justified = match state.access(hold) {
                    Some(Access::Write) => true,
                    Some(Access::Locks) => (state.holds.iter())
                        .any(|it| it.request == hold.request && self.has_ended(state, it)),
                    _ => self.has_ended(state, hold),
                };
                ensure(is_justified, || {
                    let (process, token) = (hold.process, hold.token);
                    format!("{process} lost {key} #{token}, but no other process holds it")
                })
            }
            Observation::WallSet(..0) => {
                for lease in self.leases.values_mut() {
                    state.shorten(&mut lease.ends, lease.ttl);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, data_lost, granted, renewed};
    use super::*;

    #[test]
    fn being_superseded_without_a_successor_is_a_violation() {
        let mut stage = Stage::new(LostToSomebody::default());
        stage.ok(granted(0, 1));
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(5).ok(renewed(0, 1));
        stage.ok(data_lost());
        stage.at(9).bad(Observation::Lost(hold, LostCause::Superseded));
        stage.at(15).ok(Observation::Lost(hold, LostCause::Superseded));
        stage.ok(granted(1, 2));
        stage.ok(Observation::Lost(hold, LostCause::Superseded));
    }
}
