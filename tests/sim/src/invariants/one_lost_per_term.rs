use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

/// A term is lost only once, and the cause never changes.
///
/// W6, W2; E18. Checked at every sample of every guard: it still reports the first cause.
#[derive(Debug, Default)]
pub struct OneLostPerTerm;

impl Invariant for OneLostPerTerm {
    fn name(&self) -> &'static str {
        "ONE-LOST-PER-TERM"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Relapses(id, Some(cause)) => {
                let hold = &state.holds[*id];
                let first = hold.lost;
                that(first == Some(*cause), || {
                    let first = first.map_or_else(String::new, |first| first.to_string());
                    let (process, what) = (hold.process, &hold.what);
                    format!("{process} had lost {what} ({first}), and loses it again: {cause}")
                })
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
    fn another_cause_later_is_a_violation() {
        let mut stage = Stage::new(OneLostPerTerm);
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(lost(hold));
        stage.ok(Observation::Relapses(hold, Some(LostCause::Expired)));
        stage.bad(Observation::Relapses(hold, Some(LostCause::Released)));
    }
}
