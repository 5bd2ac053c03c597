use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::schedule::Saved;
use crate::state::WorldState;
use crate::strangers::Strangers;

/// A schedule's history accounts for every due time, and never claims that a run which started was
/// skipped.
///
/// Covers J3, J4. Checked at every save of the record: each due time that it has moved past is in
/// exactly one entry.
#[derive(Debug, Default)]
pub struct DueAccounted {
    started: BTreeSet<Duration>,
    strangers: Strangers,
}

impl Invariant for DueAccounted {
    fn name(&self) -> &'static str {
        "DUE-ACCOUNTED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        self.strangers.observe(state, observation);
        if let Observation::Runs(_, due, _) = observation {
            self.started.insert(*due);
        }
        let (Some(cadence), Some(saved)) = (state.timing.schedule, Saved::from(observation)?)
        else {
            return Ok(());
        };
        let first = cadence.latest(saved.created) + cadence.period;
        let dues = successors(Some(first), |due| Some(*due + cadence.period));
        for due in dues.take_while(|due| *due <= saved.after) {
            let entries = saved.history.iter().filter(|it| it.0.contains(&due));
            let outcomes: Vec<_> = entries.map(|it| it.1.as_str()).collect();
            ensure(outcomes.len() == 1, || {
                format!("the run due at {due:?} is recorded as {outcomes:?}")
            })?;
            // A leader can't account for a run that it had no way to learn of (J11).
            let is_known =
                self.started.contains(&due) && self.strangers.unaware_of((due, 1)).next().is_none();
            ensure(outcomes != ["skipped"] || !is_known, || {
                format!("the run due at {due:?} started, but is recorded as skipped")
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;
    use crate::schedule::kit::{CADENCE, due, saved};

    #[test]
    fn a_missing_duplicate_or_false_entry_is_a_violation() {
        let mut stage = Stage::new(DueAccounted::default());
        stage.state.timing.schedule = Some(CADENCE);
        stage.ok(saved(1, 60, &[(30, "skipped"), (60, "running")]));
        stage.bad(saved(1, 60, &[(60, "running")]));
        stage.bad(saved(1, 30, &[(30, "unknown"), (30, "running")]));
        stage.ok(Observation::Runs(m(0), due(30), 1));
        stage.ok(saved(2, 30, &[(30, "unknown")]));
        stage.bad(saved(2, 30, &[(30, "skipped")]));
    }
}
