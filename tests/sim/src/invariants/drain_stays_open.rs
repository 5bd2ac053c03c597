use std::collections::BTreeMap;
use std::time::Duration;

use super::{Invariant, Verdict, ensure};
use crate::faults::Class;
use crate::observation::Observation;
use crate::state::{Process, WorldState};

/// Locks and the bus remain usable while a node drains, and the drain continues as long as
/// something holds it open.
///
/// Covers W8. Until a shutdown's drain timeout expires, the node must keep accepting calls from
/// callers that hold a drain guard or an earlier lock. During that time, the shutdown must not
/// return while a drain guard is held. A process whose clock jumps is exempt because its timeout
/// expires early.
#[derive(Debug, Default)]
pub struct DrainStaysOpen {
    asked: BTreeMap<Process, Duration>,
}

impl DrainStaysOpen {
    fn may_have_ended(&self, state: &WorldState, process: Process) -> bool {
        // The process's clock may run fast.
        let timeout = state.timing.drain.mul_f64(0.99);
        self.asked.get(&process).is_none_or(|at| state.since(*at) >= timeout)
    }
}

impl Invariant for DrainStaysOpen {
    fn name(&self) -> &'static str {
        "DRAIN-STAYS-OPEN"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Asked(process) => {
                self.asked.insert(*process, state.now);
                Ok(())
            }
            Observation::Fault(Class::ClockJump, Some(host)) => {
                self.asked.retain(|process, _| process.host != *host);
                Ok(())
            }
            Observation::DrainCall { process, call, rejected: true } => {
                ensure(self.may_have_ended(state, *process), || {
                    format!("{process} rejected {call:?} while still draining")
                })
            }
            Observation::ShutDown(process, _) if state.drain_guards.contains(process) => {
                ensure(self.may_have_ended(state, *process), || {
                    format!("{process} shut down before its drain timeout, despite a drain guard")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;
    use crate::observation::Call;

    #[test]
    fn rejecting_a_call_before_the_drain_timeout_is_a_violation() {
        let call = |rejected| Observation::DrainCall { process: m(0), call: Call::Lock, rejected };
        let mut stage = Stage::new(DrainStaysOpen::default());
        stage.ok(Observation::Asked(m(0)));
        stage.at(4).ok(call(false));
        stage.bad(call(true));
        stage.at(5).ok(call(true));
    }

    #[test]
    fn shutting_down_early_despite_a_drain_guard_is_a_violation() {
        let mut stage = Stage::new(DrainStaysOpen::default());
        stage.ok(Observation::HoldsDrain(m(0), true));
        stage.ok(Observation::Asked(m(0)));
        stage.at(4).bad(Observation::ShutDown(m(0), true));
        stage.at(5).ok(Observation::ShutDown(m(0), false));
        stage.ok(Observation::Asked(m(1)));
        stage.ok(Observation::ShutDown(m(1), true));
    }
}
