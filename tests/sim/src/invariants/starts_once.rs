use std::collections::BTreeMap;
use std::time::Duration;

use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::{Process, WorldState};
use crate::strangers::Strangers;

/// No attempt at a scheduled run starts twice, even if the store loses its record.
///
/// Covers J1, J2, J3, J11. Checked whenever an attempt starts. A process is excused if it had no way
/// to learn of the process that started the attempt first.
#[derive(Debug, Default)]
pub struct StartsOnce {
    started: BTreeMap<(Duration, u32), Process>,
    strangers: Strangers,
}

impl Invariant for StartsOnce {
    fn name(&self) -> &'static str {
        "STARTS-ONCE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        self.strangers.observe(state, observation);
        let Observation::Runs(process, due, attempt) = *observation else {
            return Ok(());
        };
        let is_excused = self.strangers.unaware_of((due, attempt)).any(|it| *it == process);
        match self.started.insert((due, attempt), process).filter(|_| !is_excused) {
            Some(first) => Err(format!(
                "{process} repeats {first}'s attempt {attempt} of the run due at {due:?}"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinator_memory::Event;
    use coordinator_node::core::{Incarnation, Instance, Member, MemoryId};

    use super::super::kit::{Stage, m};
    use super::*;
    use crate::schedule::kit::{CADENCE, due};

    fn recorded(name: &str, is_new: bool) -> Observation {
        let (instance, ttl) = (Instance::from_bytes([1; 16]), Duration::from_secs(10));
        let member = Member::new(name.into(), Incarnation::new(1), instance, ttl);
        Observation::Recorded("g".into(), member.into(), is_new)
    }

    #[test]
    fn only_a_process_that_was_cut_off_since_before_the_first_one_joined_is_excused() {
        for (heartbeat_at, is_excused) in [(0, true), (1, false), (2, false)] {
            let mut stage = Stage::new(StartsOnce::default());
            stage.state.timing.schedule = Some(CADENCE);
            let mut events = vec![recorded("m1", true), Observation::Runs(m(1), due(30), 1)];
            events.insert(heartbeat_at, recorded("m0", false));
            events.push(Observation::Store(Event::MemoryLost { memory: MemoryId::new("new") }));
            for event in events {
                stage.ok(event);
            }
            let verdict = stage.observe(Observation::Runs(m(0), due(30), 1));
            assert_eq!(verdict.is_ok(), is_excused, "{heartbeat_at}");
        }
    }

    #[test]
    fn repeating_an_attempt_is_a_violation() {
        let mut stage = Stage::new(StartsOnce::default());
        stage.ok(Observation::Runs(m(0), due(30), 1));
        stage.ok(Observation::Runs(m(1), due(30), 2));
        stage.ok(Observation::Runs(m(1), due(60), 1));
        stage.bad(Observation::Runs(m(2), due(30), 1));
    }
}
