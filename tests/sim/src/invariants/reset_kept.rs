use std::collections::{BTreeMap, BTreeSet};

use coordinator_memory::Event;
use coordinator_node::core::{Keyspace, ShardId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{RESET_STEP, WorldState};

type Location = (Keyspace, ShardId);

/// A successful reset is stored, and no owner overwrites it with progress from before the reset.
///
/// Covers O3. Checked on the store's events: every position saved after a reset must descend from
/// it (see [`RESET_STEP`]). A store that loses its data also loses resets.
#[derive(Debug, Default)]
pub struct ResetKept {
    /// The position of each checkpoint's latest reset.
    latest: BTreeMap<Location, u64>,
    /// The checkpoints that each reset has written.
    written: BTreeMap<u64, BTreeSet<Location>>,
}

impl ResetKept {
    fn saved(&mut self, location: Location, position: u64) -> Verdict {
        let base = position - position % RESET_STEP;
        if position == base && base > 0 {
            self.latest.insert(location.clone(), base);
            self.written.entry(base).or_default().insert(location);
            return Ok(());
        }
        let reset = self.latest.get(&location).copied().unwrap_or(base);
        ensure(base == reset, || {
            let (keyspace, shard) = location;
            format!("{keyspace}/{shard} was reset to {reset}, then overwritten with {position}")
        })
    }
}

impl Invariant for ResetKept {
    fn name(&self) -> &'static str {
        "RESET-KEPT"
    }

    fn observe(&mut self, _: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(Event::Saved { keyspace, shard, position, .. }) => {
                let position = position.as_str().parse();
                position.map_or(Ok(()), |it| self.saved((keyspace.clone(), *shard), it))
            }
            Observation::Resets(count, position) => {
                let written = self.written.get(position).map_or(0, BTreeSet::len);
                ensure(written == *count, || {
                    format!(
                        "the reset to {position} reported {count} checkpoints but wrote {written}"
                    )
                })
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                self.latest.clear();
                Ok(())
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
    fn only_progress_from_the_new_position_can_follow_a_reset() {
        let mut invariant = ResetKept::default();
        let mut save = |position| invariant.saved(("orders".into(), ShardId::new(0)), position);
        for position in [7, RESET_STEP, RESET_STEP + 1] {
            save(position).unwrap();
        }
        save(8).unwrap_err();
    }

    #[test]
    fn reporting_a_reset_that_was_not_stored_is_a_violation() {
        Stage::new(ResetKept::default()).bad(Observation::Resets(1, RESET_STEP));
    }
}
