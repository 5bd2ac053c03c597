use super::{Invariant, Verdict};
use crate::state::WorldState;
use crate::observation::Observation;

/// A guard that was lost never returns a token again.
///
/// T2, T3, T4, R2; E18. Checked at every sample of every guard, until a while after its work has ended.
#[derive(Debug, Default)]
pub struct NoRevival;

impl Invariant for NoRevival {
    fn name(&self) -> &'static str {
        "NO-REVIVAL"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Relapses(id, None) => {
                let hold = &state.holds[*id];
                let (process, what, token) = (hold.process, &hold.what, hold.token);
                Err(format!("{process} had lost {what} #{token}, and holds it again"))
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
    fn a_guard_that_comes_back_is_a_violation() {
        let mut stage = Stage::new(NoRevival);
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(lost(hold));
        stage.ok(Observation::Relapses(hold, Some(LostCause::Released)));
        stage.bad(Observation::Relapses(hold, None));
    }
}
