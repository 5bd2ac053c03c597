use std::collections::BTreeMap;
use std::time::Duration;

use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::{Process, WorldState};

/// No attempt at a scheduled run starts twice, even if the store loses its record.
///
/// Covers J1, J2, J3. Checked whenever an attempt starts.
#[derive(Debug, Default)]
pub struct StartsOnce {
    started: BTreeMap<(Duration, u32), Process>,
}

impl Invariant for StartsOnce {
    fn name(&self) -> &'static str {
        "STARTS-ONCE"
    }

    fn observe(&mut self, _: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Runs(process, due, attempt) = *observation else {
            return Ok(());
        };
        match self.started.insert((due, attempt), process) {
            Some(first) => Err(format!(
                "{process} repeats {first}'s attempt {attempt} of the run due at {due:?}"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;
    use crate::schedule::kit::due;

    #[test]
    fn repeating_an_attempt_is_a_violation() {
        let mut stage = Stage::new(StartsOnce::default());
        stage.ok(Observation::Runs(m(0), due(30), 1));
        stage.ok(Observation::Runs(m(1), due(30), 2));
        stage.ok(Observation::Runs(m(1), due(60), 1));
        stage.bad(Observation::Runs(m(2), due(30), 1));
    }
}
