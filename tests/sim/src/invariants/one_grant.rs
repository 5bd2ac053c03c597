use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::Key;

use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

/// The store grants a lease only after the previous one was released or has expired, and never
/// renews a lease that has ended.
///
/// R1, R2, I2; L2. Checked on the store's events, by its wall clock. At every grant the key's
/// previous lease has ended. At every renewal it has not, unless the store has lost its data since
/// and is restoring the lease (I6).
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

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        let now = state.wall();
        match seen {
            Observation::Store(Event::Granted {
                key, token, ttl, ..
            }) => {
                let lease = Lease {
                    token: token.get(),
                    ends: now + *ttl,
                    ttl: *ttl,
                };
                let last = self.leases.insert(key.clone(), lease);
                let held = last.filter(|last| last.ends > now);
                that(held.is_none(), || {
                    let last = held.map_or(0, |last| last.token);
                    format!("{key} #{token} is granted while #{last} is still valid")
                })
            }
            Observation::Store(Event::Renewed {
                key, token, ttl, ..
            }) => {
                let lease = Lease {
                    token: token.get(),
                    ends: now + *ttl,
                    ttl: *ttl,
                };
                let last = self.leases.insert(key.clone(), lease);
                // A request that an older holder sent before it gave up may arrive first, and must
                // yield.
                let gives_way =
                    |last: &Lease| state.is_quarantined() && last.token < token.get();
                let ended = last.filter(|last| last.ends <= now || last.token != token.get());
                let ended = ended.filter(|last| !gives_way(last));
                that(ended.is_none(), || {
                    let last = ended.map_or(0, |last| last.token);
                    format!("{key} #{token} is renewed after the end of #{last}")
                })
            }
            // A deleted lease stays ended even if the clock is set back.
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
    use super::super::kit::{Stage, granted, memory_lost, renewed};
    use super::*;

    #[test]
    fn a_grant_while_a_lease_runs_is_a_violation() {
        let mut stage = Stage::new(OneGrant::default());
        stage.ok(granted(0, 5));
        stage.at(10).ok(granted(1, 6));
        stage.at(19).bad(granted(2, 7));
    }

    #[test]
    fn a_renewal_of_a_lease_that_has_run_out_is_a_violation() {
        let mut stage = Stage::new(OneGrant::default());
        stage.ok(granted(0, 5));
        stage.at(9).ok(renewed(0, 5));
        stage.at(19).bad(renewed(0, 5));
        stage.ok(memory_lost());
        stage.ok(renewed(0, 5));
        stage.ok(renewed(1, 6));
        stage.bad(renewed(0, 5));
    }
}
