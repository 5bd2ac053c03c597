use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Key, LostCause};

use super::{Invariant, Verdict, that};
use crate::state::{WorldState, HoldKind};
use crate::observation::Observation;

/// A holder is told that its unexpired lease is superseded only if another holder really has it.
///
/// I6, T6, R2; E4, E20. Checked for each election and lock that is lost as superseded: the store
/// has granted a higher token, or the lease has expired by the store's events. Data loss in the
/// store is no valid cause, because a holder that still trusts its lease registers it again.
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

impl Invariant for LostToSomebody {
    fn name(&self) -> &'static str {
        "LOST-TO-SOMEBODY"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Store(
                Event::Granted {
                    key, token, ttl, ..
                }
                | Event::Renewed {
                    key, token, ttl, ..
                },
            ) => {
                let lease = Lease {
                    token: token.get(),
                    ends: state.wall() + *ttl,
                    ttl: *ttl,
                };
                self.leases.insert(key.clone(), lease);
                Ok(())
            }
            // A deleted lease stays ended even if the clock is set back.
            Observation::Store(Event::Released { key, .. } | Event::LeaseRemoved { key, .. }) => {
                self.leases.remove(key);
                Ok(())
            }
            Observation::Lost(id, LostCause::Superseded) => {
                let hold = &state.holds[*id];
                let HoldKind::Lease(key) = &hold.kind else {
                    return Ok(());
                };
                let own = self.leases.get(key).filter(|it| it.token == hold.token);
                let runs = own.filter(|lease| state.wall() < lease.ends);
                that(runs.is_none(), || {
                    let (process, token) = (hold.process, hold.token);
                    format!("{process} has lost {key} #{token}, although nobody else holds it")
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
    use super::super::kit::{Stage, granted, memory_lost, renewed};
    use super::*;

    #[test]
    fn a_lease_that_is_lost_to_nobody_is_a_violation() {
        let mut stage = Stage::new(LostToSomebody::default());
        stage.ok(granted(0, 1));
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(5).ok(renewed(0, 1));
        stage.ok(memory_lost());
        stage.at(9).bad(Observation::Lost(hold, LostCause::Superseded));
        stage.at(15).ok(Observation::Lost(hold, LostCause::Superseded));
        stage.ok(granted(1, 2));
        stage.ok(Observation::Lost(hold, LostCause::Superseded));
    }
}
