use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::Key;

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// The store grants a lease only after the previous one was released or has expired, and never
/// renews a lease that has ended.
///
/// Covers R1, R2, I2; L2. Checked on the store's events, using its wall clock. A grant requires the
/// key's previous lease to have ended. A renewal requires the lease to still be valid, unless the
/// store is restoring it after data loss (I6).
#[derive(Debug, Default)]
pub struct OneGrant {
    leases: BTreeMap<Key, Lease>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    token: u64,
    ends: Duration,
    ttl: Duration,
}

impl Invariant for OneGrant {
    fn name(&self) -> &'static str {
        "ONE-GRANT"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let now = state.wall();
        match observation {
            Observation::Store(Event::Granted { key, token, ttl, .. }) => {
                let lease = Lease { token: token.get(), ends: now + *ttl, ttl: *ttl };
                let last = self.leases.insert(key.clone(), lease);
                let held = last.filter(|last| last.ends > now);
                ensure(held.is_none(), || {
                    let last = held.map_or(0, |last| last.token);
                    format!("{key} #{token} was granted while #{last} was still valid")
                })
            }
            Observation::Store(Event::Renewed { key, token, ttl, .. }) => {
                let lease = Lease { token: token.get(), ends: now + *ttl, ttl: *ttl };
                let last = self.leases.insert(key.clone(), lease);
                // A delayed request from an earlier holder may arrive first, but the newer token
                // takes precedence.
                let yields = |last: &Lease| state.is_quarantined() && last.token < token.get();
                let ended = last.filter(|last| last.ends <= now || last.token != token.get());
                let ended = ended.filter(|last| !yields(last));
                ensure(ended.is_none(), || {
                    let last = ended.map_or(0, |last| last.token);
                    format!("{key} #{token} was renewed after #{last} ended")
                })
            }
            // Setting the clock back doesn't restore a deleted lease.
            Observation::Store(Event::Released { key, .. } | Event::LeaseRemoved { key, .. }) => {
                self.leases.remove(key);
                Ok(())
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                self.leases.clear();
                Ok(())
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
    fn granting_a_held_lease_is_a_violation() {
        let mut stage = Stage::new(OneGrant::default());
        stage.ok(granted(0, 5));
        stage.at(10).ok(granted(1, 6));
        stage.at(19).bad(granted(2, 7));
    }

    #[test]
    fn renewing_an_expired_lease_is_a_violation() {
        let mut stage = Stage::new(OneGrant::default());
        stage.ok(granted(0, 5));
        stage.at(9).ok(renewed(0, 5));
        stage.at(19).bad(renewed(0, 5));
        stage.ok(data_lost());
        stage.ok(renewed(0, 5));
        stage.ok(renewed(1, 6));
        stage.bad(renewed(0, 5));
    }
}
