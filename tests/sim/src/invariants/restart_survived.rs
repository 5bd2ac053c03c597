use std::time::Duration;

use super::{Invariant, Verdict};
use crate::faults::Class;
use crate::observation::Observation;
use crate::schedule::Saved;
use crate::state::WorldState;

/// No run that falls due while the store is restarting is recorded as unknown, however long that
/// takes, provided that nothing else disturbs the fleet.
///
/// Covers J11. Checked at every save of the record. Worlds with latency are exempt, because the
/// simulated store lets a heartbeat that is in flight time out.
#[derive(Debug, Default)]
pub struct RestartSurvived {
    has_other_faults: bool,
    disturbed: Duration,
    /// The store's time when it went down, unless the fleet was disturbed before or since.
    stopped: Option<Duration>,
}

/// Members overestimate the time of their last contact, to allow for clock drift.
const MARGIN: Duration = Duration::from_millis(500);

impl Invariant for RestartSurvived {
    fn name(&self) -> &'static str {
        "RESTART-SURVIVED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let timing = &state.timing;
        match observation {
            Observation::Fault(class, _) => {
                self.has_other_faults |= *class != Class::StoreReplaced;
                let is_calm = !self.has_other_faults
                    && state.since(self.disturbed) > timing.max_ttl + 2 * timing.ttl;
                let applies = is_calm && timing.latency.is_zero();
                self.stopped = applies.then(|| state.wall());
            }
            Observation::Healed(..) => self.disturbed = state.now,
            Observation::Started(_) | Observation::Asked(_) | Observation::Ended(_) => {
                self.disturbed = state.now;
                self.stopped = None;
            }
            _ => {}
        }

        let Some(stopped) = self.stopped else { return Ok(()) };
        let Some(saved) = Saved::from(observation)? else { return Ok(()) };
        let mut unknown = saved.history.iter().filter(|it| it.1 == "unknown");
        match unknown.find(|it| *it.0.end() > stopped + MARGIN) {
            Some((dues, _)) => {
                Err(format!("gave up {dues:?}, but the store stopped at {stopped:?}"))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;
    use crate::schedule::kit::saved;

    #[test]
    fn only_another_fault_excuses_giving_up_a_run_that_was_due_during_a_restart() {
        let mut stage = Stage::new(RestartSurvived::default());
        stage.at(70).ok(Observation::Fault(Class::StoreReplaced, None));
        stage.at(100).ok(Observation::Healed(Class::StoreReplaced, None));
        stage.ok(saved(1, 90, &[(60, "unknown"), (90, "running")]));
        stage.bad(saved(1, 90, &[(90, "unknown")]));
        stage.ok(Observation::Fault(Class::Pause, Some(0)));
        stage.ok(saved(1, 90, &[(90, "unknown")]));
    }
}
