use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::Key;

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{HoldId, HoldKind, WorldState};

/// The store deletes only free leases. A deleted lease's tokens never become valid again.
///
/// Covers K3. Checked on the store's events: a deleted lease was released or has expired, and no
/// later grant, renewal or release uses one of its tokens. Checked at every write: the resource
/// rejects a former holder once a successor has written.
#[derive(Debug, Default)]
pub struct CleanupSafe {
    /// The expiry and the TTL of each held lease.
    held: BTreeMap<Key, (Duration, Duration)>,
    /// The last token of each deleted record.
    removed: BTreeMap<Key, u64>,
    /// The most recent writer under each lease.
    writers: BTreeMap<Key, HoldId>,
}

impl CleanupSafe {
    fn accepts(&self, key: &Key, token: u64) -> Verdict {
        let removed = self.removed.get(key).copied().unwrap_or(0);
        ensure(token > removed, || {
            format!("the store accepted {key} #{token} after deleting #{removed}")
        })
    }

    fn writes(&mut self, state: &WorldState, id: HoldId, highest: u64) -> Verdict {
        let hold = &state.holds[id];
        let HoldKind::Lease(key) = &hold.kind else {
            return Ok(());
        };
        let latest = self.writers.entry(key.clone()).or_default();
        *latest = id.max(*latest);
        ensure(id == *latest || hold.token < highest, || {
            format!("a stale write under {key} #{} was accepted", hold.token)
        })
    }
}

impl Invariant for CleanupSafe {
    fn name(&self) -> &'static str {
        "CLEANUP-SAFE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(
                Event::Granted { key, token, ttl, .. } | Event::Renewed { key, token, ttl, .. },
            ) => {
                self.held.insert(key.clone(), (state.wall() + *ttl, *ttl));
                return self.accepts(key, token.get());
            }
            Observation::Store(Event::Released { key, token, .. }) => {
                self.held.remove(key);
                return self.accepts(key, token.get());
            }
            Observation::Store(Event::LeaseRemoved { key, token }) => {
                self.removed.insert(key.clone(), token.get());
                let is_free = self.held.remove(key).is_none_or(|(ends, _)| ends <= state.wall());
                return ensure(is_free, || format!("{key} #{token} was deleted while still held"));
            }
            Observation::Acts { hold, highest, .. } => return self.writes(state, *hold, *highest),
            Observation::Store(Event::MemoryLost { .. }) => {
                self.held.clear();
                self.removed.clear();
            }
            Observation::WallSet(..0) => {
                for (ends, ttl) in self.held.values_mut() {
                    state.shorten(ends, *ttl);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, granted, removed, renewed};
    use super::*;

    #[test]
    fn deleting_a_held_lease_is_a_violation() {
        let mut stage = Stage::new(CleanupSafe::default());
        stage.ok(granted(0, 5));
        stage.at(10).ok(removed(5));
        stage.ok(granted(0, 6));
        stage.at(19).bad(removed(6));
    }

    #[test]
    fn accepting_a_deleted_token_is_a_violation() {
        let mut stage = Stage::new(CleanupSafe::default());
        stage.ok(removed(5));
        stage.bad(renewed(0, 5));
        stage.bad(granted(1, 4));
        stage.ok(granted(1, 6));
    }

    #[test]
    fn a_stale_write_that_the_resource_accepts_is_a_violation() {
        let acts = |hold, highest| Observation::Acts { hold, trusted: false, highest };
        let mut stage = Stage::new(CleanupSafe::default());
        let (former, successor) = (stage.leader(0, 5), stage.leader(1, 6));
        stage.ok(acts(former, 0));
        stage.ok(acts(successor, 5));
        stage.ok(acts(former, 6));
        stage.bad(acts(former, 5));
    }
}
