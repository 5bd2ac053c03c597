use std::collections::BTreeMap;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Keyspace, ShardId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{HeldName, RESET_STEP, WorldState};

/// A shard's position never decreases, and a new owner resumes where the previous one stopped.
///
/// Covers C1, C2; H14. Checked on the store's events: no stored position is lower than the previous
/// one, and a claim reads the latest one. In addition, a save must not report success for a
/// position that was never stored. A store that loses its data also loses positions.
#[derive(Debug, Default)]
pub struct PositionsNeverGoBack {
    stored: BTreeMap<HeldName, u64>,
    /// The highest position ever stored after each reset. It survives data loss in the store.
    highest: BTreeMap<(HeldName, u64), u64>,
}

impl PositionsNeverGoBack {
    fn saved(&mut self, what: &HeldName, position: u64) -> Verdict {
        let highest = self.highest.entry((what.clone(), position / RESET_STEP)).or_default();
        *highest = position.max(*highest);
        let last = self.stored.insert(what.clone(), position);
        let is_reset = position > 0 && position.is_multiple_of(RESET_STEP);
        // RESET-KEPT checks positions that descend from different resets.
        let last = last.filter(|last| !is_reset && last / RESET_STEP == position / RESET_STEP);
        ensure(last.is_none_or(|last| last <= position), || {
            format!("{what} moved back to {position} from {}", last.unwrap_or(0))
        })
    }

    fn loaded(&self, what: &HeldName, position: Option<u64>) -> Verdict {
        let last = self.stored.get(what).copied();
        ensure(last.is_none() || position == last, || {
            format!("{what} was loaded as {position:?}, but {last:?} is stored")
        })
    }
}

impl Invariant for PositionsNeverGoBack {
    fn name(&self) -> &'static str {
        "POSITIONS-NEVER-GO-BACK"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(Event::Saved { group, keyspace, shard, position, .. }) => {
                let what = what(group, keyspace, *shard);
                number(position.as_str()).map_or(Ok(()), |position| self.saved(&what, position))
            }
            Observation::Store(Event::Loaded { group, keyspace, shard, position, .. }) => {
                let position = position.as_ref().and_then(|it| number(it.as_str()));
                self.loaded(&what(group, keyspace, *shard), position)
            }
            Observation::Saves(id, position) => {
                let what = &state.holds[*id].what;
                let since_reset = (what.clone(), position / RESET_STEP);
                let highest = self.highest.get(&since_reset).copied().unwrap_or(0);
                ensure(*position <= highest, || {
                    format!(
                        "{what} was reported as saved at {position}, but the highest stored \
                         position is {highest}"
                    )
                })
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                self.stored.clear();
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn what(group: &Group, keyspace: &Keyspace, shard: ShardId) -> HeldName {
    format!("{group}/{keyspace}/{shard}").into()
}

fn number(position: &str) -> Option<u64> {
    position.parse().ok()
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{FencingToken, Position};

    use super::super::kit::{Stage, data_lost};
    use super::*;

    fn saved(position: u64) -> Observation {
        Observation::Store(Event::Saved {
            group: "g".into(),
            keyspace: "orders".into(),
            shard: ShardId::new(0),
            token: FencingToken::new(1),
            position: Position::new(position.to_string()),
        })
    }

    fn loaded(position: u64) -> Observation {
        Observation::Store(Event::Loaded {
            group: "g".into(),
            keyspace: "orders".into(),
            shard: ShardId::new(0),
            token: FencingToken::new(1),
            position: Some(Position::new(position.to_string())),
        })
    }

    #[test]
    fn a_position_that_goes_back_is_a_violation() {
        let mut stage = Stage::new(PositionsNeverGoBack::default());
        stage.ok(saved(4));
        stage.ok(saved(5));
        stage.bad(saved(3));
        stage.ok(data_lost());
        stage.ok(saved(1));
    }

    #[test]
    fn a_claim_that_reads_another_position_is_a_violation() {
        let mut stage = Stage::new(PositionsNeverGoBack::default());
        stage.ok(saved(4));
        stage.ok(loaded(4));
        stage.bad(loaded(3));
    }

    #[test]
    fn acknowledging_an_unsaved_position_is_a_violation() {
        let mut stage = Stage::new(PositionsNeverGoBack::default());
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.ok(saved(4));
        stage.ok(Observation::Saves(hold, 4));
        stage.bad(Observation::Saves(hold, 5));
    }
}
