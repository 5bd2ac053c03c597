use super::{Invariant, Verdict, that};
use crate::state::WorldState;
use crate::observation::Observation;

/// Each event of each shard is handled in order and exactly once, as a single process would do it,
/// given a resource that refuses older tokens.
///
/// C1, C2, S2; H15. Checked at every event that the resource accepts: its number equals the count
/// of events accepted before it.
#[derive(Debug, Default)]
pub struct ExactlyOnce;

impl Invariant for ExactlyOnce {
    fn name(&self) -> &'static str {
        "EXACTLY-ONCE"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        let Observation::Handles(id, event, known) = seen else {
            return Ok(());
        };
        that(event == known, || {
            let hold = &state.holds[*id];
            let (process, what) = (hold.process, &hold.what);
            format!("{process} handles event {event} of {what}, but {known} were handled before")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn an_event_that_is_handled_twice_or_left_out_is_a_violation() {
        let mut stage = Stage::new(ExactlyOnce);
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(Observation::Handles(hold, 0, 0));
        stage.bad(Observation::Handles(hold, 0, 1));
        stage.bad(Observation::Handles(hold, 2, 1));
    }
}
