use coordinator_memory::Event;

use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

/// A store that has lost its data grants nothing and counts no member as ended until every holder
/// of a forgotten lease has stopped trusting it.
///
/// I2, I4, I6, K4; E20, M7. Checked on the store's events: there is no grant and no swap within one
/// `max_ttl` of a data loss.
#[derive(Debug, Default)]
pub struct QuarantineKept;

impl Invariant for QuarantineKept {
    fn name(&self) -> &'static str {
        "QUARANTINE-KEPT"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        let Some(lost) = state.memory_lost else {
            return Ok(());
        };
        if !matches!(seen, Observation::Store(Event::Granted { .. }) | Observation::Swapped(_)) {
            return Ok(());
        }
        let passed = state.since(lost);
        that(passed >= state.timing.max_ttl, || {
            format!("something is granted {passed:?} after the store lost its data")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, granted, memory_lost};
    use super::*;

    #[test]
    fn a_grant_too_soon_is_a_violation() {
        let mut stage = Stage::new(QuarantineKept);
        stage.ok(granted(0, 1));
        stage.at(100).ok(memory_lost());
        stage.at(129).bad(granted(0, 2));
        stage.at(130).ok(granted(0, 3));
    }
}
