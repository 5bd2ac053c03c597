use std::time::Duration;

use coordinator_node::core::LostCause;

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Phase, WorldState};

/// An outage that is shorter than half the TTL stops nothing.
///
/// Covers T6 and T7. Once a fleet has settled, the store goes down or silent for less than half the
/// TTL. Within a TTL of that, no lease, lock or shard may expire or be superseded.
#[derive(Debug, Default)]
pub struct OutageSurvived {
    began: Option<Duration>,
}

impl Invariant for OutageSurvived {
    fn name(&self) -> &'static str {
        "OUTAGE-SURVIVED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Fault(..) if state.phase == Phase::Settled => {
                self.began = Some(state.now);
                Ok(())
            }
            Observation::Lost(id, cause @ (LostCause::Expired | LostCause::Superseded)) => {
                let is_affected = |began| state.since(began) <= state.timing.ttl;
                ensure(!self.began.is_some_and(is_affected), || {
                    let hold = &state.holds[*id];
                    let (process, what, token) = (hold.process, &hold.what, hold.token);
                    format!("{process} lost {what} #{token} in a short outage: {cause}")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, lost};
    use super::*;
    use crate::faults::Class;

    #[test]
    fn a_lease_that_expires_in_a_short_outage_is_a_violation() {
        let mut stage = Stage::new(OutageSurvived::default());
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        let outage = || Observation::Fault(Class::StoreOutage, None);
        stage.ok(outage());
        stage.ok(lost(hold));
        stage.at(50).ok(Observation::Settles);
        stage.ok(outage());
        stage.ok(Observation::Lost(hold, LostCause::Released));
        stage.at(59).bad(lost(hold));
    }
}
