use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::WorldState;

/// Once a guard has lost its lease, it never returns a token again.
///
/// Covers T2, T3, T4, R2; E18. Checked every time a guard is sampled, until shortly after its work
/// stops.
#[derive(Debug, Default)]
pub struct NoRevival;

impl Invariant for NoRevival {
    fn name(&self) -> &'static str {
        "NO-REVIVAL"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Relapses(id, None) => {
                let hold = &state.holds[*id];
                let (process, what, token) = (hold.process, &hold.what, hold.token);
                Err(format!("{process} holds {what} #{token} again after losing it"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::LostCause;

    use super::super::kit::{Stage, lost};
    use super::*;

    #[test]
    fn a_revived_guard_is_a_violation() {
        let mut stage = Stage::new(NoRevival);
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(lost(hold));
        stage.ok(Observation::Relapses(hold, Some(LostCause::Released)));
        stage.bad(Observation::Relapses(hold, None));
    }
}
