use std::collections::BTreeSet;

use coordinator_memory::Event;
use coordinator_node::core::Key;

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// After losing its data, a store grants no leases and ends no memberships until the trust windows
/// of all lost leases have expired.
///
/// Covers I2, I4, I6, I9, K4; E20, M7. Checked on the store's events: there is no grant and no swap
/// within one `max_ttl` of a data loss, except for a key that has since been renewed and released.
#[derive(Debug, Default)]
pub struct QuarantineKept {
    renewed: BTreeSet<Key>,
    handed_off: BTreeSet<Key>,
}

impl Invariant for QuarantineKept {
    fn name(&self) -> &'static str {
        "QUARANTINE-KEPT"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Some(lost) = state.data_lost else {
            return Ok(());
        };
        match observation {
            Observation::Store(Event::MemoryLost { .. }) => *self = Self::default(),
            Observation::Store(Event::Renewed { key, .. }) => _ = self.renewed.insert(key.clone()),
            Observation::Store(Event::Released { key, .. }) => {
                self.handed_off.extend(self.renewed.take(key));
            }
            _ => {}
        }
        match observation {
            Observation::Store(Event::Granted { key, .. }) if !self.handed_off.contains(key) => {}
            Observation::Swapped(_) => {}
            _ => return Ok(()),
        }
        let passed = state.since(lost);
        ensure(passed >= state.timing.max_ttl, || {
            format!("the store made a grant only {passed:?} after losing its data")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, data_lost, granted, renewed};
    use super::*;

    #[test]
    fn a_grant_too_soon_is_a_violation() {
        let mut stage = Stage::new(QuarantineKept::default());
        stage.ok(granted(0, 1));
        stage.at(100).ok(data_lost());
        stage.at(129).bad(granted(0, 2));
        stage.at(130).ok(granted(0, 3));
    }

    #[test]
    fn only_a_key_that_was_renewed_and_released_is_exempt() {
        let released = || {
            Observation::Store(Event::Released {
                key: "g/leader".into(),
                owner: "m0".into(),
                token: coordinator_node::core::FencingToken::new(1),
            })
        };
        let mut stage = Stage::new(QuarantineKept::default());
        stage.ok(data_lost());
        stage.ok(released());
        stage.bad(granted(1, 2));
        stage.ok(renewed(0, 1));
        stage.bad(granted(1, 2));
        stage.ok(released());
        stage.ok(granted(1, 2));
        stage.ok(data_lost());
        stage.bad(granted(1, 3));
    }
}
