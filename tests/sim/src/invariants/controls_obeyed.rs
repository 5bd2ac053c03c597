use super::{Invariant, Verdict, ensure};
use crate::controls;
use crate::observation::Observation;
use crate::state::{HoldKind, Phase, WorldState};

/// Once faults have stopped, work follows the stored cordons and pins, and frozen work stays with
/// its owner.
///
/// Covers O1, O2. Cordons and pins must take effect within
/// [`Timing::balanced_within`](crate::bounds::Timing::balanced_within). In a settled, frozen fleet,
/// only a departing member may be asked to drain a shard or item.
#[derive(Debug, Default)]
pub struct ControlsObeyed {
    /// The host that is being restarted.
    rolling: Option<usize>,
}

impl Invariant for ControlsObeyed {
    fn name(&self) -> &'static str {
        "CONTROLS-OBEYED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match (observation, state.phase) {
            (Observation::Rolls(host), _) => {
                self.rolling = Some(*host);
                Ok(())
            }
            (Observation::Sample, Phase::Healed | Phase::Settled) if state.has_controls() => {
                let bound = state.timing.balanced_within();
                if state.since(state.phase_began) <= bound.total() {
                    return Ok(());
                }
                controls::obeyed(state).map_err(|why| format!("{why}; the bound is {bound}"))
            }
            (Observation::Drains(id), Phase::Settled) if controls::is_frozen(state) => {
                let hold = &state.holds[*id];
                let (process, what) = (hold.process, &hold.what);
                let departs =
                    !state.hosts[process.host].wanted || self.rolling == Some(process.host);
                // A dense keyspace is split again when any owner leaves.
                ensure(departs || matches!(hold.kind, HoldKind::Part { .. }), || {
                    format!("{what} was revoked from {process} despite a freeze")
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn work_must_leave_a_cordoned_member_unless_it_is_frozen() {
        let mut stage = Stage::new(ControlsObeyed::default());
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.state.controls.cordons.insert("m0".into());
        stage.ok(Observation::Heals);
        stage.ok(Observation::Sample);
        stage.at(1_000).bad(Observation::Sample);
        stage.state.controls.all_frozen = true;
        stage.ok(Observation::Sample);
        stage.ok(Observation::Settles);
        stage.bad(Observation::Drains(hold));
    }
}
