use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::WorldState;

/// A multi-lock guard that loses one lock loses all of them.
///
/// Covers Q7. Checked at every sample.
#[derive(Debug, Default)]
pub struct LostTogether;

impl Invariant for LostTogether {
    fn name(&self) -> &'static str {
        "LOST-TOGETHER"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        if !matches!(observation, Observation::Sample) {
            return Ok(());
        }
        let holds = || state.open_holds().map(|(_, hold)| hold);
        for lost in holds().filter(|hold| hold.request.is_some() && !hold.is_trusted()) {
            if let Some(kept) = holds().find(|it| it.request == lost.request && it.is_trusted()) {
                let (process, lost, kept) = (lost.process, &lost.what, &kept.what);
                return Err(format!("{process} lost {lost}, but still trusts {kept}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, lost};
    use super::*;
    use crate::state::Access;

    #[test]
    fn losing_only_one_lock_is_a_violation() {
        let mut stage = Stage::new(LostTogether);
        let first = stage.acquire(0, Access::Locks).unwrap();
        let second = stage.leader(0, 2);
        stage.ok(Observation::Begins(second));
        stage.ok(Observation::Admitted(0, second));
        stage.ok(lost(first));
        stage.bad(Observation::Sample);
        stage.ok(lost(second));
        stage.ok(Observation::Sample);
    }
}
